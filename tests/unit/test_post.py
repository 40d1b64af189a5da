"""A request reads each form of reply that a node or a proxy may send, also if it comes late."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import pytest

from rqfast.backends.rqlite.http.client import EXECUTE, RqliteClient
from rqfast.backends.rqlite.http.cluster import Cluster
from rqfast.backends.rqlite.http.replies import ReplyKind

TEXT = "x" * 1_000_000
BODY = b'{"results":[{"values":[["%b"]]}]}' % TEXT.encode()
OK = b"HTTP/1.1 200 OK\r\n"
PLAIN = OK + b"Content-Length: %d\r\n\r\n%b" % (len(BODY), BODY)
# Each reply, and whether the server keeps the connection.
REPLIES = {
    "length": (PLAIN, True),
    "chunks": (OK + b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n" % (len(BODY), BODY), True),
    "interim": (b"HTTP/1.1 100 Continue\r\n\r\n" + PLAIN, True),
    "until closed": (OK + b"Connection: close\r\n\r\n" + BODY, False),
}


@asynccontextmanager
async def served(reply, keeps, pause_at=0, resume=None):
    """Yield a function that sends a request, and a list with the connection of each request that arrived."""
    requests = []

    async def serve(reader, writer):
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            while await reader.readuntil(b"Content-Length: 2\r\n\r\n[]"):
                requests.append(writer)
                writer.write(reply[:pause_at])
                if resume is not None:
                    await resume.wait()
                writer.write(reply[pause_at:])
                if not keeps:
                    return

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        node = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        client = RqliteClient(Cluster([node], False), auth=None, ssl=None, lane_table="lane")
        client.open()

        def send(quiet):
            return client.attempt(client.new_post(node, EXECUTE, b"[]"), ["read"], quiet)

        def start(on_written, behind):
            post = client.new_post(node, EXECUTE, b"[]")
            post.on_written, post.behind = on_written, behind
            return client.start_attempt(post, ["read"])

        send.start = start
        try:
            yield send, requests
        finally:
            await client.close()


@pytest.mark.parametrize("pause_at", [0, 10, 500])
@pytest.mark.parametrize("form", REPLIES)
def test_a_late_reply_is_read_whole_and_its_connection_is_kept(form, pause_at):
    reply, keeps = REPLIES[form]

    async def main():
        resume = asyncio.Event()
        async with served(reply, keeps, pause_at, resume) as (send, requests):
            resume.set()
            assert (await send(600)).rows == [[[TEXT]]]
            resume.clear()
            late = await send(0.02)
            resume.set()
            assert (await late).rows == (await send(600)).rows == [[[TEXT]]]
            assert (len(requests), len(set(requests))) == (3, 1 if keeps else 3)

    asyncio.run(main())


@pytest.mark.parametrize("reply", [b"", b"no HTTP\r\n\r\n", PLAIN[:10], PLAIN[:60], REPLIES["chunks"][0][:70]])
def test_the_outcome_of_a_broken_reply_is_unknown(reply):
    async def main():
        async with served(reply, False) as (send, _):
            assert (await send(600)).kind is ReplyKind.UNKNOWN

    asyncio.run(main())


@pytest.mark.parametrize("form", REPLIES)
def test_requests_on_one_connection_get_their_replies_until_it_closes(form):
    reply, keeps = REPLIES[form]

    async def main():
        resume, written, tasks, last = asyncio.Event(), asyncio.Queue(), [], None
        async with served(reply, keeps, 500, resume) as (send, requests):
            for _ in range(4):
                tasks.append(send.start(written.put_nowait, last))
                last = await written.get()
            resume.set()
            first, *later = await asyncio.gather(*tasks)
            assert len(set(requests)) == 1
            if keeps:
                assert [result.rows for result in (first, *later)] == [[[[TEXT]]]] * 4
            else:
                assert [result.kind for result in later] == [ReplyKind.UNKNOWN] * 3

    asyncio.run(main())
