"""Gets the results so far of a slow task with several calls, and takes out the calls that wait in it."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from grey.errors import GreyError
from grey.futures.results import Place
from grey.shipping import pickling
from grey.shipping.bundle import LAUNCHER
from grey.worker.formats import CONTINUES, PEEK, SPLIT

from .calls import Task, divide_output, has_cancelled_call, is_cancelled

if TYPE_CHECKING:
    from grey.client import Client

    from .state import State

# A task with several calls that takes longer than this returns the results so far, and the calls that wait.
SPLIT_SECONDS = 1.0


def split_task(client: Client, state: State, number: int, task: Task) -> None:
    """Get the results so far of a slow task. If one of its calls takes long, the others leave the task."""
    packing, must_end = task.function.packing, has_cancelled_call(task)
    # A chunk of the caller's size stays whole, unless one of its calls has to be ended.
    argument = PEEK if packing.fixed and not must_end else SPLIT
    import_seconds = 0.0 if must_end else packing.import_seconds
    python = task.function.surroundings.python if task.function.surroundings else ""
    try:
        ended = client.exec(f"t{number}", [python, LAUNCHER, argument, str(import_seconds)])
    except GreyError:  # It waits for a worker, or ends now, or its worker has no such programs.
        return
    if ended.exit_code not in (0, CONTINUES):
        return
    outcomes, content = pickling.read_index(ended.stdout), memoryview(ended.stdout)
    with state.changed:
        if state.tasks.get(number) is not task:
            return
        early, rest = list(zip(task.calls, outcomes, strict=False)), []
        divide_output(task.calls if ended.exit_code == 0 else task.calls[: len(outcomes) + 1], outcomes)
        if ended.exit_code == 0:
            # The call after those that have ended can be running.
            rest = task.calls[len(outcomes) + 1 :]
            del task.calls[len(outcomes) + 1 :]
            # The same call must not make the tasks of the others small again.
            if not task.is_split:
                packing.slow(SPLIT_SECONDS)
            task.is_split = True
    state.give_back(task, rest)
    for call, outcome in early:
        pickled = content[outcome.begin : outcome.begin + outcome.size]
        if len(pickled) == outcome.size and not call.future.done():
            call.future.settle(outcome, content, Place.of_value(f"t{number}", bytes(pickled)))
    with contextlib.suppress(GreyError):
        if is_cancelled(task):
            client.cancel_task(f"t{number}")
        elif task.is_split and (timeout := task.function.request.get("timeout_ms")):
            # The timeout of the task was that of several calls.
            client.set_task_timeout(f"t{number}", timeout / 1000 + time.monotonic() - task.sent_at)
