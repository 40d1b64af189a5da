"""Types of events, and what a handler gets for them."""

import json
from dataclasses import make_dataclass
from datetime import date
from uuid import UUID

import pydantic
from pydantic import BaseModel, Field

import rqfast
from rqfast.testing import TestWorker

ID, DAY = UUID(int=7), date(2026, 1, 2)
SECRET, NUMBER = "Xyzzy", 41117777


class Order(BaseModel, strict=True, extra="forbid"):
    order_id: int = Field(0, alias="orderId")
    day: date = DAY


class Crossed(BaseModel):
    id: int = Field(alias="_id")
    external: int = Field(alias="id")


class Computed(BaseModel, extra="forbid", serialize_by_alias=True):
    net: int = Field(serialization_alias="Net")

    @pydantic.computed_field
    def gross(self) -> int:
        return self.net * 2


class Initialized(Order, strict=False):
    def __init__(self, **fields):
        super().__init__(**fields)


def delivered(event, kind):
    worker, found = rqfast.Worker(":memory:"), []

    @worker.subscriber(max_attempts=1, dead_letter=True)
    def handle(message: kind):
        found.append(message)

    with TestWorker(worker, timeout=60) as test:
        test.publish("g", event)
    return found


def row_of(kind):
    return make_dataclass("Row", [("cell", kind)])


class Errors(rqfast.Hooks):
    def __init__(self):
        self.by_group = {}

    def handled(self, event):
        self.by_group[event.group] = event.error


def outcomes(path, kind, events, *hooks):
    """Return what the handler or the hooks got for each event, and the texts of the dead letters."""
    errors, found = Errors(), {}
    worker = rqfast.Worker(path, hooks=[errors, *hooks])

    @worker.subscriber(max_attempts=1, dead_letter=True)
    async def handle(message: kind, ctx: rqfast.Context):
        found[ctx.group] = message

    with rqfast.connect(path) as queue:
        queue.publish_many((str(at), json.dumps(event).encode()) for at, event in enumerate(events))
        worker.run(burst=True)
        letters = queue.dead_letters(limit=len(events))
    results = [found[group] if group in found else errors.by_group[group] for group in map(str, range(len(events)))]
    return results, [f"{one.error}\n{one.traceback}" for one in letters]


def shows_a_value(text):
    return SECRET.lower()[:4] in text.lower() or str(NUMBER) in text
