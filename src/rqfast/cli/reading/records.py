"""Records, and the rules that all formats share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ...errors import RqfastError
from ...validation import MAX_EVENT

# A whole message also has a group, headers and other options.
MAX_RECORD = MAX_EVENT + (128 << 10)
TOO_LARGE = f"a record must have at most {MAX_EVENT >> 20} MiB, the size of a message"
WRONG_ENCODING = "the text is not in UTF-8, or is damaged; name its encoding, as in --encoding cp1252"

# The number for --skip and --resume, the JSON text, and the line where the record begins.
Record = tuple[int, bytes, int]
# The number up to which the input was read, and the records since the last chunk.
Chunk = tuple[int, list[Record]]


class InvalidRecord(RqfastError):
    """A place in the input that cannot be read."""

    def __init__(self, line: int, cause: str) -> None:
        super().__init__(f"line {line}: {cause}")


def split_lines(blocks: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Yield the complete lines of each block, with their line ends."""
    count, rest = 0, bytearray()
    for block in blocks:
        lines = block.splitlines(keepends=True)
        tail = lines.pop() if lines and not block.endswith((b"\n", b"\r")) else b""
        if len(rest) + len(lines[0] if lines else tail) > MAX_RECORD:
            raise InvalidRecord(count + 1, TOO_LARGE)
        if lines:
            lines[0] = bytes(rest + lines[0])
            rest.clear()
            count += len(lines)
            yield lines
        rest += tail
    # `copy` of Windows ends a file with Ctrl-Z.
    if rest.strip(b" \t\x1a"):
        yield [bytes(rest.removesuffix(b"\x1a"))]


def spellings(name: str, names: Iterable[str]) -> list[str]:
    """Return the names that differ from `name` at most in letter case and surrounding spaces."""
    wanted = name.strip().casefold()
    return [one for one in names if one.strip().casefold() == wanted]
