"""Print the peak memory of a loop of `publish_soon`: `python -m bench.programs.buffer URL BYTES MESSAGES`."""

from __future__ import annotations

import sys

from rqfast import connect

from .memory import peak_memory


def main(url: str, size: int, messages: int) -> None:
    """Publish faster than any database. Headers and an emoji are what needs the most memory."""
    with connect(url) as queue:
        for number in range(messages):
            queue.publish_soon(f"g{number % 10}", {"text": "\N{GRINNING FACE}" + "x" * size}, headers={"n": number})
    print(peak_memory())


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
