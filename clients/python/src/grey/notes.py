"""What the notes of a result mean."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .types import TaskResult

# Any other kind may mean a loss, also one of a later version: a needless warning does less harm than a missing one.
HARMLESS = frozenset(
    {"new_files_dropped", "caches_skipped", "lease_expired", "returned", "checkpoint_dropped", "remark"}
)


def is_incomplete(result: TaskResult) -> bool:
    """Whether a result may lack something that its command would have left in a shell."""
    return any(note["kind"] not in HARMLESS for note in result.get("notes", ()))
