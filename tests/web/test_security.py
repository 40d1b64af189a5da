"""Who may see and do what, and what a hostile site or message can do."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request

import rqfast
import rqfast.web
from rqfast.web.security import HEADERS, Password
from tests.web.forms import forms_of, press, send
from tests.web.pages import PATHS, Open

TEMPLATES = sorted((Path(rqfast.web.__file__).parent / "templates").glob("*.html"))
STATIC = "/static/style.css"


def test_it_needs_a_function_that_decides(url: str) -> None:
    with pytest.raises(rqfast.ConfigError, match="allow must be a function"):
        rqfast.web.app(url)


def test_the_function_is_asked_on_every_route(browse: Open) -> None:
    asked: list[tuple[str, str]] = []

    async def allow(request: Request, permission: str) -> str | None:
        asked.append((request.url.path, permission))
        return None

    page = browse(allow=allow, write=True, payload=True)
    paths = [*PATHS, STATIC, "/missing"]
    assert {page.get(path).status_code for path in paths} == {403}
    assert asked == [(path.partition("?")[0], "view") for path in paths]
    assert page.post("/do/purge", headers={"Origin": "http://localhost"}).status_code == 403
    assert asked[-1] == ("/do/purge", "purge")


def test_an_answer_of_the_function_must_be_a_name(browse: Open) -> None:
    with pytest.raises(TypeError, match="name of the user or None, got bool"):
        browse(allow=lambda request, permission: True).get("/")


def test_a_user_can_be_refused_one_action(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse(write=True, allow=lambda request, permission: None if permission == "pause" else "ann")
    assert press(page, "/", "Pause the queue").status_code == 403
    assert not queue.stats().queue_paused


def test_the_host_header_cannot_change_the_permission(browse: Open, queue: rqfast.Transport[Any]) -> None:
    asked: list[str] = []

    def allow(request: Request, permission: str) -> str:
        asked.append(permission)
        return "ann"

    page = browse(write=True, allow=allow)
    host = "localhost/do/pause?"
    press(page, "/message?find=order-2", "Delete", Host=host, Origin=f"http://{host}")
    assert "pause" not in asked


@pytest.mark.slow
def test_without_write_it_is_read_only(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse()
    assert all("/do/" not in page.get(path).text for path in PATHS)
    fields = forms_of(browse(write=True).get("/").text)["Pause the queue"][1]
    page.cookies.set("rqfast_token", fields["token"])
    assert page.post("/do/pause", data=fields, headers={"Origin": "http://localhost"}).status_code == 403
    assert not queue.stats().queue_paused


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example"},
        {"Origin": "null"},
        {"Origin": ""},
        {"Origin": "http://localhost:81"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
    ],
)
def test_another_site_cannot_send_a_form(browse: Open, queue: rqfast.Transport[Any], headers: dict[str, str]) -> None:
    assert press(browse(write=True), "/", "Pause the queue", **headers).status_code == 403
    assert not queue.stats().queue_paused


@pytest.mark.parametrize("token", ["", "x", "é"])
def test_a_form_needs_the_token(browse: Open, queue: rqfast.Transport[Any], token: str) -> None:
    page = browse(write=True)
    address, fields = forms_of(page.get("/").text)["Pause the queue"]
    headers = {"Origin": "http://localhost"}
    assert page.post(address, data=fields | {"token": token}, headers=headers).status_code == 403
    page.cookies.clear()
    assert page.post(address, data=fields | {"token": ""}, headers=headers).status_code == 403
    assert not queue.stats().queue_paused


def test_actions_need_post(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse(write=True)
    assert page.get("/do/pause?queue=1&count=1").status_code == 405
    assert page.request("PUT", "/do/pause").status_code == 405
    assert not queue.stats().queue_paused


def test_a_form_cannot_lead_to_another_site(browse: Open) -> None:
    page = browse(write=True)
    address, fields = forms_of(page.get("/").text)["Pause the queue"]
    for back in ("//evil.example", "https://evil.example", "/\\evil.example", "\\\\evil.example"):
        fields |= {"back": back, "count": "1"}
        answer = page.post(address, data=fields, headers={"Origin": "http://localhost"}, follow_redirects=False)
        assert re.match(r"/[^/\\]", answer.headers["Location"])


@pytest.mark.slow
def test_only_known_host_names(browse: Open) -> None:
    page = browse(hosts={"localhost", "queue.example"})
    for host, status in {
        "localhost:8080": 200,
        "QUEUE.example": 200,
        "evil.example": 400,
        "127.0.0.1": 400,
        "": 400,
        "[": 400,
    }.items():
        assert page.get("/", headers={"Host": host}).status_code == status, host
    assert browse(hosts={"*"}).get("/", headers={"Host": "10.0.0.7:8080"}).status_code == 200


def test_a_password(browse: Open) -> None:
    page = browse(allow=Password("ann:se:crét"))
    answer = page.get("/")
    assert answer.status_code == 401 and answer.headers["WWW-Authenticate"].startswith("Basic ")
    assert page.get("/", auth=("ann", "wrong")).status_code == 401
    assert page.get("/", auth=("bob", "se:crét")).status_code == 401
    assert page.get("/", headers={"Authorization": "Basic é".encode()}).status_code == 401
    assert page.get("/", auth=("ann", "se:crét")).status_code == 200


@pytest.mark.slow
def test_every_answer_protects_the_browser(browse: Open) -> None:
    page = browse(write=True)
    for path in (*PATHS, STATIC, "/missing", "/do/pause"):
        headers = page.get(path).headers
        assert {name: headers[name] for name in HEADERS} == HEADERS
    cookie = browse().get("/").headers["Set-Cookie"]
    assert "HttpOnly" in cookie and "SameSite=Lax" in cookie


@pytest.mark.parametrize("template", TEMPLATES, ids=lambda path: path.name)
def test_no_inline_scripts_and_nothing_from_other_hosts(template: Path) -> None:
    text = template.read_text(encoding="utf-8")
    assert re.findall(r"<script(?! src)|<style|\sstyle=|\son\w+=|https?://|\|\s*safe", text) == []


@pytest.mark.parametrize("method", ["dead_letters", "redrive"])
def test_an_unexpected_error_shows_only_its_number(
    browse: Open, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, method: str
) -> None:
    def fail(*_: Any, **__: Any) -> None:
        raise RuntimeError("a secret")

    page = browse(write=True)
    question = press(page, "/dead", "Redrive all").text
    monkeypatch.setattr(rqfast.Transport, method, fail)
    text = send(page, question, "Redrive").text
    number = re.search(r"error (\d+); the log", text)
    assert number is not None and f"error {number[1]} of the web page" in caplog.text
    assert "a secret" in caplog.text and "a secret" not in text
