"""Checks that aiohttp has the undocumented parts that `post.py`, `connector.py` and `lent_connection.py` use."""

from __future__ import annotations

from inspect import signature
from operator import attrgetter

import aiohttp

from ....errors import ConfigError

OLDEST_TESTED, NEWEST_TESTED = "3.13", "3.14.5"

# Each function, with the number of positional arguments and the keywords that rqfast passes.
CALLS: dict[str, tuple[int, tuple[str, ...]]] = {
    "ClientRequest": (2, ("headers", "loop")),
    "TCPConnector.connect": (4, ()),
    "client_proto.ResponseHandler.read": (1, ()),
    "client_proto.ResponseHandler.set_response_params": (1, ("read_until_eof", "auto_decompress")),
    "helpers.is_ip_address": (1, ()),
    "http.HttpProcessingError": (0, ()),
    "http_parser.HttpResponseParserPy": (3, ("read_until_eof", "auto_decompress")),
}


def check_aiohttp() -> None:
    """Raise ConfigError if one of the calls would fail. An untested version that takes them all is accepted."""
    for name, (count, keywords) in CALLS.items():
        try:
            signature(attrgetter(name)(aiohttp)).bind(*range(count), **dict.fromkeys(keywords))
        except (AttributeError, TypeError) as error:
            raise ConfigError(
                f"rqfast cannot use aiohttp {aiohttp.__version__}, because its {name} has changed; the tested versions "
                f"are {OLDEST_TESTED} to {NEWEST_TESTED}. Upgrade rqfast, or run: "
                f'pip install "aiohttp>={OLDEST_TESTED},<={NEWEST_TESTED}"'
            ) from error
