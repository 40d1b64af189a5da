"""The reference lists exactly the public names, which `unit/test_public.py` defines."""

from __future__ import annotations

import ast
import doctest
import importlib
import inspect
import re
from collections.abc import Iterator
from typing import Any

import pytest

import rqfast
from tests.docs.pages import pages, read

ENTRY = re.compile(r"^::: ([\w.]+)$", re.MULTILINE)
NAMED = [name for page in pages() for name in ENTRY.findall(read(page))]
# In addition to `rqfast` itself.
PUBLIC_MODULES = (
    "rqfast.adapters.django",
    "rqfast.adapters.starlette",
    "rqfast.adapters.taskiq",
    "rqfast.devserver",
    "rqfast.observe",
    "rqfast.observe.otel",
    "rqfast.observe.prometheus",
    "rqfast.testing",
    "rqfast.testing.plugin",
    "rqfast.web",
    "rqfast.worker.lifespan",
)


def test_the_reference_has_all_names_and_no_other() -> None:
    of_rqfast = [name.removeprefix("rqfast.") for name in NAMED if name.count(".") == 1]
    assert sorted(of_rqfast) == sorted(rqfast.__all__)
    others = {name.rpartition(".")[0] for name in NAMED if name.count(".") > 1}
    assert others <= set(PUBLIC_MODULES)


def test_help_of_the_package_names_all() -> None:
    assert [name for name in rqfast.__all__ if not re.search(rf"\b{name}\b", rqfast.__doc__ or "")] == []


def load(name: str) -> Any:
    """Return what a page names. Skip the test if it needs Django, and that is not installed."""
    if name.startswith("rqfast.adapters.django."):
        pytest.importorskip("django.tasks")
    module, _, attribute = name.rpartition(".")
    return getattr(importlib.import_module(module), attribute)


def members(found: Any) -> Iterator[str]:
    """Yield the public methods and properties that a class defines itself."""
    if not inspect.isclass(found):
        return
    for name, value in vars(found).items():
        if not name.startswith("_") and (inspect.isroutine(value) or isinstance(value, property)):
            yield name


@pytest.mark.parametrize("name", ["", *NAMED])
def test_examples_in_docstrings_are_python(name: str) -> None:
    found = load(name) if name else rqfast
    docstrings = [inspect.getdoc(found) or "", *(inspect.getdoc(getattr(found, one)) or "" for one in members(found))]
    for docstring in docstrings:
        for example in doctest.DocTestParser().get_examples(docstring):
            compile(example.source, name, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)


@pytest.mark.parametrize("name", NAMED)
def test_examples_in_docstrings_have_a_heading(name: str) -> None:
    """Without a heading, the page shows `>>>` as a quotation."""
    found = load(name)
    for one in (found, *(getattr(found, member) for member in members(found))):
        assert not re.search("^>>>", inspect.getdoc(one) or "", re.MULTILINE), f"{one} needs the heading Example:"


@pytest.mark.parametrize("name", NAMED)
def test_attributes_in_docstrings_have_a_type(name: str) -> None:
    """The page reads it from the class and its `__init__`. Otherwise it shows the previous attribute's type."""
    found = load(name)
    section = re.search(r"^Attributes:\n((?: .*\n?|\n)*)", inspect.getdoc(found) or "", re.MULTILINE)
    if section is None or not inspect.isclass(found):
        return
    typed = {one for base in found.__mro__ for one in (*vars(base), *inspect.get_annotations(base))}
    if inspect.isfunction(found.__init__):
        typed.update(found.__init__.__code__.co_names)
    names = [one for line in re.findall(r"^    (\w[\w, ]*):", section[1], re.MULTILINE) for one in line.split(", ")]
    assert names and set(names) <= typed
