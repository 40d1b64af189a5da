"""Group the options in the help of a command that has many."""

from __future__ import annotations

from typing import Any

from .repeats import Command

OTHERS = "Other options"
# The headings of each command, and their options.
SECTIONS = {
    "publish": {
        "Database": ("--url", "--queue", "--create"),
        "Read a file or stdin": ("--file", "--format", "--encoding", "--delimiter", "--quoting", "--bytes"),
        "Fields of records": ("--group-field", "--key-field", "--dedup-field"),
        "Run an import": ("--dry-run", "--resume", "--skip", "--reject", "--as-is", "--rate"),
        "Every message": (
            "--group-prefix", "--header", "--delay", "--expires", "--rank", "--priority", "--if-waiting", "--compress",
        ),
        "Only a single message": ("--key", "--dedup-id"),
    },
}  # fmt: skip


class SectionedCommand(Command):
    """A command whose help lists its options under the headings of `SECTIONS`."""

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the arguments and the sections. Click calls this method."""
        parameters = [one for one in self.get_params(ctx) if one.get_help_record(ctx)]
        options = {one.opts[0]: one for one in parameters if one.param_type_name == "option"}
        sections = {"Arguments": [one for one in parameters if one.param_type_name == "argument"]}
        for heading, names in SECTIONS[str(self.name)].items():
            sections[heading] = [options.pop(name) for name in names]
        sections[OTHERS] = list(options.values())
        for heading, members in sections.items():
            with formatter.section(heading):
                formatter.write_dl([one.get_help_record(ctx) for one in members])
