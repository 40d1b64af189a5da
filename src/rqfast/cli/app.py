"""The command line as a whole: its commands, the options before a command, and how errors are printed."""

from __future__ import annotations

import errno
import importlib
import os
import re
import sys
import traceback
from collections.abc import Iterable
from typing import Annotated, Any

import typer

from .. import __version__
from .commands import NAMES, CommandGroup
from .common.console import print_error, printable, without_passwords
from .common.direction import for_people
from .common.encoding import use_utf8
from .common.exit_codes import INTERRUPTED, OK, PIPE_CLOSED, USAGE, InvalidUsage, code_of, epilog
from .common.repeats import Command
from .common.sections import SECTIONS, SectionedCommand
from .common.text import describe_error

# Click's class for a usage error. The module that has it depends on the version of typer.
UsageError: type[Any] = typer.BadParameter.__mro__[1]

# Replaces the error texts of click and pydantic with plain ones.
PLAIN_TEXTS = (
    (
        re.compile(r"Input should be a valid integer.*|(?<=: )'.*' is not a valid int(eger)?( range)?"),
        "must be a whole number",
    ),
    (re.compile(r"Input should be a valid number.*|(?<=: )'.*' is not a valid float( range)?"), "must be a number"),
    (re.compile(r"Input should be greater than or equal to (\S+)"), r"must be at least \1"),
    (re.compile(r"Input should be less than or equal to (\S+)"), r"must be at most \1"),
    (re.compile(r"\S+ is not in the range x>=(\S+)"), r"must be at least \1"),
    (re.compile(r"Value error, "), ""),
)


def _version(value: bool) -> None:
    if value:
        typer.echo(f"rqfast {__version__}")
        raise typer.Exit


def _options(
    context: typer.Context,
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Show the version and exit.")
    ] = False,
    debug: Annotated[bool, typer.Option("--debug", expose_value=False, help="Show the traceback of an error.")] = False,
) -> None:
    """A message queue on rqlite or SQLite that keeps the order of messages within each group.

    Pass the database with --url or set RQFAST_URL. For the options of a command, use rqfast COMMAND --help.

    Set RQFAST_DISCOVER=0 to use only the addresses in the URL, as behind a proxy.

    Set RQFAST_TRIM_LOG=0 if rqfast must not ask the nodes to cut large Raft logs.
    """
    if context.invoked_subcommand is None:
        typer.echo(context.get_help())
        raise typer.Exit(USAGE)


def make_app(names: Iterable[str] = NAMES) -> typer.Typer:
    """Build the command line with these commands. Each one is the object of that name in the module of that name."""
    app = typer.Typer(
        name="rqfast",
        cls=CommandGroup,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
        invoke_without_command=True,
        context_settings={"help_option_names": ["--help", "-h"]},
        epilog=epilog(),
    )
    app.callback()(_options)
    for name in names:
        command = getattr(importlib.import_module(f".{name}", __package__), name)
        if isinstance(command, typer.Typer):
            for subcommand in command.registered_commands:
                subcommand.cls = Command
            app.add_typer(command)
        else:
            app.command(cls=SectionedCommand if name in SECTIONS else Command, epilog=epilog(name))(command)
    return app


def run() -> int:
    """Run the command in `sys.argv` and return its exit code.

    An error is printed as one line on stderr. With --debug, its traceback comes first.
    """
    _discard_closed_output()
    use_utf8()
    try:
        code = _run()
        sys.stdout.flush()
    except OSError as error:
        if not _is_closed_pipe(error):
            raise
        return _pipe_closed()
    return code


def _discard_closed_output() -> None:
    """Treat a closed stdout or stderr like /dev/null, so that a command does not fail after its work is done."""
    for name in ("stdout", "stderr"):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, "w", encoding="utf-8"))  # noqa: SIM115


def _run() -> int:
    try:
        # Import only the module of this command. Importing all of them would double the time of a short command.
        command = next((argument for argument in sys.argv[1:] if not argument.startswith("-")), "")
        app = make_app([command] if command in NAMES else NAMES)
        # On Windows, typer would expand variables, ~ and wildcards in groups and payloads.
        code = app(prog_name="rqfast", standalone_mode=False, windows_expand_args=False)
        return code if isinstance(code, int) else OK
    except SystemExit as exit_:
        if isinstance(exit_.__context__, BrokenPipeError):
            return _pipe_closed()
        return exit_.code if isinstance(exit_.code, int) else int(bool(exit_.code))
    except KeyboardInterrupt, typer.Abort:
        return INTERRUPTED
    except UsageError as error:
        return _usage_error(error)
    except Exception as error:
        return _pipe_closed() if _is_closed_pipe(error) else _report_error(error)


def _usage_error(error: Any) -> int:
    """Print a usage error as one line. If a group of commands was called without a command, print its help."""
    context = error.ctx
    command = "rqfast" if context is None else context.command_path
    if type(error).__name__ == "NoArgsIsHelpError":
        typer.echo(context.get_help())
        return USAGE
    if isinstance(error, InvalidUsage) and error.__cause__ is not None:
        _print_traceback(error.__cause__)
    text = error.format_message().rstrip(".")
    for pattern, plain in PLAIN_TEXTS:
        text = pattern.sub(plain, text)
    if not isinstance(error, InvalidUsage):
        text += f"{' See' if text.endswith('?') else '; see'} {command} --help"
    print_error(text, command)
    return USAGE


def _print_traceback(error: BaseException) -> None:
    if "--debug" in sys.argv:  # It may be before or after the command.
        text = without_passwords("".join(traceback.format_exception(error)))
        for_people(sys.stderr).write(printable(text.expandtabs()))


def _report_error(error: Exception) -> int:
    _print_traceback(error)
    print_error(describe_error(error))
    return code_of(error)


def _is_closed_pipe(error: Exception) -> bool:
    """Return True if a write failed because its reader has gone. Windows reports that as an invalid argument."""
    is_invalid = isinstance(error, OSError) and error.errno == errno.EINVAL and error.filename is None
    return isinstance(error, BrokenPipeError) or (os.name == "nt" and is_invalid and not sys.stdout.isatty())


def _pipe_closed() -> int:
    """Discard further output, because nobody reads it any more. Otherwise Python would print an error at its exit."""
    try:
        devnull = os.open(os.devnull, os.O_WRONLY)
        os.dup2(devnull, sys.stdout.fileno())
    except OSError, ValueError:
        sys.stdout = None
    return PIPE_CLOSED
