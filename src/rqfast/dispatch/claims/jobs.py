"""Runs jobs, which threads and tasks share.

A *job* is a generator without I/O. It yields what it needs, such as a query, and gets the result or the error.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from typing import Any, TypeAlias, TypeVar

from ...errors import RqfastError

R = TypeVar("R")

Job: TypeAlias = Generator[Any, Any, R]


def run_job(job: Job[R], carry_out: Callable[[Any], Any]) -> R:
    """Return the result of a job. This thread carries out what it needs."""
    resume: Callable[[Any], Any] = job.send
    result: Any = None
    while True:
        try:
            need = resume(result)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        try:
            resume, result = job.send, carry_out(need)
        except RqfastError as error:
            resume, result = job.throw, error


async def run_job_async(job: Job[R], carry_out: Callable[[Any], Awaitable[Any]]) -> R:
    """Like `run_job`, in a task."""
    resume: Callable[[Any], Any] = job.send
    result: Any = None
    while True:
        try:
            need = resume(result)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        try:
            resume, result = job.send, await carry_out(need)
        except RqfastError as error:
            resume, result = job.throw, error
