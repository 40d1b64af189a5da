"""Each option of a claim keeps it apart from other claims, and off the shortcuts that do not support that option."""

import dataclasses

import orjson
import pytest

from rqfast._core import (
    Claim,
    ClaimOptions,
    Program,
    decode_request,
    encode_request,
    hub_takes_claims,
    merge,
    shortest_program,
)
from tests.unit.merging import TEXTS, Client

# A value of each option, and what it leaves possible. `test_each_option_is_listed` asks for a row for a new one.
OPTIONS = {
    "min_priority": (2, "hint hub"),
    "groups": (("list", '["a"]'), "short hub"),
    "run": (True, "hint poll hub"),
    "is_ahead": (True, "hint poll short hub"),
}
each_option = pytest.mark.parametrize("name", OPTIONS)


def options_with(name):
    return ClaimOptions(**{name: OPTIONS[name][0]})


def take(*options, lane="lane"):
    """Return the batch and the request of one claim for each of these options."""
    client = Client(lane)
    for one in options:
        client.add(Claim("w", 30.0, one, 1, True))
    return client.take()


def claim_statements(*requests):
    readers = ("claim_select", "lanes_claim_heads", "run_claim")
    return sum(name in readers for name in merge(TEXTS, [*requests]).names)


def test_each_option_is_listed():
    assert [field.name for field in dataclasses.fields(ClaimOptions)] == list(OPTIONS)


def test_options_cannot_change():
    with pytest.raises(AttributeError):
        ClaimOptions().min_priority = 1


@each_option
def test_only_claims_with_equal_options_share_a_statement(name):
    options = options_with(name)
    for other, statements in ((ClaimOptions(), 2), (options_with(name), 2 if options.run else 1)):
        assert claim_statements(take(options, other)[1]) == statements
        assert claim_statements(take(options)[1], take(other, lane="other")[1]) == statements


@each_option
def test_the_shortcuts_of_an_option(name):
    options = options_with(name)
    batch, request = take(options)
    possible = {
        "hint": options.takes_any_group,
        "poll": options.selection == ClaimOptions(),
        "short": type(shortest_program(TEXTS, request, 0.0)) is not Program,
        "hub": hub_takes_claims(batch),
    }
    assert [shortcut for shortcut in possible if possible[shortcut]] == OPTIONS[name][1].split()


@each_option
def test_a_hub_gets_only_the_options_that_its_rows_carry(name):
    batch, request = take(options_with(name))
    in_hub = decode_request(orjson.loads(encode_request(request)))
    is_whole = merge(TEXTS, [in_hub]).names == merge(TEXTS, [request]).names
    assert is_whole == hub_takes_claims(batch)
