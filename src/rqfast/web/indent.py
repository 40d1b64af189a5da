"""Indents payloads for people."""

from __future__ import annotations

import re

# The end of a string may have been cut off.
_TOKEN = re.compile(r'"(?:[^"\\]|\\.?)*+"?|\{\s*+\}|\[\s*+\]|[][{},:]|[^][{},:"]+', re.DOTALL)
MAX_DEPTH = 12


def indent_json(text: str) -> str:
    """Indent JSON or the beginning of it. Parsing it would change numbers and drop repeated keys."""
    if not text.lstrip().startswith(("{", "[")):
        return text
    parts, depth = [], 0
    for token in _TOKEN.findall(text):
        depth += (token in ("{", "[")) - (token in ("}", "]"))
        new_line = "\n" + "  " * min(depth, MAX_DEPTH)
        if token in ("{", "[", ","):
            parts.append(token + new_line)
        elif token in ("}", "]"):
            parts.append(new_line + token)
        else:
            parts.append(": " if token == ":" else token.strip())
    return "".join(parts)
