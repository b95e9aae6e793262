"""Has the sidecar save the files that calls have left, by the rules of every command."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from grey.errors import ConflictError
from grey.frames import error_of, read_path, warn, written_path
from grey.shipping.values import InFile

if TYPE_CHECKING:
    from collections.abc import Sequence

    from grey.shipping.snapshots import Snapshot
    from grey.shipping.values import Value
    from grey.sidecar import Response
    from grey.transport import Transport


class Left(NamedTuple):
    """The files that a call has left."""

    snapshot: Snapshot
    submitted_ns: int
    name: str
    """The name of its directory in `grey-kept`, if calls conflict."""
    source: bytes | Value | str
    """The list that its process has sent, or the task whose result has them."""


def save(transport: Transport, calls: Sequence[Left], **place: object) -> Response:
    """Save the files of calls with the same snapshot."""
    described = []
    for call in calls:
        one: dict[str, object] = {"name": call.name, "submitted_ns": call.submitted_ns}
        if isinstance(call.source, bytes):
            one["size_bytes"] = len(call.source)
        elif isinstance(call.source, InFile):
            one["path"] = call.source.path
        else:
            one["task"] = call.source
        described.append(one)
    # A later snapshot with the same files can replace it at any time.
    state = calls[0].snapshot.state
    request = {"call": "save", "snapshot": state.path, "calls": described, **place}
    return transport.call(request, lambda: [call.source for call in calls if isinstance(call.source, bytes)])


def conflicts_in(pairs: Sequence[Any]) -> dict[Path, Path]:
    """The local paths in an answer, each with the place of the call's version."""
    return {Path(read_path(local)): Path(read_path(kept)) for local, kept in pairs}


def save_files(transport: Transport, left: Left, directory: Path) -> list[Path]:
    """Write the files of one call below a directory, and return their paths."""
    setup = left.snapshot.setup
    start = setup.members.get("workdir", "")
    whole = directory.absolute()
    response = save(transport, [left], directory=written_path(whole), start=start, patterns=setup.outputs or ["**"])
    for notice in response.notices:
        warn(notice["text"])
    for failure in response.answer["failures"].values():
        raise error_of(failure)
    if conflict := response.answer["conflict"]:
        conflicts = conflicts_in(response.answer["conflicts"]).items()
        given = {directory / local.relative_to(whole): directory / kept.relative_to(whole) for local, kept in conflicts}
        raise ConflictError(str(error_of(conflict)), given)
    return [directory / read_path(name) for name in response.answer["saved"]]
