"""The node on which the transports are compared. With `--url`, it belongs to the user."""

from __future__ import annotations

import math
import ssl
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any

import pytest
import requests

from rqfast import ConfigError
from rqfast.arguments.database_url import parse_nodes
from rqfast.sql.names import table_names
from tests.support.link import Delays, Links

from ..reference import wire

TIMEOUT, PROBE_TIMEOUT = 60, 5
# A shorter round trip counts as none, because a busy machine alone can cause it.
MIN_ROUND_TRIP = 4


@dataclass(frozen=True)
class Target:
    """One address, to which both sides send all requests. `round_trip` is in milliseconds."""

    name: str
    url: str
    nodes: int = 1
    round_trip: float = 0
    auth: tuple[str, str] | None = field(default=None, repr=False)

    def session(self) -> requests.Session:
        """Return a session that has the credentials, and trusts the same certificates as rqfast."""
        session, paths = requests.Session(), ssl.get_default_verify_paths()
        session.trust_env, session.verify = False, paths.cafile or paths.capath or True
        if self.auth:
            session.auth = requests.auth.HTTPBasicAuth(*(part.encode() for part in self.auth))
        return session

    def query(self, sql: str, *parameters: object) -> list[list[Any]]:
        """Run one read."""
        return wire.rows_of(self._post("/db/query?level=weak", [[sql, *parameters]]))

    def execute(self, *statements: list[Any]) -> None:
        """Run writes in one transaction."""
        wire.results_of(self._post(wire.TRANSACTION, list(statements)))

    @contextmanager
    def scratch_queue(self) -> Iterator[str]:
        """Give the name of a new queue. Afterwards, drop all tables and views with its prefix."""
        name, had_registry = f"bench_{uuid.uuid4().hex[:16]}", bool(self._drops("rqfast_schema"))
        try:
            yield name
        finally:
            registry = self._drops("rqfast_schema")
            forget = [["DELETE FROM rqfast_schema WHERE queue=?", name]] if registry else []
            if drops := self._drops(table_names(name)["state"].removesuffix("state") + "*"):
                self.execute(*forget, *drops)
            if registry and not had_registry:
                # If another program has created a queue since, the INSERT fails and the shared tables stay.
                guard = ["INSERT INTO rqfast_schema SELECT * FROM rqfast_schema"]
                with suppress(RuntimeError):
                    self.execute(guard, *registry, *self._drops("rqfast_database"), *self._drops("rqfast_paused"))

    def _drops(self, pattern: str) -> list[list[str]]:
        found = self.query(
            "SELECT type, name FROM sqlite_master WHERE type IN ('table','view') AND name GLOB ?", pattern
        )
        return [[f'DROP {kind} "{name}"'] for kind, name in found]

    def _post(self, path: str, statements: list[list[Any]]) -> Any:
        with self.session() as session:
            reply = session.post(self.url + path, json=statements, timeout=TIMEOUT)
        reply.raise_for_status()
        return reply.json()


@contextmanager
def users_cluster(url: str, delays: Delays) -> Iterator[Target]:
    """Give the leader among the addresses of a URL, or else a node that forwards to it.

    No advertised address is used. Behind a tunnel, it could belong to another database.
    """
    try:
        addresses, auth = parse_nodes(url)
    except ConfigError as error:
        raise pytest.UsageError(f"--url must name an rqlite cluster, as in http://node1:4001; {error}") from None
    if delays.client and addresses[0].startswith("https"):
        raise pytest.UsageError("--rtt needs an http:// URL, because the certificate would not fit the relay's address")
    found, errors = [], []
    for address in addresses:
        try:
            found.append(_probe(Target("url", address, auth=auth)))
        except (requests.RequestException, RuntimeError, KeyError) as error:
            errors.append(f"{address}: {error}")
    if not found:
        raise pytest.UsageError(
            f"no node of --url answered; check address, password and permissions. {'; '.join(errors)}"
        )
    _, target = max(found, key=lambda probed: probed[0])
    round_trip = target.round_trip + delays.client
    with closing(Links(delays)) as links:
        yield replace(
            target, name="url" + Delays(round_trip, 0).suffix, url=links.url(target.url), round_trip=round_trip
        )


def _probe(target: Target) -> tuple[bool, Target]:
    """Return whether the node leads, and the target with its round trip. That is rounded, so that runs agree on it."""
    url, times = f"{target.url}/db/query?level=weak", []
    with target.session() as session:
        for _ in range(10):
            start = time.perf_counter()
            reply = session.post(url, json=["SELECT 1"], timeout=PROBE_TIMEOUT, allow_redirects=False)
            times.append((time.perf_counter() - start) * 1000)
            reply.raise_for_status()
            wire.rows_of(reply.json())
        # This changes nothing, but needs the permission to write.
        target.execute(["SELECT 1"])
        reply = session.post(f"{url}&redirect", json=["SELECT 1"], timeout=PROBE_TIMEOUT, allow_redirects=False)
    round_trip = 2 ** int(math.log2(min(times))) if min(times) >= MIN_ROUND_TRIP else 0
    return not reply.is_redirect, replace(target, round_trip=round_trip)
