"""What the adapters share to save the results of tasks."""

from __future__ import annotations

from .._core import MAX_EVENT_SIZE
from ..errors import SchemaError, StatementError
from ..sql.task_results import RESULTS_TABLE, RESULTS_TABLE_IS_CURRENT
from ..texts.text import describe_exception
from ..transport.user_sql import Database

# The statements that save a result also need some of the bytes that one transaction can have.
MAX_RESULT = MAX_EVENT_SIZE - 4096


def result_text(data: bytes) -> str:
    """Return an encoded result as the table has it.

    Raises:
        ValueError: it is too large.
    """
    if len(data) > MAX_RESULT:
        raise ValueError(
            f"it must have at most {MAX_RESULT:,} bytes, got {len(data):,}; store it elsewhere, and return where it is"
        )
    return data.decode()


def unsavable(error: BaseException) -> Exception:
    """Return the error that is saved instead of a result."""
    kind = TypeError if isinstance(error, TypeError) else ValueError
    return kind(f"the task has run, but the result cannot be saved: {describe_exception(error)}")


async def prepare_table(database: Database) -> None:
    """Create the table of results, or upgrade it. Several processes may do this at once."""
    if await _is_current(database):
        return
    try:
        await database.execute(RESULTS_TABLE)
    except SchemaError, StatementError:
        if not await _is_current(database):
            raise


async def _is_current(database: Database) -> bool:
    return bool((await database.query(RESULTS_TABLE_IS_CURRENT))[0][0])
