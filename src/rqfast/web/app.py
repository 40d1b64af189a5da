"""The routes of the web page."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote, urlencode

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from ..error_kinds import headline
from ..errors import ConfigError, InvalidMessage, RqfastError
from ..text import age, amount, brief, count, describe_queue
from .actions import ACTIONS
from .charts import make_charts
from .data import QueueData
from .forms import hidden_fields, read_form
from .indent import indent_json
from .security import Access, Allow, Guard
from .shared_reads import describe_error
from .targets import Filter

HERE = Path(__file__).parent
STATES = ("ready", "running", "retrying", "sleeping", "delayed", "paused")
ORDERS = {"blocked": "blocked first", "oldest": "age", "depth": "messages", "attempts": "attempts", "name": "name"}
# A follower lags if it is more log entries behind. Each write is one entry.
MAX_LAG = 100
# How many limits the overview shows.
MAX_LIMITS = 20
ERRORS_ON_PAGE, LIMITS_ON_PAGE = 20, 100
# Where a page of dead letters begins: a time and an id.
POSITION = re.compile(r"(\d{1,16}(?:\.\d+)?)_(\d{1,18})")
# The page shows the age of data that are older, in seconds.
MAX_AGE = 10.0
# The result of an action, which the next page shows.
NOTICE = "rqfast_notice"


def app(
    url: str | None = None,
    *,
    queue: str | None = None,
    write: bool = False,
    payload: bool = False,
    allow: Allow | None = None,
    hosts: Collection[str] | None = None,
) -> Guard:
    """Return an ASGI application that shows a queue. Mount it in your own project, behind your login.

    Args:
        url: The database. The default is RQFAST_URL.
        queue: The name of the queue.
        write: Allow actions, such as pause and redrive.
        payload: Show the payloads and headers of messages.
        allow: A function that decides who may do what. It gets the request and a permission, and returns the name of
            the user, or None to refuse. The permissions are "view", "payload" and the names of the actions: "pause",
            "resume", "release", "purge", "delete", "dead_letter", "redrive", "drop", "pause_schedule",
            "resume_schedule", "run_schedule", "limit" and "remove_limit". It can be async.
        hosts: The host names under which browsers reach the page. By default, your project must check them.

    Raises:
        ConfigError: `allow` is missing, or the URL is wrong.

    Example:
        >>> def allow(request, permission):
        ...     user = request.session.get("user")
        ...     return user if permission == "view" or user in ADMINS else None
        >>> project.mount("/queue", rqfast.web.app("queue.db", write=True, allow=allow))
    """
    if not callable(allow):
        raise ConfigError("allow must be a function that decides who may do what")
    pages = Pages(QueueData(url, queue), write)

    @asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        yield
        await run_in_threadpool(pages.data.close)

    names = ("groups", "group", "message", "dead", "schedules", "limits", "workers")
    routes = Starlette(
        routes=[
            Route("/", pages.overview),
            *(Route(f"/{name}", getattr(pages, name)) for name in names),
            Route("/do/{action}", pages.act, methods=["POST"]),
            Mount("/static", StaticFiles(directory=HERE / "static")),
        ],
        exception_handlers={HTTPException: pages.http_error, RqfastError: pages.error, Exception: pages.error},
        lifespan=lifespan,
    )
    return Guard(routes, allow, ACTIONS if write else (), payload, hosts)


class Pages:
    """Renders the pages."""

    def __init__(self, data: QueueData, write: bool) -> None:
        self.data = data
        self._write = write
        self._templates = Environment(
            loader=FileSystemLoader(HERE / "templates"),
            autoescape=True,
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        self._templates.filters |= {
            "age": age,
            "brief": brief,
            "count": count,
            "duration": duration,
            "amount": amount,
            "headline": headline,
            "hidden_fields": hidden_fields,
            "indent_json": indent_json,
        }
        self._templates.globals |= {
            "queue": describe_queue(data.queue),
            "states": STATES,
            "orders": ORDERS,
            "max_lag": MAX_LAG,
            "max_limits": MAX_LIMITS,
            "max_age": MAX_AGE,
        }

    def overview(self, request: Request) -> Response:
        reading = self.data.overview()
        found = reading.value
        old = found is not None and found.stats is not None and time.monotonic() - found.stats_at
        charts = make_charts(found.points) if found else []
        return self._page(request, "overview", reading=reading, found=found, stats_age=old, charts=charts)

    def groups(self, request: Request) -> Response:
        query = request.query_params
        prefix, state, order = (query.get(name, "") for name in ("prefix", "state", "order"))
        wanted = {
            "prefix": prefix,
            "state": state if state in STATES else "",
            "order": order if order in ORDERS else "blocked",
        }
        reading = self.data.groups(wanted["state"] or None, prefix or None, wanted["order"], query.get("after") or None)
        return self._page(request, "groups", reading=reading, wanted=wanted)

    def group(self, request: Request) -> Response:
        name = request.query_params.get("name", "")
        return self._page(request, "group", name=name, reading=self.data.group(name))

    def message(self, request: Request) -> Response:
        """Find messages by their id or key."""
        text = request.query_params.get("find", "").strip()
        return self._page(request, "message", text=text, reading=self.data.find(text) if text else None)

    def dead(self, request: Request) -> Response:
        """List dead letters, the newest first. The first page of all of them also counts their errors."""
        query = request.query_params
        kind, prefix = query.get("error") or None, query.get("prefix") or None
        position = POSITION.fullmatch(query.get("before", ""))
        before = (float(position[1]), int(position[2])) if position else None
        values: dict[str, Any] = {"kind": kind, "prefix": prefix, "shown": _shown(request, ERRORS_ON_PAGE)}
        errors = None if kind or before else self.data.error_kinds(prefix)
        return self._page(
            request, "dead", errors=errors, reading=self.data.dead_letters(prefix, kind, before), **values
        )

    def limits(self, request: Request) -> Response:
        """List the limits. The query can have the values of one that the user wants to change."""
        values: dict[str, Any] = {"given": request.query_params, "shown": _shown(request, LIMITS_ON_PAGE)}
        return self._page(request, "limits", reading=self.data.limits(), **values)

    def schedules(self, request: Request) -> Response:
        return self._page(request, "schedules", reading=self.data.schedules())

    def workers(self, request: Request) -> Response:
        return self._page(request, "workers", reading=self.data.workers())

    async def act(self, request: Request) -> Response:
        """Apply an action, or ask the user to confirm it."""
        form = await read_form(request)
        return await run_in_threadpool(self._act, request, form)

    def _act(self, request: Request, form: dict[str, str]) -> Response:
        # The guard has checked the permission for this action.
        name, back = access(request).permission, form.pop("back", "/")
        action = ACTIONS[name]
        confirmed = form.pop("count", "")
        try:
            wanted, number = Filter.of(form), int(confirmed) if confirmed else 0
        except ValueError as error:
            raise HTTPException(400, "A number in the form is not valid. Nothing was changed.") from error
        try:
            result = action.run(self.data.transport, wanted, number, access(request).user)
        except InvalidMessage as error:
            raise HTTPException(400, f"Nothing was changed: {error}. Go back to correct it.") from error
        if not isinstance(result, str):
            values: dict[str, Any] = {"action": action, "name": name, "form": form, "wanted": wanted, "back": back}
            return self._page(request, "confirm", found=result, before=confirmed, **values)
        self.data.reads.expire()
        base = request.scope.get("root_path", "")
        # Only a path of this application, so that no form can lead to another site.
        answer = RedirectResponse(base + "/" + back.lstrip("/\\"), 303)
        answer.set_cookie(NOTICE, quote(result), max_age=30, path=base or "/", httponly=True, samesite="strict")
        return answer

    def http_error(self, request: Request, error: Exception) -> Response:
        """Show an error of the user."""
        assert isinstance(error, HTTPException)
        return self._page(request, "error", status=error.status_code, text=error.detail)

    def error(self, request: Request, error: Exception) -> Response:
        """Show an error of the database, or the number of any other error."""
        status = 503 if isinstance(error, RqfastError) else 500
        return self._page(request, "error", status=status, text=describe_error(error))

    def _page(self, request: Request, template: str, *, status: int = 200, **values: Any) -> Response:
        base = request.scope.get("root_path", "")
        query = request.scope["query_string"].decode("latin-1")
        here = quote(request.scope["path"].removeprefix(base)) + (f"?{query}" if query else "")
        html = self._templates.get_template(f"{template}.html").render(
            access=access(request),
            can_write=self._write,
            here=here,
            link=partial(_link, base),
            notice=unquote(request.cookies.get(NOTICE, "")),
            page=template,
            now=time.time(),
            **values,
        )
        answer = HTMLResponse(html, status)
        if NOTICE in request.cookies:
            answer.delete_cookie(NOTICE, path=base or "/")
        return answer


def access(request: Request) -> Access:
    """Return what the guard knows about the request."""
    found: Access = request.scope["rqfast"]
    return found


def duration(seconds: float | None) -> str:
    """Return a duration, also a short one."""
    if seconds is None:
        return "unknown"
    return age(seconds) if seconds >= 1 else f"{seconds * 1000:,.0f} ms"


def _shown(request: Request, size: int) -> range:
    """Return the positions of the rows that a page shows of a long list."""
    skip = request.query_params.get("skip", "")
    start = int(skip) if re.fullmatch(r"\d{1,9}", skip) else 0
    return range(start, start + size)


def _link(base: str, path: str, **query: Any) -> str:
    """Return the address of a page. Names can have any character, so they are in the query."""
    given = {name: value for name, value in query.items() if value not in (None, "")}
    return f"{base}{path}{'?' if given else ''}{urlencode(given)}"
