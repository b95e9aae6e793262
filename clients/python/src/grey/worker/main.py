"""The entry of the launcher: its argument selects what the process does."""

from __future__ import annotations

import os
import sys
from binascii import a2b_base64

from .exits import exit_now
from .formats import BATCH_FILE, BATCH_VARIABLE, SERVE
from .loading import WORK
from .runner import Runner
from .streams import Streams
from .supervisor import Supervisor

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import NoReturn


def own_batch() -> bytes:
    """The batch of a task with a single call."""
    if inline := os.environ.pop(BATCH_VARIABLE, None):
        return a2b_base64(inline)
    with open(f"{WORK}/{BATCH_FILE}", "rb") as file:  # noqa: PTH123
        return file.read()


def main() -> NoReturn:
    """Run the task. Python's own end takes longer than many calls, so this ends it as `multiprocessing` does."""
    out = os.environ["GREY_OUT"]
    if sys.argv[1] == SERVE:
        exit_now(Supervisor(out, *map(float, sys.argv[3:])).run(), has_run_calls=False)
    runner = Runner(out, Streams())
    runner.run_batch(own_batch(), lambda: True)
    exit_now(int(runner.has_failed), has_run_calls=True)
