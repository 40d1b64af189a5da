"""The exit codes, and what they mean for each command."""

from __future__ import annotations

import typer

from ...errors import OutcomeUnknown, PublishIncomplete, RqfastError, Unavailable

OK, FAILED, USAGE, UNAVAILABLE, UNKNOWN = 0, 1, 2, 3, 4
INTERRUPTED, PIPE_CLOSED = 130, 141

MEANINGS = {
    OK: "success",
    FAILED: "error, not found, or not confirmed",
    USAGE: "usage error",
    UNAVAILABLE: "the database was not available, nothing was applied",
    UNKNOWN: "outcome unknown, the change may have been applied",
    INTERRUPTED: "interrupted",
}

# The codes that mean something else for a command.
COMMAND_MEANINGS: dict[str, dict[int, str]] = {
    "demo": {FAILED: "error, or a check failed"},
    "publish": {
        UNAVAILABLE: "the database was not available, stderr says what was published",
        UNKNOWN: "outcome unknown, stderr says what may have been published",
    },
    "soak": {FAILED: "error, or a check failed", USAGE: "usage error, or too little happened to judge"},
    "verify": {FAILED: "a problem was found", USAGE: "usage error, or a check could not run"},
    "work": {
        OK: "stopped by a signal or by the worker itself",
        USAGE: "usage error, or the worker or its queue does not exist",
    },
}


class InvalidUsage(typer.BadParameter):
    """A usage error whose message already says what to do."""

    def format_message(self) -> str:
        """Return the message. Click calls this method."""
        return str(self.message)


class CommandError(RqfastError):
    """An error that a command reports with its own exit code."""

    def __init__(self, message: str, code: int = FAILED) -> None:
        super().__init__(message)
        self.code = code


def epilog(command: str = "") -> str | None:
    """Return the last line of a command's help, which lists its special exit codes. `rqfast --help` lists all codes."""
    if not command:
        return f"Exit codes: {describe_codes(MEANINGS)}."
    if command not in COMMAND_MEANINGS:
        return None
    return f"Exit codes: {describe_codes(COMMAND_MEANINGS[command])}. See rqfast --help for the others."


def describe_codes(meanings: dict[int, str]) -> str:
    return "; ".join(f"{code} {text}" for code, text in meanings.items())


def code_of(error: BaseException) -> int:
    if isinstance(error, CommandError):
        return error.code
    if isinstance(error, PublishIncomplete) and isinstance(error.__cause__, RqfastError):
        return UNKNOWN if error.unknown else code_of(error.__cause__)
    if isinstance(error, Unavailable):
        return UNAVAILABLE
    if isinstance(error, OutcomeUnknown):
        return UNKNOWN
    return FAILED
