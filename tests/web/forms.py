"""Fills in the forms of a page, as a browser does."""

from __future__ import annotations

from html.parser import HTMLParser
from typing import Any

ORIGIN = "http://localhost"


class _Forms(HTMLParser):
    """Collects the forms of a page by the text of their button."""

    def __init__(self) -> None:
        super().__init__()
        self.forms: dict[str, tuple[str, dict[str, str]]] = {}
        self._form: tuple[str, dict[str, str]] = ("", {})
        self._in_button = False

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = {name: value or "" for name, value in attrs}
        if tag == "form":
            self._form = values["action"], {}
        elif tag == "input" and values.get("type") != "checkbox":
            self._form[1][values["name"]] = values.get("value", "")
        self._in_button = tag == "button"

    def handle_data(self, data: str) -> None:
        if self._in_button:
            self.forms.setdefault(data, self._form)
            self._in_button = False


def forms_of(html: str) -> dict[str, tuple[str, dict[str, str]]]:
    """Return the address and the fields of each form."""
    parser = _Forms()
    parser.feed(html)
    return parser.forms


def press(page: Any, path: str, button: str, **headers: str) -> Any:
    """Open a page and press the first button with this text. Return the next page."""
    return send(page, page.get(path).text, button, **headers)


def send(page: Any, html: str, button: str, **headers: str) -> Any:
    """Press a button of a page that is already open."""
    address, fields = forms_of(html)[button]
    return page.post(address, data=fields, headers={"Origin": ORIGIN} | headers)
