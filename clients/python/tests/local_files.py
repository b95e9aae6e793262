"""Helpers for tests that write local files."""

from __future__ import annotations

import os
import time
from pathlib import Path

SECOND_NS = 10**9
# The ticks of the clock of files, as `grey-files` assumes them. The coarse one is for times without a fraction.
FINE_TICK_NS = 20_000_000
COARSE_TICK_NS = 2 * SECOND_NS


def write(top, files):
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)


def write_in_disguise(path, text):
    """Write a file with a fixed time, as unpacking an archive does."""
    path.write_text(text)
    os.utime(path, (1_600_000_000, 1_600_000_000))


def settle(top):
    """Wait until the tick of the last change below a directory is over, so that its stamps are reliable."""
    times = [path.lstat().st_ctime_ns for path in (top, *top.rglob("*"))]
    end = max(one + (FINE_TICK_NS if one % SECOND_NS else COARSE_TICK_NS) for one in times)
    while time.time_ns() <= end:
        time.sleep(0.005)


def read(path):
    return Path(path).read_text()


# The files by which Git takes a directory for a repository.
REPOSITORY = {".git/HEAD": "", ".git/objects/none": "", ".git/refs/none": ""}
