"""The facts in the sentences of servers up to version 0.4.0, which send no typed ones.

No other module searches Grey's own messages.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .types import Problem, ResultNote

# The words with which a note begins in the message of a result.
NOTES = {
    "left out: ": "files_left_out",
    "its output files are lost: ": "files_left_out",
    "the task has removed files that stay in your project: ": "files_removed",
    "background processes were killed when the task exited": "processes_killed",
    "new files were dropped: ": "new_files_dropped",
    "caches and environments stay behind unless you name them: ": "caches_skipped",
    "the worker's lease expired": "lease_expired",
    "its worker returned it: ": "returned",
    "its last checkpoint was dropped": "checkpoint_dropped",
}
# Each reason with its code, and its words in the detail of a refusal.
REASONS = (
    ("unknown_field", "invalid_request", " cannot be read: unknown field `"),
    ("blob_not_sent", "invalid_request", " was not sent"),
    ("digest_mismatch", "invalid_request", " were announced"),
    ("digest_mismatch", "invalid_request", "the parts in the bucket do not have the digest "),
    ("content_deleted", "not_retained", " is deleted"),
    ("unknown_endpoint", "not_found", "there is no such endpoint"),
    ("unknown_parameter", "invalid_request", "` is not a parameter of "),
    ("unknown_isolation", "invalid_request", "` is none of none, process-group, pid-namespace"),
)


def notes_in(message: str) -> list[ResultNote]:
    """The notes of a result with this message. Each text reaches up to the next one."""
    starts = sorted((message.index(words), kind) for words, kind in NOTES.items() if words in message)
    if not starts:
        return [{"kind": "remark", "text": message}]
    ends = [*(start for start, _ in starts[1:]), len(message)]
    return [
        {"kind": kind, "text": message[start:end].rstrip(";: ")}
        for (start, kind), end in zip(starts, ends, strict=True)
    ]


def with_notes(found: dict[str, Any]) -> dict[str, Any]:
    """An object of a response, with its notes if it is a result. Labels can have any keys, but only texts as values."""
    if found.get("message") and "notes" not in found and isinstance(found.get("stdout"), dict):
        found["notes"] = notes_in(found["message"])
    return found


def complete(problem: Problem) -> None:
    """Add the members of a refusal that its server has only put into words."""
    detail = str(problem["detail"])
    for reason, code, words in REASONS:
        if code == problem["code"] and words in detail:
            problem.setdefault("reason", reason)
    if found := re.search(" cannot be read: unknown field `([^`]*)", detail):
        problem.setdefault("field", found[1])
    if found := re.search(r"key was used for job (\S+)", detail):
        problem.setdefault("job", found[1])
    if found := re.match(r"line (\d+)[ :](?!of the list)", detail):
        problem.setdefault("line", int(found[1]))
