"""The app that adds the command `rqfast_worker`."""

from types import ModuleType

from django.apps import AppConfig
from django.tasks import Task
from django.tasks.backends.dummy import DummyBackend
from django.tasks.backends.immediate import ImmediateBackend

from .backend import RqfastTask


class RqfastConfig(AppConfig):
    """The app has no models. Its default label would be "django"."""

    name = "rqfast.adapters.django"
    label = "rqfast"

    def __init__(self, app_name: str, app_module: ModuleType) -> None:
        """Let tasks have a group with Django's test backends too. `ready` is too late, because models import tasks."""
        super().__init__(app_name, app_module)
        for backend in (DummyBackend, ImmediateBackend):
            if backend.task_class is Task:
                backend.task_class = RqfastTask
