"""Download the database of a cluster as a SQLite file, and load such a file into a cluster."""

from __future__ import annotations

import asyncio
import os
import re
import uuid
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import aiohttp

from ..backends.rqlite.http.client import RqliteClient
from ..errors import ConfigError, OutcomeUnknown, RqfastError, SchemaError, StatementError, Unavailable
from ..sql import Statements
from ..texts.text import describe_exception
from .backup_check import Unchecked
from .file_backup import HEADER, MAGIC, SQL, Progress, opened
from .schema_admin import AdminConnection

# How long a node may be silent, in seconds. It copies or replicates the whole database before it answers.
MAX_SILENCE = 600
TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=5, sock_read=MAX_SILENCE)
# The default format leaves out the write-ahead log when rqlite cannot take a snapshot, as after a node has joined.
# For a follower that forwards the request, the timeout limits the whole transfer.
BACKUP = "/db/backup?fmt=delete&timeout=24h"
LOAD = f"/db/load?timeout={MAX_SILENCE}s"
CHUNK = 1 << 20
ATTEMPTS, RETRY_DELAY = 3, 0.5
# A large load keeps the nodes busy for longer than one read waits, and may cause an election.
RECEIPT_READS = 6

# rqlite raises these before it writes to its log.
_NOT_APPLIED = (
    "not leader",
    "leader not found",
    "store not ready",
    "store not open",
    "leadership transfer in progress",
    "timed out enqueuing operation",
)
_SYNTAX_ERRORS = ("syntax error", "unrecognized token", "incomplete input", "unknown table option")
_NETWORK_ERRORS = (aiohttp.ClientError, TimeoutError)


async def download(database: AdminConnection, copy: Path, progress: Progress) -> None:
    """Write the leader's database to a file. Start again if the transfer fails."""
    for attempt in range(ATTEMPTS):
        await asyncio.sleep(attempt * RETRY_DELAY)
        client, node = await _leader(database)
        try:
            async with client.session.get(node + BACKUP, allow_redirects=False, timeout=TIMEOUT) as reply:
                if problem := await _problem(reply, node, "backup"):
                    continue
                with copy.open("wb") as file:
                    async for chunk in reply.content.iter_chunked(CHUNK):
                        file.write(chunk)
                        progress("Downloading", file.tell(), reply.content_length)
                if not _is_cut_off(copy):
                    return
                problem = "it stopped in the middle; see the log of the leader"
        except _NETWORK_ERRORS as error:
            problem = describe_exception(error)
    raise Unavailable(f"{node} sent no backup ({problem}); nothing was changed, try again")


def _is_cut_off(copy: Path) -> bool:
    """Return whether rqlite failed after status 200. It ends such a reply normally.

    From v10.4.0 its error is in a trailer, which aiohttp does not expose. Before, it appends a line of text. That text
    cannot be shown, because nothing separates it from the messages before it.
    """
    with copy.open("rb") as file:
        header, size = file.read(HEADER), file.seek(0, os.SEEK_END)
        file.seek(max(0, size - 4))
        ends_with_line = re.fullmatch(rb"[ -~]{3}\n", file.read()) is not None
    if not MAGIC.startswith(header[: len(MAGIC)]):
        return False
    # The header has the size of a page, where 1 means 65,536, and the number of pages.
    page_size, pages = int.from_bytes(header[16:18]), int.from_bytes(header[28:32])
    whole = (65_536 if page_size == 1 else page_size) * pages
    return size < max(HEADER, whole) or (ends_with_line and size != whole)


async def parse(database: AdminConnection, name: str, objects: list[Unchecked]) -> None:
    """Let the cluster tell new SQL from damaged SQL. It would load any file, and then stop working."""
    for one in objects:
        # EXPLAIN runs nothing. TEMP avoids that SQLite stops early, because the name is in use.
        text = re.sub("^CREATE (?=TABLE|TRIGGER)", "CREATE TEMP ", one.sql or "")
        try:
            await database.read([f"EXPLAIN {text}"])
        except (SchemaError, StatementError) as error:
            if any(known in str(error) for known in _SYNTAX_ERRORS):
                raise SchemaError(
                    f"neither Python nor the cluster can read {one}; nothing was changed. Either {name} is damaged, or "
                    "it needs a newer rqlite"
                ) from error


