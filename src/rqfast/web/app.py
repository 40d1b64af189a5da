"""The routes of the web page."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from ..arguments.database_url import parse_database_url
from ..errors import ConfigError, InvalidMessage, RqfastError, Unavailable
from ..texts.extras import missing_data
from ..texts.text import age, amount, brief, count, describe_queue
from ..transport.operating.error_kinds import headline
from .actions import ACTIONS
from .addresses import QUEUE_PATH, Addresses
from .charts import make_charts
from .connection import NO_LEADER
from .data import QueueData
from .direction import isolate_names
from .forms import hidden_fields, read_form
from .indent import indent_json
from .queues import Queues
from .security import Access, Allow, Guard
from .shared_reads import describe_error
from .targets import Filter

HERE = Path(__file__).parent
STATES = ("ready", "running", "retrying", "sleeping", "delayed", "paused")
ORDERS = {"blocked": "blocked first", "oldest": "age", "depth": "messages", "attempts": "attempts", "name": "name"}
# A follower lags if it is more log entries behind. Each write is one entry.
MAX_LAG = 100
ERRORS_ON_PAGE, ROWS_ON_PAGE = 20, 100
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
    all_queues: bool = False,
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
            "resume_schedule", "run_schedule", "pause_subscription", "resume_subscription", "limit" and
            "remove_limit". It can be async.
        hosts: The host names under which browsers reach the page. By default, your project must check them.
        all_queues: Let users switch to the other queues of the database. `write`, `payload` and `allow` then apply to
            all of them. By default, the page shows only `queue`.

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
    if missing := [f"web/{name}" for name in ("templates/base.html", "static/htmx.js") if not (HERE / name).is_file()]:
        raise ConfigError(missing_data(missing))
    queues = Queues(parse_database_url(url), queue or "", all_queues)
    pages = Pages(queues, write)

    @asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        yield
        await run_in_threadpool(queues.close)

    names = ("groups", "group", "message", "dead", "schedules", "limits", "workers")
    views = {"/": pages.overview} | {f"/{name}": getattr(pages, name) for name in names}
    starts = ("", QUEUE_PATH)
    routes = Starlette(
        routes=[
            *(Route(start + path, partial(pages.in_queue, view)) for start in starts for path, view in views.items()),
            *(Route(start + "/do/{action}", pages.act, methods=["POST"]) for start in starts),
            Mount("/static", StaticFiles(directory=HERE / "static")),
        ],
        exception_handlers={HTTPException: pages.http_error, RqfastError: pages.error, Exception: pages.error},
        lifespan=lifespan,
    )
    return Guard(routes, allow, ACTIONS if write else (), payload, hosts)


class Pages:
    """Renders the pages."""

    def __init__(self, queues: Queues, write: bool) -> None:
        self._queues = queues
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
            "states": STATES,
            "orders": ORDERS,
            "max_lag": MAX_LAG,
            "max_age": MAX_AGE,
        }

    def in_queue(self, view: Callable[[Request, QueueData], Response], request: Request) -> Response:
        """Answer a request with the queue that its address names."""
        with self._queues.use(self._addresses(request).queue) as data:
            return view(request, data)

    def overview(self, request: Request, data: QueueData) -> Response:
        cluster, reading = data.connection.cluster(), data.overview()
        if cluster.value and cluster.value.last_seq is None:
            reading = replace(reading, error=NO_LEADER)
        charts = make_charts(reading.value.points) if reading.value else []
        return self._page(request, "overview", reading=reading, cluster=cluster, charts=charts)

    def groups(self, request: Request, data: QueueData) -> Response:
        query = request.query_params
        prefix, state, order = (query.get(name, "") for name in ("prefix", "state", "order"))
        wanted = {
            "prefix": prefix,
            "state": state if state in STATES else "",
            "order": order if order in ORDERS else "blocked",
        }
        reading = data.groups(wanted["state"] or None, prefix or None, wanted["order"], query.get("after") or None)
        return self._page(request, "groups", reading=reading, wanted=wanted)

    def group(self, request: Request, data: QueueData) -> Response:
        name = request.query_params.get("name", "")
        return self._page(request, "group", name=name, reading=data.group(name))

    def message(self, request: Request, data: QueueData) -> Response:
        """Find messages by their id or key, and groups by their name."""
        text = request.query_params.get("find", "").strip()
        return self._page(request, "message", text=text, reading=data.find(text) if text else None)

    def dead(self, request: Request, data: QueueData) -> Response:
        """List dead letters, the newest first. The first page of all of them also counts their errors."""
        query = request.query_params
        kind, prefix = query.get("error") or None, query.get("prefix") or None
        position = POSITION.fullmatch(query.get("before", ""))
        before = (float(position[1]), int(position[2])) if position else None
        values: dict[str, Any] = {"kind": kind, "prefix": prefix, "shown": _shown(request, ERRORS_ON_PAGE)}
        errors = None if kind or before else data.error_kinds(prefix)
        return self._page(request, "dead", errors=errors, reading=data.dead_letters(prefix, kind, before), **values)

    def limits(self, request: Request, data: QueueData) -> Response:
        """List the limits. The query can have the values of one that the user wants to change."""
        query, reading = request.query_params, data.limits()
        find = query.get("find", "")
        limits = [limit for limit in reading.value or () if limit.prefix.startswith(find)]
        values: dict[str, Any] = {"given": query, "find": find, "shown": _shown(request, ROWS_ON_PAGE)}
        return self._page(request, "limits", reading=reading, limits=limits, **values)

    def schedules(self, request: Request, data: QueueData) -> Response:
        return self._page(request, "schedules", reading=data.schedules(), shown=_shown(request, ROWS_ON_PAGE))

    def workers(self, request: Request, data: QueueData) -> Response:
        return self._page(request, "workers", reading=data.workers())

    async def act(self, request: Request) -> Response:
        """Apply an action, or ask the user to confirm it."""
        form = await read_form(request)
        return await run_in_threadpool(self.in_queue, partial(self._act, form=form), request)

    def _act(self, request: Request, data: QueueData, form: dict[str, str]) -> Response:
        # The guard has checked the permission for this action.
        name, back = access(request).permission, form.pop("back", "/")
        action = ACTIONS[name]
        confirmed = form.pop("count", "")
        try:
            wanted, number = Filter.of(form), int(confirmed) if confirmed else 0
        except ValueError as error:
            raise HTTPException(400, "A number in the form is not valid. Nothing was changed.") from error
        if outage := data.connection.outage():
            raise Unavailable(f"Nothing was changed. {outage}")
        addresses = self._addresses(request)
        place = f" in {describe_queue(addresses.queue)}" if self._queues.shows_all else ""
        try:
            result = action.run(data.transport, wanted, number, access(request).user, place=place)
        except InvalidMessage as error:
            raise HTTPException(400, f"Nothing was changed: {error}. Go back to correct it.") from error
        if not isinstance(result, str):
            values: dict[str, Any] = {"action": action, "name": name, "form": form, "wanted": wanted, "back": back}
            return self._page(request, "confirm", found=result, before=confirmed, **values)
        data.connection.reads.expire()
        # Only a path of this application, so that no form can lead to another site.
        answer = RedirectResponse(addresses.link("/" + back.lstrip("/\\")), 303)
        answer.set_cookie(NOTICE, quote(result), max_age=30, path=addresses.root, httponly=True, samesite="strict")
        return answer

    def http_error(self, request: Request, error: Exception) -> Response:
        """Show an error of the user."""
        assert isinstance(error, HTTPException)
        if error.status_code == 404:  # The header must not name a queue that the page does not have.
            request.scope["path_params"] = {}
        return self._page(request, "error", status=error.status_code, text=error.detail)

    def error(self, request: Request, error: Exception) -> Response:
        """Show an error of the database, or the number of any other error."""
        status = 503 if isinstance(error, RqfastError) else 500
        return self._page(request, "error", status=status, text=describe_error(error))

    def _addresses(self, request: Request) -> Addresses:
        return Addresses(request, self._queues.home, self._queues.shows_all)

    def _page(self, request: Request, template: str, *, status: int = 200, **values: Any) -> Response:
        addresses = self._addresses(request)
        # An update replaces neither the header nor the notice.
        is_update = "HX-Request" in request.headers
        html = self._templates.get_template(f"{template}.html").render(
            access=access(request),
            addresses=addresses,
            can_write=self._write,
            here=addresses.here,
            link=addresses.link,
            notice=unquote(request.cookies.get(NOTICE, "")),
            page=template,
            queue=describe_queue(addresses.queue),
            queues=[] if is_update else self._queues.names(),
            now=time.time(),
            **values,
        )
        answer = HTMLResponse(isolate_names(html), status)
        if NOTICE in request.cookies and not is_update:
            answer.delete_cookie(NOTICE, path=addresses.root)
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
