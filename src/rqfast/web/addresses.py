"""The addresses of the pages. Each names its queue, so that two tabs can show two queues."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote, urlencode

from starlette.requests import Request

# The project that mounts the page can have parameters too, so this one has a rare name.
PARAMETER = "rqfast_queue"
QUEUE_PATH = f"/queues/{{{PARAMETER}}}"
# Stands for the default queue. No other queue can have this name.
DEFAULT = "-"


class Addresses:
    """Finds the queue of a request, and makes links that stay in it.

    Args:
        home: The queue of addresses that name none.
        shows_all: Whether the page shows other queues too.

    Attributes:
        queue: The name of the queue. "" is the default queue.
        root: The path of cookies.
        here: The path and query of the request, without what `link` adds.
    """

    def __init__(self, request: Request, home: str, shows_all: bool) -> None:
        self._base: str = request.scope.get("root_path", "")
        # A named home can be another queue after a restart. The forms of an open tab must not follow it.
        self._unnamed = None if shows_all and home else home
        self.root = self._base or "/"
        path, query = request.scope["path"].removeprefix(self._base), request.scope["query_string"].decode("latin-1")
        named: str | None = request.path_params.get(PARAMETER)
        self.queue = home if named is None else "" if named == DEFAULT else named
        if named is not None:
            path = path.removeprefix(f"/queues/{named}")
        self.here = quote(path) + (f"?{query}" if query else "")

    def of_queue(self, name: str) -> str:
        """Return the beginning of all addresses of a queue."""
        return self._base if name == self._unnamed else f"{self._base}/queues/{quote(name or DEFAULT, safe=':')}"

    def link(self, path: str, **query: Any) -> str:
        """Return the address of a page. Names can have any character, so they are in the query."""
        given = {name: value for name, value in query.items() if value not in (None, "")}
        return f"{self.of_queue(self.queue)}{path}{'?' if given else ''}{urlencode(given)}"

    def static(self, name: str) -> str:
        """Return the address of a file that all queues share."""
        return f"{self._base}/static/{name}"
