"""rqfast resolves only the annotations that it needs. Other names may be imported under `TYPE_CHECKING`."""

import json
import sys
from datetime import timedelta
from types import ModuleType

import pytest

import rqfast

TOP = """
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, ClassVar, Final, List, NamedTuple, Optional, TypedDict
if TYPE_CHECKING:
    import rqfast as library
    from datetime import date
    from logging import Logger
    from rqfast import Ack, Context
seen = []
"""


@pytest.fixture(params=["future", "lazy"])
def load(request, monkeypatch):
    """A function that runs code as a module. Python delays annotations also without the future import."""

    def run(code, **names):
        module = ModuleType("shop")
        vars(module).update(names)
        monkeypatch.setitem(sys.modules, "shop", module)
        exec(("from __future__ import annotations" if request.param == "future" else "") + TOP + code, vars(module))
        return module

    return run


def handle(tmp_path, handler, **options):
    worker = rqfast.Worker(tmp_path / "q.db")
    worker.subscriber(max_attempts=2, dead_letter=True, **options)(handler)
    with rqfast.connect(tmp_path / "q.db") as queue:
        queue.publish("g", {"total": 3})
    assert worker.run(burst=True).acked == 1


@pytest.mark.parametrize(
    ("rest", "gets"),
    [
        ("ctx: Context", rqfast.Context),
        ("ctx: library.Context", rqfast.Context),
        ("ctx: Context | None = None", rqfast.Context),
        ("ctx: Optional[Context] = None", rqfast.Context),
        ("ctx: Logger | None = None", type(None)),
        ("ctx: Context, *more: Logger, log: Logger = None", rqfast.Context),
    ],
)
def test_other_parameters_and_the_result_need_no_names(load, tmp_path, rest, gets):
    shop = load(f"""
@dataclass
class Order:
    log: ClassVar[Logger]
    total: Final[int]
def ship(order: Order, {rest}) -> Ack | None: seen.append((order, type(ctx)))
""")
    handle(tmp_path, shop.ship)
    assert shop.seen == [(shop.Order(3), gets)]


@pytest.mark.parametrize(("hint", "batch"), [("date", None), ("list[date]", 5), ("List[date]", 5)])
def test_a_payload_with_its_own_decoder_needs_none(load, tmp_path, hint, batch):
    shop = load(f"def ship(order: {hint}): seen.append(order)")
    handle(tmp_path, shop.ship, decode=json.loads, batch=batch)
    assert shop.seen == [[{"total": 3}] if batch else {"total": 3}]


def test_a_periodic_job_needs_none(load):
    worker = rqfast.Worker("q.db")
    worker.every(timedelta(1))(load("def report() -> Ack: ...").report)
    assert [one.name for one in worker.subscriptions] == ["report"]


@pytest.mark.parametrize(
    ("needs", "declaration"),
    [
        ("json", "def ship(order: date): ..."),
        ("json", "def ship(order: dict[str, date] | None): ..."),
        ("json", "import os\ndef ship(order: os.date): ..."),
        ("json", "@dataclass\nclass Order:\n    day: date"),
        ("json", "class Order(TypedDict):\n    day: date"),
        ("json", "class Order(NamedTuple):\n    day: date"),
        ("json", "@dataclass\nclass Line:\n    day: date\n@dataclass\nclass Order:\n    lines: list[Line]"),
        ("msgspec", "import msgspec\nclass Order(msgspec.Struct):\n    day: date"),
    ],
)
def test_a_missing_name_in_the_payload_names_the_handler(load, needs, declaration):
    pytest.importorskip(needs)
    shop = load(declaration + ("" if "def ship" in declaration else "\ndef ship(order: Order): ..."))
    with pytest.raises(rqfast.ConfigError, match=r"^ship: .*TYPE_CHECKING.*'date'"):
        rqfast.Subscription(None, shop.ship)


@pytest.mark.parametrize("kind", ["class Order(pydantic.BaseModel)", "@pydantic.dataclasses.dataclass\nclass Order"])
@pytest.mark.parametrize("later", ["", "Total = int"])
def test_a_pydantic_model_must_be_complete_when_the_worker_starts(load, tmp_path, kind, later):
    worker = rqfast.Worker(tmp_path / "q.db")
    code = f"{kind}:\n    total: Total\n@worker.subscriber()\ndef ship(order: Order): seen.append(order.total)\n{later}"
    shop = load(code, worker=worker, pydantic=pytest.importorskip("pydantic"))
    with rqfast.connect(tmp_path / "q.db") as queue:
        queue.publish("g", {"total": 3})
        if later:
            assert worker.run(burst=True).acked == 1 and shop.seen == [3]
        else:
            with pytest.raises(rqfast.ConfigError, match=r"^ship: .*TYPE_CHECKING.*`Total`"):
                worker.run(burst=True)
            assert [one.attempts for one in queue.peek("g")] == [0]
