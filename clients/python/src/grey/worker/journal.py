"""The result file of a task: the records of its calls, in the order in which they were written."""

from __future__ import annotations

import _pickle
import _thread
import os

from .formats import LOG, PROTOCOL, RECORD

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any

    from .formats import Ends


def write_all(file: int, pieces: Iterable[Any]) -> None:
    """Write whole pieces. Linux writes at most 2 GiB at once."""
    for piece in pieces:
        written = os.write(file, piece)
        while written < len(piece):
            written += os.write(file, memoryview(piece)[written:])


class Journal:
    """Appends records. The threads of a call can log while its result is written."""

    def __init__(self, path: str) -> None:
        self.file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        self.size = 0
        self.lock = _thread.allocate_lock()

    def add(self, kind: bytes, pieces: list[Any], ends: Ends = (0, 0)) -> None:
        """Append a record."""
        size = sum(map(len, pieces))
        head = RECORD.pack(kind, size, *ends)
        with self.lock:
            write_all(self.file, [head + pieces[0]] if len(pieces) == 1 else [head, *pieces])
            self.size += len(head) + size

    def note(self, kind: bytes, value: object, ends: Ends = (0, 0)) -> None:
        """Append a record with plain data."""
        self.add(kind, [_pickle.dumps(value, PROTOCOL)], ends)


def forward_logs(journal: Journal, levels: dict[str, int]) -> None:
    """Let the program's handlers get the records of `logging`. Warnings also go to the task's stderr."""
    import logging  # noqa: PLC0415

    process, plain = os.getpid(), (int, float, str, bool, type(None))

    class Forwarding(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            try:
                if logging.lastResort and record.levelno >= logging.lastResort.level:
                    logging.lastResort.handle(record)
                # This sets the text of its exception.
                self.format(record)
                members = {name: value if type(value) in plain else str(value) for name, value in vars(record).items()}
                # A child of the call cannot share the journal's lock.
                if os.getpid() == process:
                    journal.note(LOG, members | {"msg": record.getMessage(), "args": None, "exc_info": None})
            except Exception:  # noqa: BLE001 - as the handlers of `logging` do
                self.handleError(record)

    for name, level in levels.items():
        logging.getLogger(name).setLevel(level)
    logging.getLogger().addHandler(Forwarding())
