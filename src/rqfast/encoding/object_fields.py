"""Reads the fields of dataclasses, and of the objects of SQLAlchemy and Django."""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections.abc import Callable, Collection, Iterator, Mapping
from types import MemberDescriptorType
from typing import Any

from ..interrupts import raise_interrupt

LOAD_FIRST = "load it first, as with session.refresh(), selectinload() or expire_on_commit=False"


class UnreadableField(TypeError):
    """An error that an object raised for one of its fields."""


class Attributes(Mapping[str, Any]):
    """The fields of an object. Each is read only on demand, because that may need a query."""

    def __init__(self, owner: Any, names: Collection[str]) -> None:
        self._owner, self._names = owner, names

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)

    def __getitem__(self, name: str) -> Any:
        if name not in self._names:
            raise KeyError(name)
        return read_field(self._owner, name)


def read_field(owner: Any, name: str) -> Any:
    """Return an attribute, or raise `UnreadableField`."""
    if _needs_await(owner, name):
        raise UnreadableField(f"the field {name!r} of {type(owner).__name__} has expired; {LOAD_FIRST}")
    try:
        return getattr(owner, name)
    except Exception as error:
        raise_interrupt(error)
        kind = type(owner)
        if is_mapped(kind):
            advice = LOAD_FIRST
        elif is_django_model(kind):
            advice = "load it first, or choose the fields with values()"
        else:
            advice = "give it a value"
        raise UnreadableField(
            f"reading the field {name!r} of {kind.__name__} raised {type(error).__name__}; {advice}"
        ) from error


def object_reader(kind: Any) -> Callable[[Any], Mapping[str, Any]] | None:
    """Return a function that gets the fields of a dataclass or of an ORM's object. Return None for other classes."""
    if dataclasses.is_dataclass(kind):
        return _MappedDataclass if is_mapped(kind) else _dataclass_reader(kind)
    if issubclass(kind, Mapping):
        return None
    if is_mapped(kind):
        names = dict.fromkeys(_columns(kind))
    elif is_django_model(kind):
        names = dict.fromkeys(field.attname for field in kind._meta.concrete_fields)
    else:
        return None
    return lambda value: Attributes(value, names)


# -- dataclasses --------------------------------------------------------------------------------------------------


def public_fields(kind: Any) -> tuple[str, ...]:
    """Return the names of the fields of a dataclass that are stored. A field such as `_id` is data too."""
    fields = dataclasses.fields(kind)
    return tuple(field.name for field in fields if not field.name.startswith("_") or (field.init and field.repr))


def has_only_slots(kind: type) -> bool:
    """Return True for a dataclass whose `__dict__` is missing, or only inherited."""
    return "__slots__" in vars(kind) or not kind.__dictoffset__


def _own_attributes(value: Any) -> list[str]:
    """Return the names of the public attributes that an instance has itself, whether they are fields or not."""
    return [] if has_only_slots(type(value)) else [name for name in vars(value) if name[:1] != "_"]


def _dataclass_reader(kind: Any) -> Callable[[Any], Mapping[str, Any]]:
    fields = public_fields(kind)
    # A field with init=False may never get a value. Then there is nothing to lose.
    optional = {
        name for name in fields if isinstance(inspect.getattr_static(kind, name, None), MemberDescriptorType | None)
    }

    def read(value: Any) -> Mapping[str, Any]:
        own = dict.fromkeys(_own_attributes(value))
        present = dict.fromkeys(name for name in fields if name not in optional or hasattr(value, name))
        # A complete `__dict__` keeps its order, because the digests of `resume=` depend on it.
        return Attributes(value, own if present.keys() <= own.keys() else present | own)

    return read


# -- ORMs ---------------------------------------------------------------------------------------------------------


def is_django_model(kind: type) -> bool:
    return issubclass(kind, getattr(sys.modules.get("django.db.models"), "Model", ()))


def is_mapped(kind: object) -> bool:
    """Return True for a class that SQLAlchemy maps to a table."""
    return hasattr(kind, "_sa_class_manager")


def _needs_await(owner: Any, name: str) -> bool:
    """Return True if only an async session can load a field. An attempt would leave a coroutine behind."""
    state = getattr(owner, "__dict__", {}).get("_sa_instance_state")
    if state is None or name not in state.expired_attributes or name in state.dict or state.async_session is None:
        return False
    return sys.modules["greenlet"].getcurrent().parent is None  # Within `run_sync`, it can.


def _mapper(kind: type) -> Any:
    return sys.modules["sqlalchemy"].inspect(kind)


def _columns(kind: type) -> list[str]:
    return [str.__str__(one.key) for one in _mapper(kind).column_attrs if not one.key.startswith("_sa_")]


def load_columns(value: Any) -> None:
    """Bring the columns of a mapped object into its `__dict__`, which a commit empties."""
    for name in _columns(type(value)):
        read_field(value, name)


class _MappedDataclass(Attributes):
    """The fields of a dataclass of SQLAlchemy. Their order does not depend on how they were loaded.

    Args:
        parents: the objects whose relationships lead to this one.
        way_back: the relationship to the last parent. It is left out, because JSON has no cycles.
    """

    def __init__(self, owner: Any, parents: tuple[Any, ...] = (), way_back: str | None = None) -> None:
        kind = type(owner)
        self._parents = parents
        self._links = _mapper(kind).relationships
        columns = [name for name in _columns(kind) if name[:1] != "_"]
        extras = [name for name in _own_attributes(owner) if name not in self._links]
        queries = [link.key for link in self._links if link.lazy in ("dynamic", "write_only")]
        names = (name for name in (*public_fields(kind), *columns, *extras) if name not in (way_back, *queries))
        super().__init__(owner, dict.fromkeys(names))

    def __getitem__(self, name: str) -> Any:
        value = super().__getitem__(name)
        if name not in self._links:
            return value
        if isinstance(value, list):
            return [self._related(one, name) for one in value]
        if isinstance(value, dict):
            return {key: self._related(one, name) for key, one in value.items()}
        return self._related(value, name)

    def _related(self, value: Any, name: str) -> Any:
        parents = (*self._parents, self._owner)
        if any(value is parent for parent in parents):
            raise UnreadableField(
                f"the field {name!r} of {type(self._owner).__name__} leads to an object that contains it; select "
                "columns instead of objects"
            )
        if not dataclasses.is_dataclass(value):
            return value
        return _MappedDataclass(value, parents, self._links[name].back_populates)
