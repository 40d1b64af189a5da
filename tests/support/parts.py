"""A plugin of pytest for long runs. It prints the time of each folder, and `--part=2/3` runs a third of the tests."""

import re
import zlib
from collections import Counter

import pytest


def pytest_addoption(parser):
    parser.addoption("--part", default="1/1", metavar="K/N", help="run only the Kth of N parts of the tests")


def part_of(config):
    match = re.fullmatch(r"(\d+)/(\d+)", config.option.part)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise pytest.UsageError(f"--part must be like 2/3, got {config.option.part!r}")
    return int(match[1]), int(match[2])


def pytest_configure(config):
    part_of(config)


# This runs last, because `selection.py` must see all parameter sets of a test.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    """Choose by the id of a test. So its part is the same on each machine, and dear modules are spread over all."""
    part, parts = part_of(config)
    own, others = [], []
    for item in items:
        (own if zlib.crc32(item.nodeid.encode()) % parts == part - 1 else others).append(item)
    if others:
        config.hook.pytest_deselected(items=others)
        items[:] = own


def pytest_sessionfinish(session, exitstatus):
    """Let a part pass if a small selection, such as `-m alone`, has no test in it."""
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and part_of(session.config)[1] > 1:
        session.exitstatus = pytest.ExitCode.OK


def pytest_terminal_summary(terminalreporter):
    """Sum up the seconds of the tests and their fixtures. Tests that run at once each count their own."""
    seconds, tests = Counter(), Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if isinstance(report, pytest.TestReport):
                folder = report.nodeid.partition("::")[0].rpartition("/")[0]
                seconds[folder] += report.duration
                tests[folder] += report.when == "setup"
    if total := seconds.total():
        terminalreporter.section("time by folder")
        for folder, spent in seconds.most_common():
            terminalreporter.line(f"{spent:7.0f} s {spent / total:4.0%} {tests[folder]:6} tests  {folder}")
