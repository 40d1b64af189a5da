"""Resolves annotations one by one, so that a name under `TYPE_CHECKING` matters only where it is needed."""

from __future__ import annotations

import inspect
import sys
import typing
from annotationlib import Format
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, NamedTuple

from ...errors import ConfigError


class Unresolved(NamedTuple):
    """An annotation that cannot be evaluated, and why."""

    text: str
    cause: Exception


def signature(function: Callable[..., Any]) -> inspect.Signature:
    """Return the signature of a function, even if its annotations have missing names."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def own_annotations(owner: Any) -> dict[str, Any]:
    """Return the annotations of a function, or of a class without its bases. They may be unresolved."""
    if getattr(owner, "__no_type_check__", False):
        return {}
    return inspect.get_annotations(owner, format=Format.FORWARDREF)


def parameter_hint(function: Any, name: str) -> Any:
    """Return the type of a parameter, `Unresolved`, or None if it has no annotation."""
    annotations = own_annotations(function)
    if name not in annotations:
        return None
    return _resolved(annotations[name], getattr(function, "__globals__", {}), _variables(function), extras=False)


def field_hint(owner: type, name: str) -> Any:
    """Return the type of a field that this class declares.

    Raises:
        ConfigError: it cannot be resolved.
    """
    module = getattr(sys.modules.get(owner.__module__), "__dict__", {})
    # The module's names come first, or a field such as `date: date = None` would hide its own type.
    hint = _resolved(own_annotations(owner)[name], dict(vars(owner)), module | _variables(owner), extras=True)
    if isinstance(hint, Unresolved):
        raise missing_name(f"field {owner.__name__}.{name}", hint.cause)
    return hint


def missing_name(what: str, cause: Exception) -> ConfigError:
    """Return the error for a type that is needed, but cannot be resolved."""
    return ConfigError(
        f"the type of {what} must be defined before the handler, in its module and not under TYPE_CHECKING, because "
        f"the payload is decoded to it: {cause}"
    )


def _variables(owner: Any) -> dict[str, Any]:
    """Return the type variables of `def handle[T]` or `class Page[T]`."""
    return {one.__name__: one for one in getattr(owner, "__type_params__", ())}


def _resolved(annotation: Any, outer: dict[str, Any], inner: dict[str, Any], *, extras: bool) -> Any:
    # Only the annotation of a class can be `Final`.
    members = {"__annotations__": {"it": annotation}}
    holder = type("Holder", (), members) if extras else SimpleNamespace(**members)
    try:
        return typing.get_type_hints(holder, outer, inner, include_extras=extras)["it"]
    except Exception as error:
        text = annotation if isinstance(annotation, str) else getattr(annotation, "__forward_arg__", repr(annotation))
        return Unresolved(text, error)