async def load(database: AdminConnection, copy: Path, progress: Progress) -> None:
    """Replace the cluster's database.

    Send the file again only if it was certainly not applied, as a second load would undo the writes in between.
    """
    receipt = await _prepare(database, copy)
    for _ in range(ATTEMPTS):
        client, node = await _leader(database)
        problem = await _upload(client, node, copy, progress)
        if await _has_receipt(database, receipt):
            with suppress(RqfastError):  # The table does no harm if it stays.
                await database.write([[SQL["receipt_drop"]]])
            return
        if not problem.endswith(_NOT_APPLIED):
            raise OutcomeUnknown(
                f"{node} did not confirm the restore ({problem or 'the loaded data cannot be read'}). It may still "
                "take effect. Look at the log of the node, and restore again before you start your programs"
            )
    raise Unavailable(f"the cluster lost its leader during each of {ATTEMPTS} uploads; nothing was changed, try again")


async def _upload(client: RqliteClient, node: str, copy: Path, progress: Progress) -> str:
    """Send the file. Return why that failed, or ""."""
    await _require_permission(client, node)
    size = copy.stat().st_size  # noqa: ASYNC240 - the loop has nothing else to do
    try:
        async with (
            asyncio.timeout(MAX_SILENCE) as silence,
            client.session.post(
                node + LOAD,
                data=_chunks(copy, size, progress, silence),
                headers={"Content-Type": "application/octet-stream", "Content-Length": str(size)},
                allow_redirects=False,
                timeout=TIMEOUT,
            ) as reply,
        ):
            return await _problem(reply, node, "load")
    except _NETWORK_ERRORS as error:
        return describe_exception(error)


async def _has_receipt(database: AdminConnection, receipt: str) -> bool:
    with suppress(RqfastError):
        for _ in range(RECEIPT_READS):
            with suppress(Unavailable):
                return bool(await database.read([SQL["receipt_read"], receipt]))
    return False


async def _require_permission(client: RqliteClient, node: str) -> None:
    """Ask without a body, because a refusal during the upload can look like a broken connection."""
    try:
        async with client.session.get(node + LOAD, allow_redirects=False, timeout=TIMEOUT) as reply:
            # rqlite checks the permission before it refuses the method.
            if reply.status == 401:
                await _problem(reply, node, "load")
    except _NETWORK_ERRORS as error:
        raise Unavailable(f"{node}: {describe_exception(error)}; nothing was changed, try again") from None


async def _prepare(database: AdminConnection, copy: Path) -> str:
    """Add the cluster's identity and a receipt to the file. Return the receipt."""
    opening, receipt = Statements(None).opening, uuid.uuid4().hex
    try:
        identity = await database.read([opening["identity_read"]])
    except SchemaError:
        identity = []
    with opened(copy) as db:
        if identity:
            db.execute(opening["identity_table"])
            db.execute(SQL["identity_replace"], identity[0])
        db.execute(SQL["receipt_table"])
        db.execute(SQL["receipt_add"], [receipt])
    return receipt


async def _chunks(copy: Path, total: int, progress: Progress, silence: asyncio.Timeout) -> AsyncIterator[bytes]:
    with copy.open("rb") as file:
        while chunk := file.read(CHUNK):
            silence.reschedule(asyncio.get_running_loop().time() + MAX_SILENCE)
            yield chunk
            progress("Uploading", file.tell(), total)
    progress("Waiting for the cluster", total, None)


async def _leader(database: AdminConnection) -> tuple[RqliteClient, str]:
    """Return the client and the leader, or a node that forwards to it."""
    client = database.rqlite
    assert client is not None
    # After a linearizable read, the leader has applied all confirmed writes.
    await database.read([SQL["tables"]])
    node = await client.leaders.current()
    if node is None:
        raise client.leaders.unavailable("none was found")
    return client, node


async def _problem(reply: aiohttp.ClientResponse, node: str, permission: str) -> str:
    """Return why a request failed, or "". Raise ConfigError if it will always fail."""
    if reply.status in (401, 403):
        raise ConfigError(f'{node} refused this user, who needs the permission "{permission}"; nothing was changed')
    # rqlite redirects only on request, so a redirect comes from a proxy.
    if reply.status in (301, 302, 303, 307, 308, 404, 405, 413, 501):
        raise ConfigError(
            f"{node} refused /db/{permission} with status {reply.status}; nothing was changed. Use the address of an "
            "rqlite node itself"
        )
    if reply.status == 200:
        return ""
    return f"{reply.status} {(await reply.content.read(200)).decode(errors='replace')}".strip()
