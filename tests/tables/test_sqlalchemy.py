"""The results and objects of SQLAlchemy go in, blocking and async."""

import asyncio
import json
from contextlib import asynccontextmanager
from functools import partial
from typing import Optional

import pytest
from sqlalchemy import Column, ForeignKey, Integer, MetaData, String, Table, create_engine, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, MappedAsDataclass, Session, defer, mapped_column, relationship

import rqfast
from tests.support.typed_events import delivered
from tests.tables.stored import refusal, stored

users = Table("users", MetaData(), Column("id", Integer, primary_key=True), Column("name", String))
ROWS = [{"id": 1, "name": "ann"}, {"id": 2, "name": None}, {"id": 3, "name": "bob"}]
EXPECTED = [(str(row["id"]), json.dumps(row, separators=(",", ":"))) for row in ROWS]


class Base(DeclarativeBase):
    pass


class User(Base):
    __tablename__ = "users"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str | None]


class Data(MappedAsDataclass, DeclarativeBase):
    pass


class Person(Data):
    __tablename__ = "users"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str | None]


class Order(Data):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True, init=False)
    lines: Mapped[list["Line"]] = relationship(back_populates="order", default_factory=list)


class Line(Data):
    __tablename__ = "lines"
    id: Mapped[int] = mapped_column(primary_key=True)
    order_id: Mapped[int] = mapped_column(ForeignKey("orders.id"), init=False)
    order: Mapped[Order | None] = relationship(back_populates="lines", default=None)


class Employee(Data):
    __tablename__ = "employees"
    id: Mapped[int] = mapped_column(primary_key=True)
    boss_id: Mapped[int | None] = mapped_column(ForeignKey("employees.id"))
    boss: Mapped[Optional["Employee"]] = relationship(remote_side="Employee.id", init=False)  # noqa: UP045


@pytest.fixture
def session(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/shop.db")
    Data.metadata.create_all(engine)
    with Session(engine) as session:
        session.execute(users.insert(), ROWS)
        session.commit()
        yield session
    engine.dispose()


@asynccontextmanager
async def opened_async(session):
    engine = create_async_engine(session.bind.url.set(drivername="sqlite+aiosqlite"))
    try:
        async with AsyncSession(engine) as shop, rqfast.connect_async(":memory:") as queue:
            yield shop, queue
    finally:
        await engine.dispose()


QUERIES = {
    "text": text("SELECT * FROM users"),
    "table": select(users),
    "columns": select(User.id, User.name.label("name")),
    "objects": select(User),
    "deferred": select(User).options(defer(User.name)),
    "dataclasses": select(Person),
}
READS = [
    lambda result: result,
    lambda result: result.mappings(),
    lambda result: result.yield_per(2),
    lambda result: result.partitions(2),
    lambda result: result.mappings().partitions(2),
]


@pytest.mark.parametrize("name", QUERIES)
def test_results(session, name):
    for read in (*READS, lambda result: result.all()):
        assert stored(read(session.execute(QUERIES[name])), group="id") == EXPECTED


@pytest.mark.parametrize("kind", [User, Person])
def test_scalars(session, kind):
    scalars = partial(session.scalars, select(kind).execution_options(yield_per=2))
    assert stored(scalars(), group=lambda user: user.id) == EXPECTED
    for source in (scalars().all(), scalars().partitions(), session.query(kind)):
        assert stored(source, group="id") == EXPECTED
    assert "the row has 'id', 'name'" in refusal(scalars().all(), group="customer")


@pytest.mark.parametrize("name", [name for name in QUERIES if name != "deferred"])
def test_async_results(session, name):
    async def main():
        async with opened_async(session) as (shop, queue):
            for read in READS:
                for execute in (shop.execute, shop.stream):
                    await queue.publish_many(read(await execute(QUERIES[name])), group="id")
            await queue.publish_many(await shop.stream_scalars(select(User)), group="id")
            return [(group, one.raw) for group in "123" for one in await queue.peek(group, 100)]

    assert asyncio.run(main()) == sorted(EXPECTED * 11)


def test_publish_takes_one_row(session):
    row = session.execute(select(users)).first()
    with rqfast.connect(":memory:") as queue:
        for event in (row, row._asdict(), row._mapping, dict(row._mapping), session.get(User, 1)):
            queue.publish("g", event)
        assert [one.event for one in queue.peek("g")] == [ROWS[0]] * 5


def test_a_join_does_not_lose_a_column(session):
    for read in READS:
        with session.execute(text("SELECT 1 AS g, 2 AS id, 3 AS id")) as result:
            assert "'id' occurs twice" in refusal(read(result), group="g")


def test_a_function_gets_a_list_of_records_as_one_event():
    assert stored([[{"a": 1}, {"a": 2}]], group=len) == [("2", '[{"a":1},{"a":2}]')]


def test_the_option_encode_gets_the_object(session):
    with rqfast.connect(":memory:", encode=lambda user: json.dumps(user.name)) as queue:
        queue.publish_many(session.scalars(select(User)), group="id")
        assert queue.peek("1")[0].event == "ann"


@pytest.mark.parametrize("kind", [User, Person])
def test_an_object_after_its_commit(session, kind):
    session.add(user := kind(id=4, name="eve"))
    session.commit()
    assert stored([("g", user)]) == [("g", '{"id":4,"name":"eve"}')]
    session.commit()
    session.close()
    assert f"row 0: reading the field 'id' of {kind.__name__} raised Detached" in refusal([user], group="id")


@pytest.mark.parametrize("kind", [User, Person])
def test_an_async_session_must_load_the_object_first(session, kind):
    async def main():
        async with opened_async(session) as (shop, queue):
            shop.add(user := kind(id=4, name="eve"))
            await shop.commit()
            shop.add(kind(id=5, name="not committed"))
            await shop.flush()
            with pytest.raises(TypeError, match=r"the field 'id' .* expire_on_commit=False$"):
                await queue.publish("g", user)
            await shop.refresh(user)
            await queue.publish("g", user)
            await shop.commit()
            return [one.event for one in await queue.peek("g")]

    assert asyncio.run(main()) == [{"id": 4, "name": "eve"}]
    assert session.get(kind, 5)


def test_a_dataclass_has_its_relationships_without_the_way_back(session):
    session.add(order := Order([line := Line(7)]))
    session.commit()
    assert [raw for _, raw in stored([order, line], group="id")] == [
        '{"id":1,"lines":[{"id":7,"order_id":1}]}',
        '{"id":7,"order_id":1,"order":{"id":1}}',
    ]
    (arrived,) = delivered(order, Order)
    assert (arrived.id, arrived.lines[0].id) == (1, 7) and arrived.lines[0].order is arrived


def test_another_cycle_is_refused(session):
    session.execute(text("INSERT INTO employees VALUES (1, 2), (2, 1)"))
    assert "the field 'boss' of Employee leads to an object that" in refusal([session.get(Employee, 1)], group="id")
