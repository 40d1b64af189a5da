"""Renders the statements of the .sql files for one queue."""

from __future__ import annotations

from functools import cached_property

from .._core import ClaimOptions, for_prefix
from .loader import FILES
from .names import is_shared, quote, table_names


def read_statements(file: str) -> tuple[dict[str, str], dict[str, str]]:
    """Return the statements and the fragments of one .sql file, in their order there."""
    return FILES.templates(file), {name: block.text for name, block in FILES.blocks(file, "fragment").items()}


class Statements:
    """The statements of one queue. Each property maps names to SQL, which is rendered on first use.

    Attributes:
        operations: the names of the statements that each admin operation sends.
        compat: triggers that keep legacy workers in order, if these can reach the queue.
        file_compat: the same for a SQLite file.
        drop_compat: drops these triggers, for `rqfast schema finish`.
        has_pauses_table: whether a read has found `rqfast_paused`, so that statements may name it.
    """

    def __init__(self, queue: str | None) -> None:
        self.names: dict[str, str] = table_names(queue)
        pieces = {name: quote(real) for name, real in self.names.items()}
        pieces |= {f"{name}_raw": self.names[name] for name in ("messages", "groups")}
        self._pieces = pieces
        self._is_shared = is_shared(queue)
        self.operations: dict[str, tuple[str, ...]] = FILES.operations
        self.has_pauses_table: bool = False
        self.compat: dict[str, str] = {}
        self.drop_compat: dict[str, str] = {}
        self.file_compat: dict[str, str] = {}
        if self._is_shared:
            self.compat = self._render("compat.sql")
            self.file_compat = self.compat | {"old_claim": self.compat.pop("old_claim_in_file")}
            self.drop_compat = {f"drop_{name}": f"DROP TRIGGER IF EXISTS {pieces[name]}" for name in self.compat}

    def _render(self, source: str) -> dict[str, str]:
        return {name: text.format_map(self._pieces) for name, text in FILES.templates(source).items()}

    @cached_property
    def queue(self) -> dict[str, str]:
        """Publishes, claims and settlements."""
        return self._render("queue/")

    @cached_property
    def operate(self) -> dict[str, str]:
        """The statements of admin operations."""
        texts = self._render("operate/")
        if not self._is_shared:
            del texts["limit_old"]
        return texts

    @cached_property
    def schema(self) -> dict[str, str]:
        """The statements that create the tables."""
        return self._render("schema.sql")

    @cached_property
    def table(self) -> dict[str, str]:
        """Parts of the statements on user tables."""
        return self._render("user_table.sql")

    @cached_property
    def opening(self) -> dict[str, str]:
        """The statements that open a transport, from the schema's version to the clock."""
        return self._render("opening.sql")

    @cached_property
    def verify(self) -> dict[str, str]:
        """The checks of `rqfast verify`."""
        return self._render("verify.sql")

    @cached_property
    def old_stats(self) -> dict[str, str]:
        """The statements that count messages in the tables of older versions."""
        return self._render("old_stats.sql")

    @cached_property
    def space(self) -> dict[str, str]:
        """The statements about the disk space of a SQLite file."""
        return self._render("space.sql")

    @cached_property
    def backup(self) -> dict[str, str]:
        """The statements of `rqfast backup` and `rqfast restore`."""
        return self._render("backup.sql")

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
