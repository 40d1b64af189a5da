"""FastAPI applications with a queue, and the shop that users can copy."""

from __future__ import annotations

import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import warnings
from collections.abc import Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated, Any
from uuid import uuid4

import pytest

from rqfast import AsyncTransport, ConfigError, Worker, connect, connect_async
from tests.support.cluster import Cluster, free_port, wait_until
from tests.support.databases import ClusterDatabase
from tests.support.script import run_python

fastapi = pytest.importorskip("fastapi", reason="FastAPI is not installed")
with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # Old versions use names that are deprecated now.
    from fastapi.testclient import TestClient

from rqfast.adapters.starlette import get_queue, lifespan  # noqa: E402

SHOP = Path(__file__).parents[2] / "examples" / "fastapi_shop"
Queue = Annotated[AsyncTransport[Any], fastapi.Depends(get_queue)]


def application(opened: Any) -> fastapi.FastAPI:
    app = fastapi.FastAPI(lifespan=opened)

    @app.post("/orders")
    async def place_order(order: int, queue: Queue) -> int:
        return await queue.publish("orders", order)

    @app.websocket("/orders")
    async def count_orders(socket: fastapi.WebSocket, queue: Queue) -> None:
        await socket.accept()
        await socket.send_json((await queue.stats()).messages)
        await socket.close()

    return app


def test_requests_and_websockets_share_the_queue(tmp_path: Path) -> None:
    with TestClient(application(lifespan(tmp_path / "queue.db", queue="shop"))) as client:
        assert [client.post(f"/orders?order={n}").json() for n in (1, 2)] == [1, 2]
        with client.websocket_connect("/orders") as socket:
            assert socket.receive_json() == 2
    with connect(tmp_path / "queue.db", queue="shop", create=False) as queue:
        assert [message.event for message in queue.peek("orders")] == [1, 2]


def test_a_lifespan_of_your_own_can_open_the_queue(tmp_path: Path) -> None:
    @asynccontextmanager
    async def opened(app: Any) -> Any:
        async with connect_async(tmp_path / "queue.db") as queue:
            yield {"queue": queue}

    with TestClient(application(opened)) as client:
        assert client.post("/orders?order=1").json() == 1


def test_an_application_without_a_queue_says_what_is_missing() -> None:
    with pytest.raises(ConfigError, match="lifespan="):
        TestClient(application(None)).post("/orders?order=1")


def test_options_of_a_worker_belong_to_the_worker() -> None:
    with pytest.raises(ConfigError, match="pass queue to the worker"):
        lifespan(Worker("queue.db"), queue="shop")


# -- the shop ---------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_the_shop_passes_its_own_tests_in_a_copy(tmp_path: Path) -> None:
    folder = shutil.copytree(SHOP, tmp_path / "shop", ignore=shutil.ignore_patterns("__pycache__"))
    (folder / "pytest.ini").write_text("[pytest]\n")
    ran = run_python(folder, "-W", "ignore", "-m", "pytest", "-q", "test_shop.py")
    assert ran.returncode == 0, ran.stdout + ran.stderr


@pytest.fixture
def shop(one_node: Cluster, tmp_path: Path) -> Iterator[http.client.HTTPConnection]:
    """The shop in a server of its own, on an rqlite node."""
    database = ClusterDatabase(one_node)
    database.drop("shop")
    database.execute("DROP TABLE IF EXISTS orders", ())
    port = free_port()
    environment = os.environ | {"RQFAST_URL": one_node.url, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
    command = [sys.executable, "-m", "uvicorn", "shop:app", "--port", str(port)]
    with (tmp_path / "log").open("w+") as log:
        server = subprocess.Popen(command, cwd=SHOP, env=environment, stderr=log, stdout=log)
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        try:
            wait_until("the shop to start", lambda: server.poll() is not None or is_listening(connection), 60)
            yield connection
            server.send_signal(signal.SIGTERM)
            server.wait(30)
        finally:
            server.kill()
            server.wait()
            connection.close()
            database.drop("shop")
            database.execute("DROP TABLE IF EXISTS orders", ())
            log.seek(0)
            text = log.read()
            print(text)
    assert "Application shutdown complete" in text and "Traceback" not in text


def is_listening(connection: http.client.HTTPConnection) -> bool:
    try:
        connection.connect()
    except OSError:
        return False
    return True


def request(shop: http.client.HTTPConnection, method: str, path: str, *arguments: Any) -> tuple[int, str]:
    shop.request(method, path, *arguments)
    reply = shop.getresponse()
    return reply.status, reply.read().decode()


@pytest.mark.cluster("the shop")
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGTERM")
def test_the_shop_sends_an_order_once(shop: http.client.HTTPConnection, one_node: Cluster) -> None:
    number = str(uuid4())
    headers = {"Idempotency-Key": number, "Content-Type": "application/json"}
    order = json.dumps({"customer": 7, "product": "tea"})
    assert request(shop, "POST", "/orders", order, {"Content-Type": "application/json"})[0] == 422  # it has no key
    for _ in range(2):
        assert request(shop, "POST", "/orders", order, headers) == (202, f'{{"page":"/orders/{number}"}}')
    wait_until("the order to be sent", lambda: "is sent" in request(shop, "GET", f"/orders/{number}")[1], 30)
    assert one_node.query("SELECT customer, product, state FROM orders") == [(7, "tea", "sent")]
