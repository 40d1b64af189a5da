"""A Django project with the tasks of the tests."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from pathlib import Path
from typing import Any

import django

os.environ["DJANGO_SETTINGS_MODULE"] = "tests.adapters.django_settings"
django.setup()

from django.tasks import TaskContext, TaskResultStatus, task  # noqa: E402
from django.utils import timezone  # noqa: E402

from rqfast import Retry  # noqa: E402
from rqfast.adapters.django import RqfastBackend  # noqa: E402
from tests.adapters import functions  # noqa: E402


@task
def add(a: int, b: int) -> int:
    return functions.add(a, b)


@task
def fail(text: str) -> None:
    functions.fail(text)


@task
def append(file: str, line: str) -> None:
    functions.append(file, line)


@task
def export(file: str, size: int) -> str:
    return functions.export(file, size)


@task
async def meet(folder: str, own: str, other: str) -> str:
    return functions.meet(folder, own, other)


@task
def hang_once(file: str) -> str:
    return functions.hang_once(file)


@task(takes_context=True)
def succeed_at(context: TaskContext, attempt: int) -> int:
    """Ask for a retry until that attempt."""
    if context.attempt < attempt:
        raise Retry(0)
    return context.attempt


@task
def note(name: Any, *_: Any, **__: Any) -> Any:
    return functions.note(name)


# The worker does not know this one.
if "pytest" in sys.modules:

    @task
    def removed() -> None: ...


class App:
    """See `adapter.Adapter`."""

    def __init__(self, folder: Path) -> None:
        self.url = str(folder / "queue.db")
        self.backend = RqfastBackend("default", {"OPTIONS": {"url": self.url}})

    def enqueue(self, name: str, *arguments: Any, group: str | None = None, delay: float = 0) -> str:
        later = timezone.now() + timedelta(seconds=delay) if delay else None
        found = globals()[name].using(group=group, run_after=later)
        return str(self.backend.enqueue(found, arguments, {}).id)

    def result(self, task: str) -> tuple[str, Any]:
        result = self.backend.get_result(task)
        if result.status == TaskResultStatus.SUCCESSFUL:
            return "done", result.return_value
        if result.status == TaskResultStatus.FAILED:
            return "failed", result.errors[0].traceback
        return "waiting", None

    @contextmanager
    def worker(self) -> Iterator[subprocess.Popen[bytes]]:
        env = os.environ | {"RQFAST_URL": self.url, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
        with subprocess.Popen([sys.executable, "-m", "django", "rqfast_worker"], env=env) as process:
            try:
                yield process
            finally:
                process.kill()
