"""Compare the dev server with recorded replies of a real server."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.golden.exchanges import IMITATED, UNSUPPORTED, exchanges, fields, replay, without_costs
from tests.support.devserver import DevServer, Reply, ask


@pytest.fixture(scope="module")
def replies() -> Iterator[dict[str, Reply]]:
    with DevServer() as server:
        yield replay(IMITATED, lambda one: ask(server.host, server.port, one.method, one.path, one.body, one.headers))


@pytest.mark.parametrize("name", [name for name in exchanges(IMITATED) if name not in UNSUPPORTED])
def test_it_answers_as_the_server_does(replies: dict[str, Reply], name: str) -> None:
    got, expected = replies[name], exchanges(IMITATED)[name].reply
    assert fields(name, without_costs(name, got)) == fields(name, without_costs(name, expected))


@pytest.mark.parametrize("name", sorted(UNSUPPORTED))
def test_what_it_does_not_support_is_refused_in_words(replies: dict[str, Reply], name: str) -> None:
    reply = replies[name]
    assert 400 <= reply.status < 600 and "not supported by the dev server" in reply.body


def test_most_exchanges_are_supported() -> None:
    assert len(exchanges(IMITATED)) == 83 and len(UNSUPPORTED) <= 8
