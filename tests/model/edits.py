"""Break a statement on purpose."""

import re
from dataclasses import dataclass

from rqfast.sql import Statements

from .plain import harel_objects


@dataclass(frozen=True)
class Edit:
    """Replaces text, or the matches of a pattern, in one statement."""

    statement: str
    old: str | re.Pattern[str]
    new: str

    def apply(self, statements: Statements) -> None:
        """Apply the mistake."""
        places = (statements.queue, statements.operate, statements.schema, harel_objects(statements))
        where = next(place for place in places if self.statement in place)
        before = where[self.statement]
        pattern = re.compile(re.escape(self.old)) if isinstance(self.old, str) else self.old
        after = pattern.sub(lambda _: self.new, before)
        assert after != before, f"{self.statement} has changed: this mutant is none"
        where[self.statement] = after
