"""Decides which requests the page answers, and adds headers that protect the browser."""

from __future__ import annotations

import base64
import hmac
import inspect
import ipaddress
import logging
import secrets
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import TypeAlias
from urllib.parse import urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ..texts.text import escape_control_characters

log: logging.Logger = logging.getLogger("rqfast.web")

Allow: TypeAlias = Callable[[Request, str], str | Awaitable[str | None] | None]
"""Decides who may do what. It gets the request and the name of the permission, and returns the name of the user if the
user has it, otherwise None."""

# The permissions in addition to the names of the actions.
VIEW, PAYLOAD = "view", "payload"
TOKEN = "rqfast_token"

HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "X-Frame-Options": "DENY",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
    # With "no-referrer", browsers would not send the origin of a form.
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}


@dataclass(frozen=True, slots=True)
class Access:
    """What the guard knows about a request that it let through.

    Attributes:
        user: The name of the user.
        permission: What the user asked for: "view", or the name of an action.
        shows_payload: Whether the user may see payloads and headers of messages.
        token: The token that forms must send back.
    """

    user: str
    permission: str
    shows_payload: bool
    token: str


class Password:
    """Lets in everyone who knows the password. `text` is "user:password"."""

    def __init__(self, text: str) -> None:
        self._user = text.partition(":")[0]
        self._expected = base64.b64encode(text.encode())

    def __call__(self, request: Request, permission: str) -> str | None:
        """Return the user if the password is right."""
        scheme, _, given = request.headers.get("Authorization", "").partition(" ")
        is_right = hmac.compare_digest(given.strip().encode(), self._expected)
        return self._user if is_right and scheme.lower() == "basic" else None


def allow_all(request: Request, permission: str) -> str:
    """Let in everyone. Only for a page that nobody else can reach."""
    return "local"


class Guard:
    """ASGI middleware that asks `allow` on every route and checks where the request comes from.

    Args:
        allow: Decides who may do what.
        actions: The names of the allowed actions. Empty if the page is read-only.
        payload: Whether payloads may be shown at all.
        hosts: The names under which browsers may reach the page. None accepts all.
    """

    def __init__(
        self, app: ASGIApp, allow: Allow, actions: Collection[str], payload: bool, hosts: Collection[str] | None
    ) -> None:
        self._app = app
        self._allow = allow
        self._actions = actions
        self._payload = payload
        self._hosts = hosts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._app(scope, receive, send)
            return
        if scope["type"] != "http":  # There are no websockets.
            await send({"type": "websocket.close", "code": 1008})
            return
        request, is_answered = Request(scope, receive), False
        new_token = "" if request.cookies.get(TOKEN) else secrets.token_urlsafe(32)

        async def send_safely(message: Message) -> None:
            nonlocal is_answered
            if message["type"] == "http.response.start":
                is_answered = True
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                if new_token:
                    secure = "; Secure" if scope["scheme"] == "https" else ""
                    path = scope.get("root_path") or "/"
                    cookie = f"{TOKEN}={new_token}; Path={path}; HttpOnly; SameSite=Lax{secure}"
                    headers.append("Set-Cookie", cookie)
            await send(message)

        answer = self._check_origin(request) or await self._authorize(request, new_token)
        try:
            await (answer or self._app)(scope, receive, send_safely)
        except Exception:
            # The application has logged the error and shown its number. The server would log it again.
            if not is_answered:
                raise

    def _check_origin(self, request: Request) -> Response | None:
        """Refuse requests that another site may have sent."""
        host = request.headers.get("Host", "")
        if self._hosts is not None and not _is_known(host, self._hosts):
            return _refuse(request, 400, "The page does not know this host name. See --name in `rqfast web --help`.")
        if request.method in ("GET", "HEAD"):
            return None
        if request.method != "POST":
            return _refuse(request, 405, "Only GET and POST are possible.")
        if request.headers.get("Sec-Fetch-Site", "same-origin") != "same-origin":
            return _refuse(request, 403, "Another site has sent this form.")
        if not host or urlsplit(request.headers.get("Origin", "")).netloc.lower() != host.lower():
            return _refuse(request, 403, "Another site has sent this form, or a proxy has changed the header Host.")
        return None

    async def _authorize(self, request: Request, new_token: str) -> Response | None:
        """Ask who the user is and what they may do."""
        permission = VIEW
        if request.method == "POST":
            # `request.url` contains the header Host, which can have any text.
            permission = request.scope["path"].rpartition("/")[2]
            if permission not in self._actions:
                return _refuse(request, 403, "This page is read-only.")
        user = await self._ask(request, permission)
        if user is None:
            if isinstance(self._allow, Password):
                answer = _refuse(request, 401, "The password is missing or wrong.")
                answer.headers["WWW-Authenticate"] = 'Basic realm="rqfast", charset="UTF-8"'
                return answer
            return _refuse(request, 403, "You may not do this.")
        shows_payload = self._payload and await self._ask(request, PAYLOAD) is not None
        token = new_token or request.cookies[TOKEN]
        request.scope["rqfast"] = Access(user, permission, shows_payload, token)
        return None

    async def _ask(self, request: Request, permission: str) -> str | None:
        user = self._allow(request, permission)
        if inspect.isawaitable(user):
            user = await user
        if user is not None and not isinstance(user, str):
            raise TypeError(f"allow must return the name of the user or None, got {type(user).__name__}")
        return user or None


def _is_known(host: str, hosts: Collection[str]) -> bool:
    try:
        name = urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return False
    if name in hosts:
        return True
    # Only a host name can be pointed at another address. "*" stands for all addresses.
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return "*" in hosts


def _refuse(request: Request, status: int, text: str) -> Response:
    client = request.client.host if request.client else "unknown"
    path = escape_control_characters(request.scope["path"])
    log.warning("refused %s %s from %s (%d): %s", request.method, path, client, status, text)
    return PlainTextResponse(f"{text}\n", status)
