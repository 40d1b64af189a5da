"""The list of commands in `rqfast --help`."""

from __future__ import annotations

from typing import Any

from typer.core import TyperGroup

SECTIONS = {
    "Get started": {
        "demo": "process 20,000 messages, kill a worker, check the result",
        "dev": "run a development server with the HTTP API of rqlite",
        "bench": "measure how fast a database is",
    },
    "Messages": {
        "publish": "publish one message, or many from a file or stdin",
        "work": "run a worker in one or more processes",
        "hub": "let the processes of a machine share transactions",
    },
    "Monitor": {
        "stats": "count the messages in each state",
        "groups": "list the groups and what blocks them",
        "find": "find messages by their key or id",
        "peek": "show the first messages of a group",
        "top": "watch a queue live",
        "web": "serve a web page that shows a queue",
        "history": "show handled messages, and set how long they are kept",
        "workers": "list the processes that run a worker",
        "subscriptions": "list the subscriptions and what waits for them",
        "queues": "list the queues of a database, or drop one",
    },
    "Operate": {
        "pause": "stop workers from claiming messages",
        "resume": "let workers claim messages again",
        "release": "unblock a group that is running or retrying",
        "limits": "limit what all workers together do in some groups",
        "delete": "delete a message",
        "cancel": "delete the waiting messages with a key",
        "purge": "delete all messages of a group or a whole queue",
        "dead": "list, show, redrive or drop dead letters",
        "replay": "handle the messages of a period again",
        "schedules": "list, pause, resume, run or remove schedules",
        "imports": "list or forget the positions of publish_many(resume=)",
    },
    "Maintain the database": {
        "schema": "show, check or upgrade the tables",
        "verify": "check the data, and compare the nodes of a cluster",
        "backup": "copy the whole database into a checked file",
        "restore": "replace the whole database with a backup",
        "compact": "return the free space of a SQLite file to the disk",
        "soak": "put load on a database while processes are killed",
        "inbox": "check your own table that workers use as a queue",
    },
}
NAMES = tuple(name for commands in SECTIONS.values() for name in commands)


class CommandGroup(TyperGroup):
    """Lists the commands in sections, and adds its option --debug to each of them."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        debug = next(parameter for parameter in self.params if parameter.name == "debug")
        for command in self.commands.values():
            for subcommand in getattr(command, "commands", {"": command}).values():
                subcommand.params.append(debug)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the sections. Click calls this method."""
        width = max(map(len, NAMES))
        for section, commands in SECTIONS.items():
            with formatter.section(section):
                formatter.write_dl([(name.ljust(width), text) for name, text in commands.items()])
