"""Writes a pydantic model as JSON that the same model can read again."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Any

from ..interrupts import LostInterrupt
from .object_fields import load_columns

log = logging.getLogger("rqfast")

# What pydantic writes in place of a secret.
HIDDEN = "**********"
# pydantic 2.14 writes "<unprintable Decimal object>" if a signal handler raises during `str`, and then continues.
UNPRINTABLE = "<unprintable "

# The secret fields that the log has named.
_named_secrets: set[tuple[str, str, str]] = set()


def model_json(model: Any) -> str | bytes:
    """Return the JSON text of an object with `model_dump_json`, or of a dataclass of pydantic."""
    if "_sa_instance_state" in getattr(model, "__dict__", ()):  # A table of SQLModel.
        load_columns(model)
    text = _dump(model)
    if not hasattr(model, "__pydantic_serializer__"):
        return text
    if isinstance(text, str) and HIDDEN in text:
        _warn_of_secrets(model)
    if _has_json_field(type(model)):  # type: ignore[arg-type]
        # Only a round trip writes a `Json` field as text. But it leaves out computed fields, which readers may need.
        both = _with_computed(json.loads(_dump(model, round_trip=True)), json.loads(text))
        return json.dumps(both, ensure_ascii=False, separators=(",", ":"))
    return text


def has_own_form(kind: Any) -> bool:
    """Return True for a dataclass of pydantic that could not read the plain values of its fields."""
    return "__pydantic_serializer__" in vars(kind) and _schema_has(kind, _is_encoded)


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
    return _schema_has(kind, lambda node: node.get("type") == "json")


def _schema_has(kind: type, is_wanted: Callable[[Mapping[str, Any]], bool]) -> bool:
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


def _warn_of_secrets(model: Any) -> None:
    for owner, name in _secret_fields(model, None, ""):
        kind = type(owner)
        known = kind.__module__, kind.__qualname__, name
        if known not in _named_secrets and _is_hidden(owner, name):
            _named_secrets.add(known)
            log.warning(
                "the secret field %s.%s is stored as asterisks, so handlers do not get its value; to store it, make it "
                "a str or give it a field_serializer",
                kind.__name__,
                name,
            )


def _is_hidden(owner: Any, name: str) -> bool:
    """Return False if the field is excluded, or if a serializer reveals it."""
    if not hasattr(owner, "__pydantic_serializer__") or name == "root":
        return True
    return HIDDEN.encode() in owner.__pydantic_serializer__.to_json(owner, include={name})


def _secret_fields(value: Any, owner: Any, name: str) -> Iterator[tuple[Any, str]]:
    """Yield the innermost object and the field of each secret in a value."""
    if value is None or isinstance(value, str | int | float):
        return
    if hasattr(value, "get_secret_value"):
        yield owner, name
    elif isinstance(value, dict | list | tuple | set | frozenset):
        for one in value.values() if isinstance(value, dict) else value:
            yield from _secret_fields(one, owner, name)
    else:
        kind = type(value)
        for field in getattr(kind, "model_fields", None) or getattr(kind, "__dataclass_fields__", ()):
            yield from _secret_fields(getattr(value, field, None), value, field)
