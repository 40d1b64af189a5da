"""Under `rqfast work`, the choices of a module for logging win, and rqfast makes the others."""

import pytest

import rqfast
from tests.support.command import rqfast_command

pytestmark = pytest.mark.slow

APP = """
import logging, logging.config, sys, rqfast
worker = rqfast.Worker("q.db")
{setup}
@worker.subscriber(max_attempts=1, dead_letter=True)
def ship(order: int):
    {in_handler}
    logging.getLogger("shop").debug("order read")
    logging.getLogger("shop").warning("order shipped")
    raise LookupError("no address")
"""
TO_FILE = "{'version': 1, 'handlers': {'h': {'class': 'logging.FileHandler', 'filename': 'app.log'}}, 'root': {'handlers': ['h']}}"  # noqa: E501
NULL_AT_ROOT = "logging.root.addHandler(logging.NullHandler())"
TO_STDOUT = "addHandler(logging.StreamHandler(sys.stdout))"


def work(folder, setup, *options, in_handler=""):
    """Return what the worker has written to the terminal, and to app.log."""
    (folder / "app.py").write_text(APP.format(setup=setup, in_handler=in_handler))
    (folder / "app.log").touch()
    with rqfast.connect("q.db") as queue:
        queue.publish("customer-7", 1)
    ran = rqfast_command(folder, "work", "app:worker", "--burst", *options)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout + ran.stderr, (folder / "app.log").read_text()


@pytest.mark.parametrize(
    ("setup", "processes"),
    [
        ("logging.basicConfig(filename='app.log')", "1"),
        ("logging.basicConfig(filename='app.log')", "2"),
        (f"logging.config.dictConfig({TO_FILE})", "1"),
        ("worker.on_startup(lambda db: logging.basicConfig(filename='app.log'))", "1"),
        ("logging.info('loading'); logging.basicConfig(filename='app.log')", "1"),
    ],
    ids=["basicConfig", "processes", "dictConfig", "start-up hook", "after a line"],
)
def test_a_file_gets_the_lines_instead_of_the_terminal(folder, setup, processes):
    terminal, file = work(folder, setup, "--processes", processes)
    assert file.count("order shipped") == 1 and "LookupError: no address" in file and "serves ship" in file
    assert "order shipped" not in terminal and "LookupError" not in terminal


@pytest.mark.parametrize("logger", ["", "'shop'", "'rqfast'"])
@pytest.mark.parametrize("where", ["module", "handler"])
def test_a_handler_doubles_no_line(folder, logger, where):
    add = f"logging.getLogger({logger}).{TO_STDOUT}"
    terminal, _ = work(folder, add) if where == "module" else work(folder, "", in_handler=add)
    assert (terminal.count("order shipped"), terminal.count("Traceback")) == (1, 1)


@pytest.mark.parametrize(
    ("setup", "lines"),
    [
        ("logging.getLogger('shop').addHandler(logging.NullHandler())", []),
        (NULL_AT_ROOT, []),
        ("logging.info('loading')", ["root: loading"]),
        ("worker.on_startup(lambda db: logging.warning('loading'))", ["root: loading"]),
        (f"{NULL_AT_ROOT}; worker.on_startup(lambda db: logging.info('loading'))", ["root: loading"]),
    ],
    ids=["NullHandler", "NullHandler at the root", "line at import", "line in a hook", "both"],
)
def test_without_a_set_up_the_lines_have_the_format_of_the_command(folder, setup, lines):
    terminal, _ = work(folder, setup, in_handler=f"logging.info('at the root'); {NULL_AT_ROOT}")
    lines = [*lines, "root: at the root", "shop: order shipped", "worker 'worker' serves ship", "LookupError: no"]
    assert [terminal.count(line) for line in lines] == [1] * len(lines), terminal
    assert ":root:" not in terminal and "order read" not in terminal


@pytest.mark.parametrize("setup", ["{}", "worker.on_startup(lambda db: {})"], ids=["module", "start-up hook"])
def test_a_module_can_choose_the_default_level_and_format_of_python(folder, setup):
    terminal, _ = work(folder, setup.format("logging.basicConfig(level='WARNING')"))
    assert "WARNING:shop:order shipped" in terminal and "serves ship" not in terminal


@pytest.mark.parametrize("setup", ["logging.info('loading')", "logging.basicConfig()", "logging.basicConfig(level=20)"])
def test_log_level_applies_to_the_lines_of_the_handler(folder, setup):
    assert "order read" in work(folder, setup, "--log-level", "debug")[0]
    assert ("order shipped" in work(folder, setup, "--log-level", "error")[0]) == ("level=" in setup)


BEHIND_A_QUEUE = """
import atexit, logging.handlers, queue
listener = logging.handlers.QueueListener(queue.Queue(), *logging.root.handlers)
logging.root.handlers = [logging.handlers.QueueHandler(listener.queue)]
listener.start()
atexit.register(listener.stop)
"""


@pytest.mark.parametrize(
    "more",
    ["", "logging.root.addHandler(logging.FileHandler('app.log'))", BEHIND_A_QUEUE],
    ids=["only", "file", "queue"],
)
def test_a_module_can_use_the_handler_that_its_first_line_has_added(folder, more):
    setup = "logging.info('loading'); logging.root.handlers[0].setFormatter(logging.Formatter('>> %(message)s'))"
    assert work(folder, f"{setup}\n{more}")[0].count(">> order shipped") == 1


def test_a_handler_after_the_first_line_doubles_none(folder):
    assert work(folder, f"logging.info('loading'); logging.root.{TO_STDOUT}")[0].count("order shipped") == 1


def test_a_level_of_the_module_stays(folder):
    assert "shop: order read" in work(folder, "logging.getLogger().setLevel('DEBUG')")[0]


@pytest.mark.parametrize("processes", ["1", "2"])
def test_log_level_hides_no_lines_that_a_module_wants_in_its_own_log(folder, processes):
    setup = "logging.basicConfig(filename='app.log', level='DEBUG')"
    _, file = work(folder, setup, "--log-level", "warning", "--processes", processes)
    assert "order read" in file and "serves ship" not in file


def test_a_failed_start_is_also_on_the_terminal(folder):
    setup = "logging.basicConfig(filename='app.log'); worker.on_startup(lambda db: 1 / 0)"
    (folder / "app.py").write_text(APP.format(setup=setup, in_handler=""))
    ran = rqfast_command(folder, "work", "app:worker", "--create")
    assert ran.returncode == 1 and "ZeroDivisionError" in ran.stderr and "Traceback" in (folder / "app.log").read_text()
