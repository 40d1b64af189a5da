"""Types of events, and what a handler gets for them."""

from dataclasses import make_dataclass
from datetime import date
from uuid import UUID

import pydantic
from pydantic import BaseModel, Field

import rqfast
from rqfast.testing import TestWorker

ID, DAY = UUID(int=7), date(2026, 1, 2)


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
