"""The error text stored with a dead letter, for any exception."""

from __future__ import annotations

import pytest

from rqfast.texts.text import MAX_LENGTH, describe_exception, describe_for_log


class Panic(BaseException):
    """An error of an extension in another language."""


class Rude(Exception):
    def __str__(self) -> str:
        raise self.args[0]


def test_type_and_text() -> None:
    assert describe_exception(ValueError("no such order")) == "ValueError: no such order"
    assert describe_exception(KeyError()) == "KeyError"


def test_odd_text_can_be_stored() -> None:
    assert describe_exception(ValueError("a\ud800b\0c")) == "ValueError: a\\ud800b\\x00c"


@pytest.mark.parametrize("kind", [RuntimeError, Panic])
def test_an_exception_whose_text_fails(kind: type[BaseException]) -> None:
    assert describe_exception(Rude(kind("no"))) == f"Rude: (str() failed with {kind.__name__})"


def test_a_line_of_the_log_moves_no_terminal() -> None:
    assert describe_for_log(ValueError("a\x1b[31mred\nb\u009b1m")) == "ValueError: a\\x1b[31mred\\nb\\x9b1m"


def test_long_text_is_shortened() -> None:
    assert len(describe_exception(ValueError("x" * 100_000))) == MAX_LENGTH


def test_a_group_names_each_cause_once_in_its_first_line() -> None:
    causes = [OSError("\ndown\nSee the manual"), ExceptionGroup("inner", [KeyError("a")]), KeyError("a")]
    for order in (causes, causes[::-1]):
        text = describe_exception(ExceptionGroup("sync", order))
        assert text == "ExceptionGroup: KeyError: 'a'; OSError: down (sync)"


def test_one_cause_cannot_hide_the_others() -> None:
    group = ExceptionGroup("", [KeyError("x" * 9000), Rude(Panic()), ValueError()])
    assert describe_exception(group).endswith("x; Rude: (str() failed with Panic); ValueError")
