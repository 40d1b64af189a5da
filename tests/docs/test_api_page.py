"""The signatures, fields and errors in docs/reference/api.md are those of the code."""

import builtins
import dataclasses
import inspect
import re
from annotationlib import Format
from functools import partial
from operator import attrgetter
from types import SimpleNamespace
from typing import Any

import pytest

import rqfast
import rqfast.testing
from tests.docs.pages import blocks, read

PAGE = "docs/reference/api.md"
EMPTY = inspect.Parameter.empty
signature = partial(inspect.signature, annotation_format=Format.STRING)
annotations = partial(inspect.get_annotations, format=Format.STRING)


def define(source: str, name: str) -> Any:
    """Run the definition of a function or a class, and return it. Its annotations stay text."""
    names = {"StoredMessage": rqfast.StoredMessage}
    exec(f"from __future__ import annotations\n{source}", names)
    return names[name]


def lease_of_the_stub() -> type:
    """Return `Lease` as the stub describes it, because a compiled class has no types. stubtest checks the stub."""
    (body,) = re.findall(r"^class Lease\b.*\n((?: .*\n|\n)+)", read("src/rqfast/_core.pyi"), re.MULTILINE)
    return define(f"class Lease:\n{body}", "Lease")


LEASE = lease_of_the_stub()
# What the names on the page stand for.
CODE = SimpleNamespace(
    rqfast=rqfast,
    queue=rqfast.Transport,
    lease=LEASE,
    worker=rqfast.Worker,
    ctx=rqfast.Context,
    db=rqfast.Database,
    test=rqfast.testing.TestWorker,
)
# An entry is a class or a call, such as `queue.stats() -> Stats`. Its further lines begin with a space or a bracket.
ENTRIES = [entry.strip() for block in blocks(PAGE, "py") for entry in re.split(r"\n(?=\w)", block.text)]
CLASSES = {re.findall(r"\w+", entry)[1]: entry for entry in ENTRIES if entry.startswith("class ")}
CALLS = {entry.removeprefix("await ").partition("(")[0]: entry for entry in ENTRIES if not entry.startswith("class ")}
SECTIONS = re.split(r"^#+ ", read(PAGE), flags=re.MULTILINE)


def methods(kind: type) -> set[str]:
    return {name for name, value in vars(kind).items() if inspect.isfunction(value) and not name.startswith("_")}


def parameters(function: Any) -> list[inspect.Parameter]:
    return [one for one in signature(function).parameters.values() if one.name != "self"]


def shape(function: Any) -> list[tuple[str, Any, str]]:
    return [(one.name, one.kind, repr(one.default)) for one in parameters(function)]


def plain(annotation: str) -> str:
    """Return an annotation without modules and without the type of the events, which the page leaves out."""
    return re.sub(r"\w+\.|\[Any\]", "", re.sub(r"\b_?T(_co)?\b", "Any", annotation))


def same_type(shown: Any, real: Any) -> bool:
    """The page may leave out a type, and may be more exact than `Any`."""
    return shown is EMPTY or real == "Any" or plain(shown) == plain(real)


def fields(kind: type) -> dict[str, str]:
    """Return the types of the public fields and properties that a class adds to its bases."""
    getters = {name: value.fget for name, value in vars(kind).items() if isinstance(value, property)}
    found = annotations(kind) | {name: annotations(get)["return"] for name, get in getters.items()}
    return {name: annotation for name, annotation in found.items() if not name.startswith("_")}


@pytest.mark.parametrize("name", CALLS)
def test_a_call_has_the_signature_of_the_code(name: str) -> None:
    real = LEASE if name == "rqfast.Lease" else attrgetter(name)(CODE)
    shown = define(f"def call({CALLS[name].partition('(')[2]}: ...", "call")
    assert shape(shown) == shape(real)
    pairs = zip(parameters(shown), parameters(real), strict=True)
    assert [one.name for one, other in pairs if not same_type(one.annotation, other.annotation)] == []
    assert same_type(signature(shown).return_annotation, signature(real).return_annotation)
    assert CALLS[name].startswith("await ") == inspect.iscoroutinefunction(real)


@pytest.mark.parametrize("name", CLASSES)
def test_a_value_has_the_fields_of_the_code(name: str) -> None:
    real = {"Lease": LEASE, "Handled": rqfast.testing.Handled}.get(name) or getattr(rqfast, name)
    shown = define(CLASSES[name], name)
    types = fields(real)
    assert sorted(fields(shown)) == sorted(types)
    assert [field for field, annotation in fields(shown).items() if not same_type(annotation, types[field])] == []
    assert issubclass(shown, rqfast.StoredMessage) == (rqfast.StoredMessage in real.__mro__[1:])
    for field in dataclasses.fields(real) if dataclasses.is_dataclass(real) else ():
        if field.name in types:
            assert repr(vars(shown).get(field.name, dataclasses.MISSING)) == repr(field.default), field.name


def test_each_value_of_a_queue_is_there() -> None:
    values = {name for name in rqfast.__all__ if getattr(rqfast, name).__module__ == "rqfast.messages"}
    assert len(values) >= 11 and values - set(CLASSES) == {"Message"}
    assert "Lease" in CLASSES and "rqfast.Message" in CALLS


@pytest.mark.parametrize("owner", ["queue", "lease", "ctx", "db", "test"])
def test_no_method_is_missing(owner: str) -> None:
    assert {f"{owner}.{name}" for name in methods(getattr(CODE, owner))} - set(CALLS) == set()


def test_the_standard_calls_come_first() -> None:
    assert list(CALLS)[:4] == ["queue.publish", "queue.claim", "queue.ack", "queue.nack"]


def test_the_async_queue_has_the_same_parameters() -> None:
    blocking, waiting = (
        {name: shape(getattr(kind, name)) for name in methods(kind)}
        for kind in (rqfast.Transport, rqfast.AsyncTransport)
    )
    assert waiting == blocking


def test_each_error_has_its_bases() -> None:
    (section,) = [one for one in SECTIONS if one.startswith("Errors\n")]
    rows = re.findall(r"^\| `(\w+)` \| (.*?) \|", section, re.MULTILINE)
    real = {name: [base.__name__ for base in getattr(rqfast, name).__bases__] for name in rqfast.errors.__all__}
    assert {name: re.findall(r"\w+", bases) for name, bases in rows} == real


@pytest.mark.parametrize("name", [name for name in CALLS if name.startswith("queue.")])
def test_a_call_of_the_queue_names_its_errors(name: str) -> None:
    (section,) = [one for one in SECTIONS if f"\n{name}(" in one]
    assert re.search(r"`[A-Z]\w+`|\(#common-errors\)", section.partition("\nRaises")[2])


def test_each_error_that_is_named_exists() -> None:
    texts = [one if one.startswith("Common errors\n") else one.partition("\nRaises")[2] for one in SECTIONS]
    named = {name for text in texts for name in re.findall(r"`([A-Z]\w+)`", text)}
    found = {name: getattr(rqfast, name, None) or getattr(builtins, name, object) for name in named}
    assert len(found) >= 10 and [name for name, kind in found.items() if not issubclass(kind, Exception)] == []
