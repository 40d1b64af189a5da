"""Reads the forms of the page, and writes their hidden fields."""

from __future__ import annotations

import hmac
from collections.abc import Iterator, Mapping
from urllib.parse import parse_qsl, quote, unquote

from starlette.exceptions import HTTPException
from starlette.requests import Request

from .security import TOKEN

MAX_FORM, MAX_FIELDS = 1 << 20, 1000
# Decoding a form of nothing but percent signs would take over 100 times its size in memory.
MAX_ESCAPES = 50_000
TOO_LARGE = (
    f"A form can have at most {MAX_FORM:,} bytes, {MAX_FIELDS:,} fields and {MAX_ESCAPES:,} escaped bytes. "
    "Nothing was changed."
)
# Browsers change the line breaks of a field. So such a value is percent-encoded, and its name gets this ending.
QUOTED = "_quoted"


def hidden_fields(fields: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yield names and values that a browser sends back unchanged."""
    for name, value in fields.items():
        if value is not None and (text := str(value)):
            yield (name, text) if text.isprintable() else (name + QUOTED, quote(text))


async def read_form(request: Request) -> dict[str, str]:
    """Return the fields of a form. Refuse it unless it comes from a page that this browser has loaded."""
    body = bytearray()
    async for chunk in request.stream():
        if len(body) + len(chunk) > MAX_FORM:
            raise HTTPException(413, TOO_LARGE)
        body += chunk
    if body.count(b"&") >= MAX_FIELDS or body.count(b"%") > MAX_ESCAPES:
        raise HTTPException(413, TOO_LARGE)
    form = {
        name.removesuffix(QUOTED): unquote(value) if name.endswith(QUOTED) else value
        for name, value in parse_qsl(body.decode("utf-8", "replace"), keep_blank_values=True)
    }
    expected = request.cookies.get(TOKEN, "")
    if not expected or not hmac.compare_digest(form.pop("token", "").encode(), expected.encode()):
        raise HTTPException(403, "This form is too old. Go back, reload the page and try again.")
    return form
