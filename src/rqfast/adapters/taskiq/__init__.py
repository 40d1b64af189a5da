"""A broker, a result backend and a schedule source for taskiq.

>>> broker = RqfastBroker("queue.db").with_result_backend(RqfastResults("queue.db"))
"""

from ...texts.extras import how_to_install

try:
    from .broker import RqfastBroker
    from .results import RqfastResults
    from .schedules import RqfastSchedules
except ModuleNotFoundError as _error:
    if (_error.name or "").partition(".")[0] != "taskiq":
        raise
    raise ModuleNotFoundError(
        f"rqfast.adapters.taskiq needs taskiq; {how_to_install('taskiq')}", name=_error.name
    ) from None

__all__ = ["RqfastBroker", "RqfastResults", "RqfastSchedules"]
