"""Options and arguments that several commands share."""

from typing import Annotated, Any, TypeAlias

import typer

from ...arguments.database_url import QUEUE_VARIABLE, URL_VARIABLE
from ...texts.units import parse_duration

Url: TypeAlias = Annotated[
    str | None,
    typer.Option(
        "--url", "-u", envvar=URL_VARIABLE, help="Database: http://host:4001 for rqlite, or a file.", metavar="URL"
    ),
]
UrlFirst: TypeAlias = Annotated[
    str | None, typer.Argument(help="Database. Overrides --url.", metavar="URL", show_default=False)
]
Queue: TypeAlias = Annotated[
    str | None,
    typer.Option(
        "--queue",
        "-q",
        envvar=QUEUE_VARIABLE,
        help="Queue name. Omit it for the default queue, or if the database has only one.",
        metavar="NAME",
    ),
]
OneQueue: TypeAlias = Annotated[
    str | None,
    typer.Option(
        "--queue", "-q", help="Only this queue. Use '' for the default queue. Omit it for all queues.", metavar="NAME"
    ),
]
Json: TypeAlias = Annotated[bool, typer.Option("--json", help="Print JSON, one object per line.")]
Yes: TypeAlias = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
Payload: TypeAlias = Annotated[bool, typer.Option("--payload", help="Show the payload and the values of headers.")]
Create: TypeAlias = Annotated[
    bool, typer.Option("--create", help="Create the queue, and the file, if they do not exist.")
]
Group: TypeAlias = Annotated[str, typer.Argument(help="Group name.", metavar="GROUP", show_default=False)]
GroupOrAll: TypeAlias = Annotated[
    str | None,
    typer.Argument(help="Group name. Omit it for the whole queue.", metavar="GROUP", show_default=False),
]
Prefix: TypeAlias = Annotated[
    str | None, typer.Option("--prefix", help="Only groups whose names begin with this text.", metavar="TEXT")
]
SubscriptionName: TypeAlias = Annotated[
    str | None,
    typer.Option(help="A subscription instead of a group. It applies to all queues of the database.", metavar="NAME"),
]
MessageId: TypeAlias = Annotated[int, typer.Argument(help="Id of the message.", metavar="ID", show_default=False)]


class DefaultLimit(int):
    """A number of rows that the user has not chosen."""


def is_given(context: typer.Context, option: str) -> bool:
    """Return whether the user has passed an option."""
    source = context.get_parameter_source(option)
    return source is not None and source.name != "DEFAULT"


def mark_default(context: typer.Context, value: int) -> int:
    """Return the value of --limit, as a `DefaultLimit` if it was not passed."""
    return value if is_given(context, "limit") else DefaultLimit(value)


Limit: TypeAlias = Annotated[
    int, typer.Option(min=1, max=10_000, callback=mark_default, help="Maximum number of rows.")
]


def duration_option(*, help: str, min: float = 0) -> Any:
    """Return an option that takes seconds, or a time such as 5m."""

    def parse(value: str | float) -> float:
        try:
            seconds = parse_duration(str(value))
        except ValueError as error:
            raise typer.BadParameter(str(error)) from None
        if seconds < min:
            raise typer.BadParameter(f"must be at least {min:g}")
        return seconds

    return typer.Option(parser=parse, metavar="TIME", help=help)
