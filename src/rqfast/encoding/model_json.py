"""Writes a pydantic model as JSON that the same model can read again."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Any

from ..interrupts import LostInterrupt
from .object_fields import load_columns

# pydantic 2.14 writes "<unprintable Decimal object>" if a signal handler raises during `str`, and then continues.
UNPRINTABLE = "<unprintable "


def model_json(model: Any) -> str | bytes:
    """Return the JSON text of an object with `model_dump_json`, or of a dataclass of pydantic."""
    if "_sa_instance_state" in getattr(model, "__dict__", ()):  # A table of SQLModel.
        load_columns(model)
    text = _dump(model)
    if not hasattr(model, "__pydantic_serializer__"):
        return text
    if _has_json_field(type(model)):  # type: ignore[arg-type]
        # Only a round trip writes a `Json` field as text. But it leaves out computed fields, which readers may need.
        both = _with_computed(json.loads(_dump(model, round_trip=True)), json.loads(text))
        return json.dumps(both, ensure_ascii=False, separators=(",", ":"))
    return text


def has_own_form(kind: Any) -> bool:
    """Return True for a dataclass of pydantic that could not read the plain values of its fields."""
    return "__pydantic_serializer__" in vars(kind) and schema_has(kind, _is_encoded)


def _is_encoded(node: Mapping[str, Any]) -> bool:
    """Return True for the schema of `Json`, or of a type such as `Base64Str`."""
    owner = getattr(node.get("function"), "__self__", None)
    return node.get("type") == "json" or type(owner).__name__ in ("EncodedStr", "EncodedBytes")


def _dump(model: Any, **options: Any) -> str | bytes:
    text = _serialize(model, options)
    if not isinstance(text, str) or UNPRINTABLE not in text:
        return text
    # The model's own texts may have these words too, but then they are there each time.
    if str(_serialize(model, options)).count(UNPRINTABLE) < text.count(UNPRINTABLE):
        raise LostInterrupt(
            f"an exception interrupted pydantic while it wrote {type(model).__name__}, probably from a signal "
            "handler; this event was not stored"
        )
    return text


def _serialize(model: Any, options: Mapping[str, Any]) -> str | bytes:
    if hasattr(model, "model_dump_json"):
        text: str | bytes = model.model_dump_json(**options)
        return text
    return str(model.__pydantic_serializer__.to_json(model, **options), "utf-8")


@lru_cache(maxsize=1024)
def _has_json_field(kind: type) -> bool:
    return schema_has(kind, lambda node: node.get("type") == "json")


def schema_has(kind: type, is_wanted: Callable[[Mapping[str, Any]], bool]) -> bool:
    """Return whether a part of a pydantic class's schema is wanted."""
    return any(map(is_wanted, _nodes(getattr(kind, "__pydantic_core_schema__", None))))


def _nodes(schema: Any) -> Iterator[Mapping[str, Any]]:
    if isinstance(schema, dict):
        yield schema
        is_node = isinstance(schema.get("type"), str)
        schema = [one for name, one in schema.items() if not (is_node and name in ("default", "metadata"))]
    if isinstance(schema, list | tuple):
        for one in schema:
            yield from _nodes(one)


def _with_computed(readable: Any, whole: Any) -> Any:
    if type(readable) is dict and type(whole) is dict:
        return whole | {name: _with_computed(one, whole.get(name)) for name, one in readable.items()}
    if type(readable) is list and type(whole) is list and len(readable) == len(whole):
        return list(map(_with_computed, readable, whole))
    return readable
