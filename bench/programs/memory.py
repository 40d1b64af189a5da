"""Print the peak memory and result size of `publish_many`: `python -m bench.programs.memory URL MESSAGES [NAME]`."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from rqfast import connect

from ..harness.events import Work

STATUS = Path("/proc/self/status")
# Ten million standard events would need several GB on each node.
SIZE = 60


def peak_memory() -> int:
    """Return the most memory that this process has used, in bytes."""
    # getrusage would include the peak of the process that started this one.
    return int(re.findall(r"VmHWM:\s*(\d+)", STATUS.read_text())[0]) * 1024


def main(url: str, messages: int, resume: str | None = None) -> None:
    """Publish from a generator, with this name for `resume=`, and print both sizes in bytes."""
    with connect(url) as queue:
        ids = queue.publish_many(Work(messages, 1000, SIZE).rows(), resume=resume)
    assert len(ids) == messages
    print(peak_memory(), sys.getsizeof(ids) + (sum(map(sys.getsizeof, ids)) if isinstance(ids, list) else 0))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), *sys.argv[3:])
