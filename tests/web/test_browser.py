"""The page in a real browser."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any, TypeAlias
from urllib.parse import quote
from urllib.request import urlopen

import pytest

import rqfast
from tests.support.cluster import Cluster, free_port, wait_until
from tests.support.reports import report
from tests.web.incident import blocked, dead_letter, shop

pytestmark = pytest.mark.slow

BROWSER = os.environ.get("RQFAST_BROWSER") or shutil.which("chromium") or shutil.which("google-chrome")
try:
    from playwright.sync_api import Browser, Page, Route, expect, sync_playwright
except ModuleNotFoundError:
    pytest.skip("the package playwright is not installed", allow_module_level=True)
if BROWSER is None:
    pytest.skip("no browser: install chromium, or name one in RQFAST_BROWSER", allow_module_level=True)

# The default of 5 s is too short on a busy machine.
expect.set_options(timeout=30_000)

# Of a desktop and of a phone: width, height and colours
SIZES: tuple[tuple[int, int, Any], ...] = ((1280, 900, "light"), (390, 844, "dark"))
PATHS = (
    "/",
    "/groups",
    "/group?name=running",
    "/message?find=order-0",
    "/dead",
    "/schedules",
    "/limits",
    "/workers",
    "/missing",
)

Show: TypeAlias = Callable[..., "Page"]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with sync_playwright() as playwright:
        # Chromium's own sandbox does not work for root, as in a container.
        # Without the rule, it looks up the hosts of its own services.
        flags = ["--no-sandbox", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        browser = playwright.chromium.launch(executable_path=BROWSER, args=flags)
        yield browser
        browser.close()


@pytest.fixture
def show(browser: Browser, url: str) -> Iterator[Show]:
    """Serve the page with the command `rqfast web`, and open it. Script errors and blocked files fail the test."""
    errors: list[str] = []
    with ExitStack() as stack:

        def open_page(*options: str, url: str = url) -> Page:
            port = free_port()
            command = [sys.executable, "-m", "rqfast.cli", "web", url, "--port", str(port), *options]
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE))
            stack.callback(process.terminate)
            address = f"http://127.0.0.1:{port}"
            wait_until(
                lambda: "the page" if process.poll() is None else str(process.stderr),
                lambda: _answers(address),
                timeout=60,
            )
            context = browser.new_context(base_url=address)
            stack.callback(context.close)
            page = context.new_page()
            page.on("pageerror", lambda error: errors.append(str(error)))
            page.on("console", lambda message: errors.append(message.text) if "Policy" in message.text else None)
            page.goto("/")
            return page

        yield open_page
    assert errors == []


def _answers(address: str) -> bool:
    try:
        with urlopen(f"{address}/static/style.css", timeout=5):
            return True
    except OSError:
        return False


def test_every_page_fits_and_has_no_errors(show: Show) -> None:
    page = show("--write", "--payload")
    for path in PATHS:
        page.goto(path)
        for width, height, colours in SIZES:
            page.set_viewport_size({"width": width, "height": height})
            page.emulate_media(color_scheme=colours)
            expect(page.get_by_role("heading", level=1)).to_be_visible()
            assert page.evaluate("document.documentElement.scrollWidth") == width, path


def test_the_page_updates_itself_and_says_if_it_cannot(show: Show, queue: rqfast.Transport[Any]) -> None:
    page = show()
    ready = page.locator(".tile", has_text="ready")
    expect(ready).to_contain_text("1")
    page.evaluate("document.querySelector('.tile').isSame = true")
    ready.focus()
    queue.publish_many((f"g{n}", n) for n in range(41))
    expect(ready).to_contain_text("42")
    assert page.evaluate("document.querySelector('.tile').isSame"), "it must change the text, not replace the page"
    expect(ready).to_be_focused()

    answers: tuple[Callable[[Route], None], ...] = (
        lambda route: route.abort(),
        lambda route: route.fulfill(status=502, body="Bad gateway", content_type="text/html"),
        lambda route: route.fulfill(body="<h1>Please log in</h1>", content_type="text/html"),
    )
    for answer in answers:
        expect(page.locator("#offline")).to_be_hidden()
        page.route("**/*", answer)
        expect(page.locator("#offline")).to_be_visible()
        expect(ready).to_contain_text("42")
        page.unroute("**/*")
    expect(page.locator("#offline")).to_be_hidden()


# Question, key, clicks after "Find", answer
QUESTIONS: tuple[tuple[str, str, tuple[str, ...], str], ...] = (
    ("Where is it?", "order-0", (), "running"),
    ("Was it done?", "order-9", (), "done"),
    ("Why does it hang?", "order-1", ("retrying",), "next attempt at"),
    ("Who works on it?", "order-0", (), "shop-7"),
    ("Try it again.", "order-1", ("Try again now",), "Released 1 group."),
)


def test_a_question_takes_three_clicks_at_most_or_only_the_keyboard(show: Show, queue: rqfast.Transport[Any]) -> None:
    queue.keep_history(3600)
    queue.publish("handled", 1, key="order-9")
    queue.ack(next(lease for lease in queue.claim_many(limit=9) if lease.group_id == "handled"))
    page = show("--write")
    for question, key, clicks, answer in QUESTIONS:
        page.get_by_role("searchbox").fill(key)
        for name in ("Find", *clicks):
            page.get_by_role("button", name=name).or_(page.get_by_role("link", name=name, exact=True)).click()
        expect(page.get_by_role("main"), question).to_contain_text(answer)
        assert len(clicks) < 3

    page.wait_for_load_state()  # The script that handles the key runs after the text is shown.
    page.keyboard.press("/")
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.keyboard.type("order-2")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", level=2)).to_contain_text("dead")
    button = page.get_by_role("button", name="Redrive")
    while not button.evaluate("button => button === document.activeElement"):
        page.keyboard.press("Tab")
    assert button.evaluate("button => getComputedStyle(button).outlineStyle") == "solid"
    page.keyboard.press("Enter")
    expect(page.get_by_role("status")).to_have_text("Moved 1 dead letter back to the queue.")


def press_buttons(page: Page, *buttons: str, result: str) -> None:
    for button in buttons:
        page.get_by_role("button", name=button, exact=True).first.click()
    expect(page.get_by_role("status")).to_have_text(result)


def test_an_incident_on_a_phone(show: Show, queue: rqfast.Transport[Any], url: str) -> None:
    name = "a\nb\r\nc\r%0A" + "long" * 30
    queue.schedule(name, "0 0 1 1 *", name)
    queue.limit(name, 1)
    seqs = dead_letter(queue, ["x/1", "x/2", "x/3"], "long" * 500)
    with shop(url, queue):
        page = show("--write", "--payload")
        page.set_viewport_size({"width": 390, "height": 844})
        for path, text in (
            ("/", "No live subscription matches 1 ready group"),
            ("/workers", "shopshop"),
            ("/message?find=fails", "in charge"),
            ("/schedules", "longlong"),
            ("/limits", "longlong"),
            ("/dead?prefix=x", "3 dead letters"),
        ):
            page.goto(path)
            expect(page.get_by_role("main")).to_contain_text(text)
            assert page.evaluate("document.documentElement.scrollWidth") == 390, path
    press = partial(press_buttons, page)
    page.get_by_label("Select this page").check()
    page.get_by_label(f"Select message {seqs[1]}").uncheck()
    expect(page.get_by_label("Select this page")).not_to_be_checked()
    with page.expect_request_finished():
        page.evaluate("htmx.trigger('#live', 'poll')")
    press("Delete selected", "Delete", result="Deleted 2 dead letters.")
    assert [letter.seq for letter in queue.dead_letters(prefix="x")] == [seqs[1]]

    page.goto("/message?find=sleeps")
    press("End the sleep", "Release", result="Released 1 group.")
    page.goto("/schedules")
    press("Pause", result="Paused 1 schedule.")
    assert queue.schedules()[0].paused
    press("Resume", result="Resumed 1 schedule.")
    press("Run now", "Run", result="Published a run of 1 schedule.")
    page.goto(f"/group?name={quote(name)}")
    press("Pause", result="Paused 1 group.")
    page.get_by_role("button", name="Delete all messages").click()
    expect(page.get_by_role("main")).to_contain_text("Delete 1 message?")
    queue.publish(name, "late")
    press("Delete", result="Deleted 1 message.")

    page.goto("/limits")
    page.get_by_role("link", name="Change").click()
    page.get_by_label("Rate").fill("100/m")
    press("Set the limit", "Set", result="Set 1 limit.")
    assert [(limit.prefix, limit.running, limit.rate) for limit in queue.limits()] == [(name, 1, (100, 60))]
    press("Remove", "Remove", result="Removed 1 limit.")
    assert queue.limits() == []
    page.locator("main input[name=prefix]").fill("shop ")
    page.get_by_label("Rate").fill("1/s")
    page.get_by_role("button", name="Set the limit").click()
    expect(page.get_by_role("main")).to_contain_text("The prefix begins or ends with a space")


def test_the_numbers_and_lists_of_an_incident_are_readable(show, queue):
    seqs = dead_letter(queue, [f"a/{n}" for n in range(120)])
    queue.publish_many(("running", n) for n in range(200))
    queue.publish("nested", {"items": [7]}, key="nested")
    page = show("--payload")
    page.set_viewport_size({"width": 390, "height": 844})
    expect(page.locator(".tile")).to_have_count(8)
    assert sum(map(int, page.locator(".tile:not(.dead) b").all_inner_texts())) == queue.stats().messages

    page.goto("/message?find=nested")
    expect(page.get_by_label("Payload")).to_be_visible()
    assert '{\n  "items": [\n    7\n  ]\n}' in page.locator("pre").all_inner_texts()

    page.goto("/dead?prefix=a/")
    seen = []
    while True:
        expect(page.get_by_role("heading", name="Newest first")).to_be_visible()
        # An inline element has one rectangle for each of its lines.
        assert set(page.locator(".time:visible").evaluate_all("all => all.map(e => e.getClientRects().length)")) == {1}
        seen += map(int, re.findall(r"Message (\d+)", page.get_by_role("main").inner_text()))
        following = page.get_by_role("link", name="Next page")
        if not following.count():
            break
        page.goto(following.get_attribute("href"))
    assert seen == seqs[::-1]


def test_every_action(show: Show, queue: rqfast.Transport[Any]) -> None:
    page = show("--write")
    press = partial(press_buttons, page)
    press("Pause the queue", "Pause", result="Paused the queue.")
    press("Resume the queue", result="Resumed the queue.")
    page.get_by_role("link", name="Groups", exact=True).click()
    page.get_by_label("Name begins with").fill("r")
    page.get_by_role("button", name="Show").click()
    press("Pause", "Pause", result="Paused 2 groups.")
    press("Resume", "Resume", result="Resumed 2 groups.")
    press("Release", "Release", result="Released 2 groups.")
    press("Delete messages", "Delete", result="Deleted 2 messages.")
    page.get_by_role("link", name="Dead letters", exact=True).click()
    page.get_by_role("link", name="no such order").click()
    press("Redrive", result="Moved 1 dead letter back to the queue.")
    page.goto("/message?find=order-2")
    press("Delete", "Delete", result="Deleted 1 message.")
    assert queue.find("order-2") == []


def assert_fits(page: Page) -> None:
    page.wait_for_load_state()  # the text is there before the style sheet
    for width, height, colours in SIZES:
        page.set_viewport_size({"width": width, "height": height})
        page.emulate_media(color_scheme=colours)
        assert page.evaluate("document.documentElement.scrollWidth") == width, page.url


def test_the_overview_leads_to_the_cause_of_each_large_group(show, queue, url):
    causes = {
        "paused": "until someone resumes it",
        "typo" * 40: "no live subscription matches it",
        "hung": "its handler is past its timeout",
        "retrying": "next attempt at",
    }
    with blocked(url, queue):
        queue.publish_many((name, n) for size, name in enumerate(reversed(causes), 1) for n in range(size * 10))
        page = show()
        for place, (name, cause) in enumerate(causes.items()):
            row = page.locator("#blockers tbody tr").nth(place)
            expect(row).to_contain_text(cause)
            assert_fits(page)
            row.get_by_role("link").click()
            expect(page.get_by_role("heading", level=1)).to_have_text(f"Group {name}")
            expect(page.get_by_role("main")).to_contain_text(cause)
            assert_fits(page)
            page.get_by_role("link", name="Overview").click()


def test_search_finds_groups(show, queue):
    queue.publish_many((f"customer-{n}", n) for n in range(1, 30))
    queue.publish("other", 1, key="customer-1")
    page = show()
    page.get_by_role("searchbox").fill("customer-1")
    page.keyboard.press("Enter")
    expect(page.get_by_role("article")).to_contain_text("other")
    expect(page.locator("tbody a")).to_have_text(["customer-1", *(f"customer-1{n}" for n in range(9))])
    assert_fits(page)
    page.get_by_role("link", name="All groups that begin with this text").click()
    expect(page.locator("tbody a")).to_have_count(11)


def test_each_tab_stays_in_its_queue(show, queue, url):
    name = "orders_of_the_whole_shop"
    with rqfast.connect(url, queue=name) as orders:
        orders.publish("running", 1)
        page = show("--write")
        first_tab = page.context.new_page()
        first_tab.goto("/group?name=running")

        page.goto("/groups")
        page.locator("#queues summary").click()
        assert_fits(page)
        page.get_by_role("link", name=name).click()
        expect(page.locator("#queues summary")).to_have_text(f"queue {name}")
        expect(page.locator("tbody a")).to_have_text(["running"])
        orders.publish("late", 1)
        expect(page.locator("tbody a")).to_have_text(["running", "late"])
        page.get_by_label("Name begins with").fill("r")
        page.get_by_role("button", name="Show").click()
        expect(page.locator("tbody a")).to_have_text(["running"])
        page.get_by_role("button", name="Delete messages").click()
        expect(page.get_by_role("main")).to_contain_text(f"Delete 1 message in queue {name}?")
        press_buttons(page, "Delete", result="Deleted 1 message.")
        page.get_by_label("Message id, key or group").fill("la")
        page.keyboard.press("Enter")
        expect(page.locator("tbody a")).to_have_text(["late"])

        press_buttons(first_tab, "Pause", result="Paused 1 group.")
        assert (orders.stats().messages, orders.stats().paused) == (1, 0)
        assert (queue.stats().messages, queue.stats().paused) == (5, 2)

    page.wait_for_load_state()
    for close in (lambda: page.keyboard.press("Escape"), page.locator("footer").click):
        page.locator("#queues summary").press("Enter")
        expect(page.get_by_role("link", name="(default)")).to_be_visible()
        close()
        expect(page.get_by_role("link", name="(default)")).to_be_hidden()


def test_the_command_starts_with_a_queue_that_exists_or_with_the_named_one(show, tmp_path):
    url = str(tmp_path / "named.db")
    for name in ("mails", "orders"):
        rqfast.connect(url, queue=name).close()
    expect(show(url=url).locator("#queues summary")).to_have_text("queue mails")
    page = show("--queue", "orders", url=url)
    expect(page.locator("#queues summary")).to_have_text("queue orders")
    page.locator("#queues summary").click()
    page.get_by_role("link", name="mails").click()
    expect(page.locator("#queues summary")).to_have_text("queue mails")


@pytest.mark.cluster("three nodes")
def test_without_a_leader_it_shows_the_nodes_and_the_last_numbers(show: Show) -> None:
    with Cluster(3) as cluster:
        with rqfast.connect(cluster.url) as queue:
            queue.publish_many((f"g{n}", n) for n in range(7))
        page = show(url=cluster.url)
        nodes = page.locator("#nodes tbody tr")
        expect(page.locator(".tile", has_text="ready")).to_contain_text("7")
        expect(nodes.filter(has_text="leader")).to_have_count(1)
        first = cluster.leader()
        first.kill()
        expect(nodes.filter(has_text="down")).to_have_count(1, timeout=30_000)
        expect(nodes.filter(has_text="leader")).to_have_count(1, timeout=30_000)
        cluster.leader().kill()
        expect(page.get_by_role("alert")).to_contain_text("The cluster has no leader", timeout=30_000)
        expect(page.get_by_role("alert")).to_contain_text(re.compile(r"The numbers are .* old"))
        expect(page.locator(".tile", has_text="ready")).to_contain_text("7")
        expect(nodes.filter(has_text="answers, but knows no leader")).to_have_count(1, timeout=30_000)
        for node in cluster.nodes:
            expect(nodes.filter(has_text=node.url)).to_have_count(1)
        first.restart(wait=False)
        expect(page.get_by_role("alert")).to_have_count(0, timeout=60_000)


def test_pause_and_resume_a_subscription_without_a_worker(show: Show, queue: rqfast.Transport[Any], url: str) -> None:
    report(url, queue, {"billing": {"prefix": "billing/"}, "w" * 200: {"group": "g" * 200}})
    queue.publish_many(("billing/7", n) for n in range(600))
    page = show("--write")
    row = page.locator("#subscriptions tr", has_text="billing")
    expect(row).to_contain_text("no worker")
    expect(row.locator("[data-name=backlog]")).to_have_text("600")
    row.get_by_role("button", name="Pause").click()
    expect(page.get_by_text("Pause 1 subscription?")).to_be_visible()
    page.get_by_role("button", name="Pause").click()
    expect(page.get_by_text("The subscription billing is paused")).to_be_visible()
    for width, height, _ in SIZES:
        page.set_viewport_size({"width": width, "height": height})
        assert page.evaluate("document.documentElement.scrollWidth") == width
    page.goto("/group?name=billing/7")
    page.get_by_role("button", name="Resume the subscription").click()
    page.get_by_role("button", name="Resume", exact=True).click()
    expect(page.get_by_text("Resumed 1 subscription")).to_be_visible()
    expect(page.get_by_text("billing is paused")).to_have_count(0)


# Returns the texts in which a character stands left of an earlier one on its line, except within a foreign word.
OUT_OF_ORDER = """() => [...document.querySelectorAll("h1, h2, p, td, dd, li, pre")].filter(block => {
  const nodes = document.createTreeWalker(block, NodeFilter.SHOW_TEXT), range = new Range();
  let last = [];
  while (nodes.nextNode()) for (const found of nodes.currentNode.data.matchAll(/[!-~]|[\\u05d0-\\u06ff]+/g)) {
    range.setStart(nodes.currentNode, found.index);
    range.setEnd(nodes.currentNode, found.index + 1);
    const box = range.getBoundingClientRect();
    if (Math.abs(box.y - last.y) < 5 && box.x < last.x) return true;
    last = box;
  }
}).map(block => block.textContent)"""


@pytest.mark.parametrize("name", ["a\u202ebc", "\u2069\u2029\u202e\u2067\u200f", "\u05d0\u05d1", "\u0628\u0661"])
def test_a_name_cannot_turn_the_text_around_it(show: Show, queue: rqfast.Transport[Any], url: str, name: str) -> None:
    report(url, queue, {name: {"groups": [name, "7", name * 2]}})
    dead_letter(queue, [name], f"{name}: 5 of 7")
    queue.publish(name, [name, 1], key=name)
    assert queue.claim(name, 600, prefix=name)
    queue.limit(name, 5)
    page = show("--write", "--payload")

    def check() -> None:
        assert page.evaluate(OUT_OF_ORDER) == [], page.url
        assert not re.search("[\u200f\u202a-\u202e\u2066-\u2069]", page.title() + page.inner_text("body"))

    page.locator("#subscriptions").get_by_role("button", name="Pause").click()
    expect(page.get_by_text("Pause 1 subscription?")).to_be_visible()
    check()
    page.get_by_role("button", name="Pause").click()
    expect(page.get_by_text("Paused 1 subscription")).to_be_visible()
    for path in ("/", "/groups", "/dead", "/limits", "/workers", f"/message?find={quote(name)}"):
        page.goto(path)
        check()
    page.locator("dd a").first.click()
    page.get_by_role("button", name="Pause").click()
    expect(page.get_by_text("Paused 1 group")).to_be_visible()
    check()
    assert name in [group.group_id for group in queue.groups(state="paused")]
