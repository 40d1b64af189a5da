"""Describe the state of a running hub."""

from __future__ import annotations

import os

from ...backends.hub.address import HUB_VARIABLE, hub_path
from ...backends.hub.client import read_status
from ...errors import ConfigError
from ...texts.text import count


def hub_state() -> str:
    """Describe the hub that RQFAST_HUB names. Return "" if there is none."""
    try:
        address = os.environ.get(HUB_VARIABLE)
        return describe(read_status(hub_path(address))) if address else ""
    except (OSError, ConfigError) as error:
        return f"The hub does not answer: {error}"


def describe(status: dict[str, int]) -> str:
    """Return the state of a hub as a sentence."""
    share = status["requests"] / max(1, status["transactions"])
    return f"The hub has {count(status['clients'], 'client')}. Its transactions had {share:.1f} requests on average."
