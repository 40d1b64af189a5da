"""The public modules."""

from __future__ import annotations

# Modules that users import from, with the package that each needs. Each has `__all__`.
MODULES = {
    "rqfast": None,
    "rqfast.adapters.django": "django",
    "rqfast.adapters.starlette": "starlette",
    "rqfast.adapters.taskiq": "taskiq",
    "rqfast.devserver": None,
    "rqfast.errors": None,
    "rqfast.observe": None,
    "rqfast.observe.otel": "opentelemetry",
    "rqfast.observe.prometheus": "prometheus_client",
    "rqfast.testing": None,
    "rqfast.testing.plugin": None,
    "rqfast.worker": None,
    "rqfast.worker.lifespan": None,
}
