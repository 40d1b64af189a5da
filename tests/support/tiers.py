"""Divide the tests of a normal run among the commands. Each tier becomes a mark, as in `pytest -m quick`.

A pattern matches the start of a test's id below `tests/`, and `*` stands for any text.
"""

import re

from tests.support.selection import place_of

TIERS = (
    "quick: `make test` runs it. `make test-all` then runs all others",
    "wheel: can differ between platforms, so each wheel runs it",
    "workers: a test of workers. `make test-stalls` runs these and the quick tier",
)

# The quick tier has the tests that are not slow and need no server or hub, and these.
ALSO_QUICK = (
    # The rules of order, on a node or on the dev server that replaces it, and through a hub.
    "contract/test_order.py",
    # The programs of the README.
    "docs/test_examples.py::test_the_examples_run[README.md]",
    "docs/test_sessions.py::test_the_readme_in_a_file",
    # One case of each guarantee whose tests are all slow, or need a server.
    "contract/test_interrupted_calls.py::test_the_queue_works_after_an_interruption[embedded-sync-purge-1]",
    "contract/test_pruning.py::test_repeated_imports_keep_only_the_ids_of_their_window[embedded-sync]",
    "fault/test_name_lookups.py::test_all_clients_use_the_last_answer[*fail-True]",
    "model/test_hub.py::test_callers_get_what_was_applied[0.6]",
    "model/test_pipeline.py::test_a_client_stops_pipelining_through_a_proxy_that_cannot_take_it[drops]",
    "model/test_pipeline.py::test_a_fault_at_each_place[reply cut-small]",
    "moving/test_rules.py::test_publishers_alternating_in_one_group_are_worked_in_order_of_commit",
    "producers/test_outages.py::test_a_full_buffer_refuses_only_the_new_message[embedded-threads]",
    "producers/test_programs.py::test_an_implicit_close_says_how_many_messages_were_not_stored[embedded-exit]",
    "producers/test_programs.py::test_failed_calls_keep_nothing_of_their_callers[embedded-threads]",
    "producers/test_sources.py::test_a_slow_source_uses_up_no_timeout[embedded-threads]",
    "subscriptions/test_queue_trouble.py::test_an_outage_is_no_failure_of_the_handler[step-None]",
)

# What can differ between platforms, and its modules in `tests/unit` and `tests/contract`.
WHEEL_MODULES = {
    "the core": "batcher batcher_order core events hub_messages input lease_value merge order public",
    "files": "clock file_clock file_commits file_readers file_safety first_steps own_connection storage uptime",
    "locks": "locked write_order",
    "processes": "command_text exits fork_safety forks interrupts processes",
    "sockets": "cancelled closing devserver_lifecycle opening ports post",
    "the demo": "demo",
}
WHEEL = [f"*/test_{name}.py" for names in WHEEL_MODULES.values() for name in names.split()]
# On the short way, the calling thread uses sockets, `poll` and signals itself.
SHORT_WAY = (
    "fault/test_lone_faults.py::test_each_fault_meets_each_call",
    "fault/test_lone_faults.py::test_an_idle_connection_is_closed_before_each_call",
    "fault/test_lone_faults.py::test_a_large_reply",
    "fault/test_lone_faults.py::test_faults_over_tls",
    "fault/test_lone_signals.py::test_ctrl_c_while_the_caller_waits[*publish",
    "fault/test_lone_signals.py::test_an_error_of_a_signal_handler",
    "fault/test_lone_signals.py::test_a_signal_handler_waits_for",
    "fault/test_lone_signals.py::test_a_signal_handler_settles_and_closes",
)


def matcher(*patterns):
    return re.compile("|".join(re.escape(f"tests/{pattern}").replace(r"\*", ".*") for pattern in patterns)).match


is_also_quick, is_for_wheels, is_for_short_way = matcher(*ALSO_QUICK), matcher(*WHEEL), matcher(*SHORT_WAY)


def tiers_of(test):
    marks, place = {mark.name for mark in test.iter_markers()}, place_of(test)
    if test.nodeid.startswith("tests/subscriptions/"):
        yield "workers"
    # The other tiers run side by side.
    if "alone" in marks:
        return
    if is_also_quick(test.nodeid):
        if place.isdisjoint({"three nodes", "hub on node"}):
            yield "quick"
    elif marks.isdisjoint({"slow", "cluster"}) and place <= {"embedded", "sync", "async"}:
        yield "quick"
    is_basic = test.nodeid.startswith(("tests/unit/", "tests/contract/"))
    if (is_basic and is_for_wheels(test.nodeid)) or is_for_short_way(test.nodeid):
        yield "wheel"
