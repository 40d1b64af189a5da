"""Finds the class of a union that a JSON object was meant for, although that class has refused it."""

from __future__ import annotations

from typing import Any

from ..._core import dump_json, load_json
from .annotations import class_of, is_struct, is_typed_dict, required_fields
from .errors import WrongValue
from .pydantic_payloads import is_pydantic
from .shapes import Shape


class Record:
    """A class in a union.

    Attributes:
        member: The position of its member. A member that is an alias can have several classes.
        tags: The JSON of the values of each field that tells it apart from the other classes.
        drops: Whether it drops the fields that it does not know.
    """

    def __init__(self, member: int, shape: Shape) -> None:
        kind: Any = class_of(shape.hint)
        self.member, self.shape, self.tags = member, shape, _choices(shape)
        self._aliases: dict[str, str] = {}
        self._positions: list[str] = []
        self.drops = not is_typed_dict(kind)
        if is_pydantic(kind):
            config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
            self.drops = config.get("extra") != "allow" and not getattr(kind, "__pydantic_root_model__", False)
            fields = getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})
            self._aliases = {one.alias: name for name, one in fields.items() if one.alias}
            self.required = {name for name, one in fields.items() if one.is_required()}
        elif is_struct(kind):
            config, names = kind.__struct_config__, kind.__struct_encode_fields__
            self._positions = [config.tag_field] * (config.tag is not None) + list(names) if config.array_like else []
            self.required = set(names[: len(names) - len(kind.__struct_defaults__)])
        else:
            self.required = required_fields(shape.hint)

    def fields(self, value: Any) -> dict[str, Any]:
        """Return those of its fields that a value has."""
        if type(value) is list:
            return dict(zip(self._positions, value, strict=False))
        named = ((self._aliases.get(key, key), one) for key, one in value.items())
        return {name: one for name, one in named if name in self.shape.parts}

    def rank(self, value: Any) -> tuple[int, int]:
        """Return how many tags pick this class, or -1 if all rule it out. Also count its fields in the value."""
        fields = self.fields(value)
        matches = [dump_json(fields[name]) in values for name, values in self.tags.items() if name in fields]
        return (sum(matches) or -1) if matches else 0, len(fields)


def _choices(shape: Shape) -> dict[str, list[Any]]:
    own = [dump_json(id(shape.hint))]  # This stands for a field with rules of pydantic.
    return {name: part.values for name, part in shape.parts.items() if part.kind == "choice" and part.values != own}


def records_in(shapes: list[Shape]) -> list[Record]:
    """Return the classes of a union's members."""
    records = [
        Record(at, shape) for at, member in enumerate(shapes) for shape in _flat(member) if shape.kind == "record"
    ]
    choices = [one.tags for one in records]
    for one, own in zip(records, choices, strict=True):
        others = {name: [other[name] for other in choices if other is not own and name in other] for name in own}
        one.tags = {
            name: values
            for name, values in own.items()
            if (any(other != values for other in others[name]) if others[name] else len(values) == 1)
        }
    return records


def _flat(shape: Shape) -> list[Shape]:
    return [one for part in shape.parts.values() for one in _flat(part)] if shape.kind == "union" else [shape]


def meant_record(records: list[Record], value: Any) -> Record | None:
    """Return the class that a tag picks, or else the one with most of the value's fields.

    Raises:
        PayloadError: the tag rules out all classes.
    """
    best = max(records, key=lambda one: one.rank(value), default=None) if type(value) in (dict, list) else None
    if best is None or best.rank(value)[0] >= 0:
        return best if best is not None and best.fields(value) else None
    fields = best.fields(value)
    name = next(name for name, values in best.tags.items() if name in fields and dump_json(fields[name]) not in values)
    known = dict.fromkeys(repr(load_json(text)) for one in records for text in one.tags.get(name, ()))
    raise WrongValue(f"a value of Literal[{', '.join(known)}]", fields[name]).within(name)


def larger_record(records: list[Record], chosen: Record, value: dict[str, Any]) -> Record | None:
    """Return a class for which the object is complete, and which has fields that the chosen class would drop.

    A class that keeps the tag of the other one is meant as a fallback. Null and empty text are no loss.
    """
    kept = chosen.fields(value).keys()
    for other in records:
        fields = other.fields(value)
        is_larger = fields.keys() > kept and fields.keys() >= other.required and other.rank(value) > chosen.rank(value)
        has_more = any(fields[name] not in (None, "") for name in fields.keys() - kept)
        if is_larger and has_more and not kept & other.tags.keys():
            return other
    return None
