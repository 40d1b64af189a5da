"""A small shop with FastAPI. Copy it and change it.

    pip install '.[cli,starlette]' fastapi uvicorn  # in your clone of rqfast
    export RQFAST_URL=shop.db                  or http://node1:4001,node2:4001,node3:4001
    uvicorn shop:app                           the web pages, with a worker in the same process
    rqfast work shop:worker --processes 4      more workers, on any machine

It takes orders, handles them in two steps, and shows customers where their order is.
"""

from __future__ import annotations

from typing import Annotated, Any
from uuid import UUID

from fastapi import Depends, FastAPI, Header, HTTPException
from fastapi.responses import HTMLResponse
from pydantic import BaseModel

from rqfast import Ack, AsyncTransport, Database, Message, Worker
from rqfast.adapters.starlette import get_queue, lifespan

# The queue remembers for a day which orders it has accepted.
worker = Worker(queue="shop", name="shop", dedup_window=86_400)
app = FastAPI(title="Shop", lifespan=lifespan(worker))
Queue = Annotated[AsyncTransport[Any], Depends(get_queue)]

PAGE = """<!doctype html>
<meta http-equiv="refresh" content="5">
<title>Your order</title>
<h1>Your order is {state}.</h1>
<p>Next: {next}</p>
"""


class Order(BaseModel):
    customer: int
    product: str


@worker.on_startup
async def create_tables(database: Database) -> None:
    await database.execute(
        "CREATE TABLE IF NOT EXISTS orders(id TEXT PRIMARY KEY, customer INT NOT NULL, product TEXT, state TEXT)"
    )


@app.post("/orders", status_code=202)
async def place_order(order: Order, idempotency_key: Annotated[UUID, Header()], queue: Queue) -> dict[str, str]:
    """Store an order and start its work, in one commit.

    The client chooses the key. If it gets no answer, it repeats the request, and the order is still placed only once.
    """
    number = str(idempotency_key)
    insert = ["INSERT INTO orders VALUES(?, ?, ?, 'new')", number, order.customer, order.product]
    event = {"id": number, "customer": order.customer}
    await queue.publish(f"charge/{order.customer}", event, key=number, dedup_id=number, with_statements=[insert])
    return {"page": f"/orders/{number}"}


@app.get("/orders/{number}", response_class=HTMLResponse)
async def show_order(number: UUID, queue: Queue) -> str:
    """Tell a customer where the order is."""
    rows = await Database(queue).query("SELECT state FROM orders WHERE id=?", str(number))
    if not rows:
        raise HTTPException(404, "There is no such order.")
    steps = [f"{message.group_id.partition('/')[0]} ({message.state})" for message in await queue.find(str(number))]
    return PAGE.format(state=rows[0][0], next=", ".join(steps) or "nothing")


@worker.subscriber(prefix="charge/", max_attempts=5, dead_letter=True, backoff=10)
async def charge(order: dict[str, Any]) -> Ack:
    # Call your payment service here. Pass it the id of the order, so that a second attempt does not charge twice.
    return finish(order, "paid", "send")


@worker.subscriber(prefix="send/", max_attempts=5, dead_letter=True, backoff=10)
async def send(order: dict[str, Any]) -> Ack:
    return finish(order, "sent")


def finish(order: dict[str, Any], state: str, next_step: str | None = None) -> Ack:
    """Save the state of an order and start its next step, in one commit."""
    publish = [Message(f"{next_step}/{order['customer']}", order, key=order["id"])] if next_step else []
    return Ack(publish=publish, with_statements=[["UPDATE orders SET state=? WHERE id=?", state, order["id"]]])
