"""Notice ids in CSV that a program has written as floats. They can split a group, or make rows duplicates."""

from __future__ import annotations

import re

from ...common.console import print_error
from .records import AS_IS, spellings

# Such as 1.23457E+11. A spreadsheet may use a decimal comma.
EXPONENT = re.compile(r"-?\d([.,]\d+)?[eE]\+\d+")
WHOLE_NUMBER = re.compile(r"-?\d+(\.0+|)")
ADVICE = f"export the column as integers or text, or {AS_IS}"


class FloatIds:
    """The check of the columns with ids. It must also see the rows that --skip and --resume pass over.

    Args:
        fields: The columns as the options spell them.
        names: All columns as the header spells them.
    """

    def __init__(self, fields: list[str], names: list[str]) -> None:
        self._columns = [one for field in fields for one in ([field] if field in names else spellings(field, names))]
        # What follows the digits of the first whole number in each column, such as ".0". All ids would not fit into
        # memory, so the others are only compared with this one.
        self._endings: dict[str, str] = {}

    def cause(self, row: dict[str, str]) -> str | None:
        """Return why a row is bad, or None."""
        for name in self._columns:
            cell = row.get(name, "").strip()
            if cell.isdecimal():
                ending = ""
            elif found := WHOLE_NUMBER.fullmatch(cell):
                ending = found[1]
            elif "+" in cell and EXPONENT.fullmatch(cell):
                return f"the id in the column {name!r} has an exponent, so a spreadsheet may have rounded it; {ADVICE}"
            else:
                continue
            if name not in self._endings:
                self._endings[name] = ending
                if ending:
                    print_error(f"the ids in the column {name!r} keep their decimal point, because cells stay text")
            elif ending != self._endings[name]:
                return (
                    f"the id in the column {name!r} has other decimal places than the whole numbers above it, so one "
                    f"id can have two spellings; {ADVICE}"
                )
        return None
