"""Renders the statements of the .sql files for one queue."""

from collections.abc import Mapping
from functools import cached_property

from .._core import ClaimOptions, for_prefix
from .loader import FILES
from .names import table_names


def _source(path: str) -> cached_property[dict[str, str]]:
    return cached_property(lambda statements: statements.render(path))


class Statements:
    """The statements of one queue. Each source maps names to SQL, which is rendered on first use.

    Attributes:
        operations: the names of the statements that each admin operation sends.
    """

    queue = _source("queue/")
    operate = _source("operate/")
    schema = _source("schema")
    table = _source("user_table.sql")
    opening = _source("opening.sql")
    verify = _source("verify.sql")
    space = _source("space.sql")
    backup = _source("backup.sql")

    def __init__(self, queue: str | None) -> None:
        self.names: dict[str, str] = table_names(queue)
        self.operations: dict[str, tuple[str, ...]] = FILES.operations

    def render(self, source: str, more: Mapping[str, str] = {}) -> dict[str, str]:
        """Return the statements of a file or a folder. `more` has the names that are not those of the queue."""
        pieces = {**self.names, **more}
        return {name: text.format_map(pieces) for name, text in FILES.templates(source).items()}

    def look(self, options: ClaimOptions) -> tuple[str, str, list[object]]:
        """Return the query that finds work for a claim: name, text, parameters after the time."""
        min_priority, only = options.min_priority, options.groups
        if only is not None and only[0] == "indexed":
            name = "look_indexed_high" if min_priority else "look_indexed"
            return name, for_prefix(self.queue[name], only[1]), [min_priority, only[1]]
        if only is not None:
            name = f"look_{only[0]}"
            return name, self.queue[name], [min_priority, only[1]]
        name = "look_high" if min_priority else "look"
        return name, self.queue[name], [min_priority]
