"""The option --metrics-port."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, TypeAlias

import typer

from ...errors import ConfigError
from ...texts.extras import how_to_install

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

MetricsPort: TypeAlias = Annotated[
    int | None, typer.Option(min=1, max=65535, help="Serve metrics for Prometheus on this port of 127.0.0.1.")
]


def serve_metrics(port: int, make_registry: Callable[[], CollectorRegistry]) -> None:
    """Serve metrics in a thread. `make_registry` imports prometheus-client, which may be missing."""
    try:
        registry = make_registry()
        from prometheus_client import start_http_server
    except ModuleNotFoundError as error:
        raise ConfigError(f"--metrics-port needs prometheus-client; {how_to_install('prometheus')}") from error
    try:
        start_http_server(port, addr="127.0.0.1", registry=registry)
    except OSError as error:
        raise ConfigError(f"--metrics-port: cannot listen on port {port}: {error.strerror}") from error
