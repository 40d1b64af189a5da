"""Refuse a repeated option if the command would drop one of its values."""

from __future__ import annotations

from copy import copy
from typing import Any

from typer.core import TyperCommand

from .exit_codes import InvalidUsage

# These options name what a command reads or acts on, so they take one value. The others are settings, whose last value
# wins so that it can override an alias. That includes --skip, --after and --before, because commands tell the user to
# add them in order to continue.
TARGETS = {"--file", "--group", "--id", "--like", "--prefix", "--queue", "--state", "--subscription", "--table"}
# A second run is no remedy for these. It would publish the input twice, for example.
DETAILS = {
    "--dedup-field", "--dedup-id", "--faults", "--group-field", "--group-prefix", "--key", "--key-field", "--reject",
    "--release-leases-of", "--report", "--resume", "--since", "--until", "hub --group", "limits --rate",
}  # fmt: skip


class Command(TyperCommand):
    """A command that refuses different values for one of `TARGETS` or `DETAILS`, or for the same header."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments and check them. Click calls this method before it runs the command."""
        rest = super().parse_args(ctx, list(args))
        if not ctx.resilient_parsing:  # A shell that completes a word must get no error.
            for option, values in self._all_values(ctx, args).items():
                if problem := _describe_conflict(str(self.name), option, values):
                    raise InvalidUsage(problem, ctx)
        return rest

    def _all_values(self, ctx: Any, args: list[str]) -> dict[str, list[Any]]:
        """Return all values of each option. Click keeps only the last one, unless the option is `multiple`."""
        collector = copy(self)
        collector.params = [copy(parameter) for parameter in self.params]
        options = [parameter for parameter in collector.params if parameter.param_type_name == "option"]
        for option in options:
            option.multiple = True
        values, _, _ = collector.make_parser(ctx).parse_args(list(args))
        return {option.opts[0]: values[option.name] for option in options if option.name in values}


def _describe_conflict(command: str, option: str, values: list[Any]) -> str | None:
    """Return an error if the values conflict. It shows none of them, because they may be secret."""
    different = list(dict.fromkeys(values))
    if option == "--header":
        names = [value.partition("=")[0] for value in different if "=" in value]
        for name in names:
            if names.count(name) > 1:
                return f"--header {name!r} takes one value, got {names.count(name)} different ones; pass only one"
    elif len(different) > 1:
        problem = f"{option} takes one value, got {len(different)} different ones; pass only one"
        if option in DETAILS or f"{command} {option}" in DETAILS:
            return problem
        if option in TARGETS:
            return f"{problem}, or run the command once for each"
    return None
