"""A package imports only from the layers below it, and no command imports from another command."""

import ast
from pathlib import Path

import pytest

import rqfast
from rqfast.cli.commands import NAMES as COMMANDS

SOURCE = Path(rqfast.__file__).parent
# From top to bottom. Packages in the same layer do not import each other.
LAYERS = [
    {"__init__", "__main__"},
    {"adapters"},
    {"cli"},
    {"soak", "testing", "web", "devserver"},
    {"observe"},
    {"worker"},
    {"transport"},
    {"inbox", "verify", "hub", "tables"},
    {"dispatch", "maintenance"},
    {"backends"},
    {"migrations"},
    {"arguments", "hooks"},
    {"sql", "messages", "call_future"},
    {"_core"},
    {"errors"},
    {"encoding", "texts"},
    {"interrupts"},
]
DEPTH = {name: depth for depth, layer in enumerate(LAYERS) for name in layer}


def package_of(module: Path) -> str:
    return module.parts[0].removesuffix(".py")


def imported_names(module: Path, text: str) -> list[list[str]]:
    """Return the parts of each name that a module imports from rqfast, without the first one."""
    package = ["rqfast", *module.parent.parts]
    names = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Import):
            names += [alias.name.split(".") for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else []
            base += node.module.split(".") if node.module else []
            names += [[*base, alias.name] for alias in node.names if alias.name != "__version__"]
    return [rest for top, *rest in names if top == "rqfast"]


def imports(module: Path, text: str) -> set[str]:
    """Return the packages of rqfast from which a module imports. Any other name comes from `__init__`."""
    return {name[0] if name and name[0] in DEPTH else "__init__" for name in imported_names(module, text)}


def wrong_imports(module: Path, text: str) -> set[str]:
    own = package_of(module)
    assert own in DEPTH, f"add {own} to LAYERS, and to the table in docs/internals/design.md"
    return {name for name in imports(module, text) - {own} if DEPTH[name] <= DEPTH[own]}


@pytest.mark.slow
def test_each_package_imports_only_from_the_layers_below() -> None:
    wrong = []
    for path in SOURCE.rglob("*.py"):
        module = path.relative_to(SOURCE)
        wrong += [f"{module} imports {name}" for name in wrong_imports(module, path.read_text(encoding="utf-8"))]
    assert wrong == []


@pytest.mark.parametrize(
    ("module", "text", "wrong"),
    [
        ("errors.py", "from rqfast.cli import app", "cli"),
        ("errors.py", "from rqfast import cli", "cli"),
        ("errors.py", "import os, rqfast.cli.app as app", "cli"),
        ("errors.py", "import rqfast", "__init__"),
        ("errors.py", "def f():\n    from . import Worker", "__init__"),
        ("hub/__init__.py", "from ..verify.run import verify", "verify"),
    ],
)
def test_a_wrong_import_is_found(module: str, text: str, wrong: str) -> None:
    assert wrong_imports(Path(module), text) == {wrong}


def test_a_package_without_a_layer_is_found() -> None:
    with pytest.raises(AssertionError, match="add unlisted to LAYERS"):
        wrong_imports(Path("unlisted/module.py"), "")


def other_commands(module: Path, text: str) -> set[str]:
    """Return the commands from which a module in `cli/` imports, except its own."""
    own = module.parts[1].removesuffix(".py")
    used = {name[1] for name in imported_names(module, text) if len(name) > 1 and name[0] == "cli"}
    return used.intersection(COMMANDS) - {own}


def test_only_its_own_modules_import_from_a_command() -> None:
    wrong = []
    for path in (SOURCE / "cli").rglob("*.py"):
        module = path.relative_to(SOURCE)
        wrong += [f"{module} imports {name}" for name in other_commands(module, path.read_text(encoding="utf-8"))]
    assert wrong == [], "move what several commands share to cli/common/"


def test_no_helper_lies_next_to_the_commands() -> None:
    modules = {path.relative_to(SOURCE / "cli") for path in (SOURCE / "cli").rglob("*.py")}
    assert set(map(package_of, modules)) == {*COMMANDS, "__init__", "__main__", "app", "commands", "common"}


@pytest.mark.parametrize(
    ("module", "text", "wrong"),
    [
        ("cli/find.py", "from .peek import COLUMNS", {"peek"}),
        ("cli/find.py", "from . import peek", {"peek"}),
        ("cli/top/data.py", "import rqfast.cli.work.supervisor", {"work"}),
        ("cli/common/text.py", "from ..publish.reading import source", {"publish"}),
        ("cli/top/screen.py", "from .data import Snapshot", set()),
        ("cli/demo.py", "from ..soak.plan import Plan", set()),
    ],
)
def test_an_import_from_another_command_is_found(module: str, text: str, wrong: set[str]) -> None:
    assert other_commands(Path(module), text) == wrong
