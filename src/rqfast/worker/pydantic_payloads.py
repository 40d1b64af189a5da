"""Decodes payloads to pydantic types. `publish` stores the names of fields, and other programs use their aliases."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any

from .._core import dump_json, load_json


def is_pydantic(type_: Any) -> bool:
    """Return True for a model or a dataclass of pydantic, or a class that reads JSON like a model."""
    return isinstance(type_, type) and (
        callable(getattr(type_, "model_validate_json", None)) or "__pydantic_validator__" in vars(type_)
    )


def pydantic_decoder(type_: Any) -> Callable[[Any], Any]:
    """Return a function from JSON text to the type. It accepts names and aliases."""
    validate: Callable[..., Any] = getattr(type_, "model_validate_json", None) or _dataclass_validator(type_)
    if "by_name" not in inspect.signature(validate).parameters:  # New in pydantic 2.11.
        return validate
    fields, config = getattr(type_, "__pydantic_fields__", {}), getattr(type_, "model_config", {})
    names = _written_names(fields, config)
    computed = _written_names(getattr(type_, "model_computed_fields", {}), config) if config.get("extra") else {}
    aliases = {name: field.validation_alias for name, field in fields.items()}
    has_unknown_key = any(key not in (name, aliases[name]) for key, name in names.items())
    has_shared_key = any(isinstance(key, str) and names.get(key, name) != name for name, key in aliases.items())
    # pydantic does not pass by_name through an __init__ of the model.
    needs_aliases = getattr(type_, "__pydantic_custom_init__", False) and any(aliases.values())
    if needs_aliases:
        names = {key: aliases[name] if isinstance(aliases[name], str) else name for key, name in names.items()}
    if not (needs_aliases or computed or has_unknown_key or has_shared_key):
        return partial(validate, by_name=True)

    def decode(raw: Any) -> Any:
        # This model would refuse or mix up the keys that it has written.
        value = load_json(raw)
        if not isinstance(value, dict) or not value.keys() >= names.keys():
            return validate(raw)
        own = {names.get(key, key): item for key, item in value.items() if key not in computed}
        return validate(dump_json(own), by_name=True, by_alias=False if has_shared_key else None)

    return decode


def _written_names(fields: dict[str, Any], config: dict[str, Any]) -> dict[str, str]:
    """Map the keys that a model writes to the names of its fields."""
    by_alias = config.get("serialize_by_alias")
    return {
        (getattr(field, "serialization_alias", field.alias) or name) if by_alias else name: name
        for name, field in fields.items()
        if not getattr(field, "exclude", False)
    }


def _dataclass_validator(type_: Any) -> Callable[..., Any]:
    from pydantic import TypeAdapter

    return TypeAdapter(type_).validate_json
