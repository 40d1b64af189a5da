"""Finds and upgrades the old queues of a database, and finishes the move from harel."""

import socket
from contextlib import suppress
from typing import NamedTuple

import orjson

from ..arguments.database_url import DatabaseUrl, sqlite_path
from ..errors import ConfigError
from ..migrations.upgrade import Upgrade
from ..sql import Statements, harel, registry
from ..sql.catalog import read_versions
from ..sql.names import check_queue, queue_of
from .schema_admin import AdminConnection, with_admin_connection


class Plan(NamedTuple):
    """What an upgrade would do. "" is the default queue.

    Attributes:
        queues: the queues that it upgrades or takes over.
        left: the queues of harel that it takes over only by name.
        running: sentences about the workers that it would lock out.
        needed: the bytes of free disk space that the file or each node needs.
    """

    queues: list[str]
    left: list[str]
    running: list[str]
    needed: int


async def queues_of_harel(database: AdminConnection) -> list[str]:
    """Return the queues that rqfast could take over."""
    queues = []
    for one in harel.parse(await database.read([Statements(None).opening["harel_there"]])):
        if one.is_plain:
            with suppress(ConfigError):
                queues.append(queue_of(None, one.prefix or None) or "")
    return queues


async def plan_upgrade(where: DatabaseUrl, queue: str | None) -> Plan:
    """Plan the upgrade of all queues or of one, and check the disk space as far as it is known.

    Raises:
        SchemaError: the queue is missing or too new, or a disk is too full.
    """
    name = None if queue is None else check_queue(queue or None) or ""

    async def plan(database: AdminConnection) -> Plan:
        versions, plain = await read_versions(database), await queues_of_harel(database)
        old = [one for one, version in versions.items() if registry.needs_upgrade(version)]
        if name is None:
            # Tables with a prefix may belong to another application, unless they are the only queue here.
            queues = sorted({*old, *(one for one in plain if not one or (len(plain) == 1 and not versions))})
        elif not (queues := [name] if name in (*old, *plain) else []):
            registry.check_version(versions, name or None)
        upgrades = [Upgrade(database, one or None) for one in queues]
        running = [text for upgrade in upgrades for text in await upgrade.still_running()]
        if name is None and "" in plain and versions.keys() - {""}:
            running.append("The tables messages and groups belong to the pure-Python transport, whose workers may run.")
        needed = await upgrades[0].check_space(await _data_path(where, database), where.is_rqlite) if queues else 0
        return Plan(queues, [one for one in plain if one not in queues], running, needed)

    return await with_admin_connection(where, plan)


async def _data_path(where: DatabaseUrl, database: AdminConnection) -> str:
    """Return the file, or the folder of the leader if it runs here. rqlite does not report its free space."""
    if (client := database.rqlite) is None:
        return sqlite_path(where.url)
    import aiohttp

    with suppress(aiohttp.ClientError, OSError, ValueError, KeyError, TypeError):
        status = orjson.loads((await client.get(client.cluster.leader or client.cluster.seeds[0], "/status")).body)
        if status["os"]["hostname"] == socket.gethostname():
            return str(status["store"]["dir"])
    return ""


async def allows_harel(database: AdminConnection, queue: str | None) -> bool:
    """Return True if harel's publishers can reach this queue."""
    names = orjson.dumps([harel.trigger_name(queue)]).decode()
    return bool(await database.read([Statements(None).opening["objects"], names]))


async def finish_move(where: DatabaseUrl, queue: str | None) -> bool:
    """Lock harel's publishers out. Return False if they could not reach the queue anyway."""
    name = check_queue(queue or None)

    async def finish(database: AdminConnection) -> bool:
        registry.check_version(await read_versions(database), name)
        if was_allowed := await allows_harel(database, name):
            await database.write([[f"DROP TRIGGER IF EXISTS {harel.trigger_name(name, one)}"] for one in harel.BRIDGE])
        return was_allowed

    return await with_admin_connection(where, finish)
