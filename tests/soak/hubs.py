"""Faults of the hub. Network faults also cut it off, because it reaches the servers through the proxies."""

from __future__ import annotations

import signal
import time

from tests.soak.network import Act, Seen
from tests.soak.site import Site
from tests.support.cluster import Node, ServerError
from tests.support.hub import HubProcess


def kill(site: Site, node: Node | None) -> Seen:
    """Kill the hub with SIGKILL and start another one."""
    return _stopped(site, signal.SIGKILL)


def terminate(site: Site, node: Node | None) -> Seen:
    """Stop the hub with SIGTERM and start another one."""
    return _stopped(site, signal.SIGTERM)


def pause(site: Site, node: Node | None) -> Seen:
    """Pause the hub with SIGSTOP, sometimes for longer than a lease lasts."""
    hub, since = _hub(site), time.monotonic()
    hub.signal(signal.SIGSTOP)
    time.sleep(site.dice.choice((0.5, 2.0, 4.0)))
    hub.signal(signal.SIGCONT)
    return Seen(1, since=since)


def _stopped(site: Site, how: signal.Signals) -> Seen:
    hub, since = _hub(site), time.monotonic()
    hub.signal(how)
    time.sleep(site.dice.uniform(0.0, 3.0))
    hub.start()
    return Seen(1, since=since)


def _hub(site: Site) -> HubProcess:
    if site.hub is None:
        raise ServerError("no hub")
    return site.hub


FAULTS: dict[str, Act] = {"hub killed": kill, "hub restarted": terminate, "hub paused": pause}
