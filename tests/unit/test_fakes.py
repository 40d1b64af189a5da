"""Programs can make their own transports and results, as for their tests."""

from typing import Any, Protocol

import pytest

import rqfast

STORED = (1, "g", "[1]", 0, 2, 0, 1.0, 2.0)


@pytest.mark.parametrize("kind", [rqfast.Stats, rqfast.DeadLetter, rqfast.FoundMessage])
def test_missing_arguments_are_refused(kind: Any) -> None:
    with pytest.raises(TypeError, match="required"):
        kind(*STORED)


@pytest.mark.parametrize("base", [rqfast.Transport, rqfast.AsyncTransport])
def test_a_fake_derives_from_a_transport(base: Any) -> None:
    class Port(Protocol): ...

    class Fake(base[int], Port):
        def publish(self, group_id: str, event: int) -> int:
            return event

    assert Fake().publish("g", 3) == 3 and "Fake" in str(Fake())
    collector = pytest.importorskip("rqfast.observe.prometheus", exc_type=ImportError).QueueCollector
    for needs_a_real_one in (rqfast.Worker, collector):
        with pytest.raises(rqfast.ConfigError, match="got Fake"):
            needs_a_real_one(Fake())
