"""The entry of the launcher: its argument selects what the process does."""

from __future__ import annotations

import _pickle
import os
import sys

from .batch import opened, results_so_far, run_all, wait_for
from .exits import exit_now, without_threads
from .formats import CALLS, HOLD, PEEK, SERVE, SPLIT, Calls
from .session import hold, serve
from .streams import Streams


def main() -> int:
    """Run the calls of the task. Returns the exit status."""
    out = os.environ["GREY_OUT"] + "/"
    if sys.argv[1] in (SPLIT, PEEK):
        return results_so_far(out, float(sys.argv[2]), may_stop=sys.argv[1] == SPLIT)
    if sys.argv[1] == HOLD:
        return hold(out)
    if sys.argv[1] == SERVE:
        serve(out)
        return without_threads(0)
    with opened(CALLS) as calls:
        head = Calls(*_pickle.load(calls))
        streams = Streams(len(head.sizes))
        # Calls that share a task have a process of their own, so that its end loses no results.
        if len(head.sizes) == 1:
            return without_threads(run_all(head, calls, out, streams))
        process = os.fork()
        status = wait_for(process, out, streams) if process else run_all(head, calls, out, streams)
    # Python's own end takes longer than many calls. `multiprocessing` ends its processes in the same way.
    return exit_now(status, has_run_calls=not process)
