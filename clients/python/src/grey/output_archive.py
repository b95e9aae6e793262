"""Reads a result that has a directory instead of a list of files. The cluster sends it as a tar archive."""

from __future__ import annotations

import contextlib
import io
import tarfile
from typing import IO, TYPE_CHECKING, cast

from .transport import PIECE_BYTES, BrokenBodyError

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from .transport import Transport


class Body(io.RawIOBase):
    """The pieces of a response as a file."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces

    def read(self, _size: int = -1) -> bytes:
        """The next piece, whatever its size. `tarfile` keeps the rest."""
        return next(self._pieces, b"")


def output_entries(
    transport: Transport, task: str, attempt: int | None = None
) -> Generator[tuple[tarfile.TarInfo, Iterator[bytes]], None, None]:
    """Each entry with its content, which is gone when the next one is asked for."""
    response = transport.request("GET", f"/v1/tasks/{task}/outputs", query={"attempt": attempt})

    def pieces(file: IO[bytes] | None) -> Iterator[bytes]:
        with as_broken(task):
            while file and (piece := file.read(PIECE_BYTES)):
                yield piece

    body = cast("IO[bytes]", Body(response.pieces()))
    with contextlib.closing(response), as_broken(task), tarfile.open(fileobj=body, mode="r|") as archive:
        for member in archive:
            yield member, pieces(archive.extractfile(member) if member.isfile() else None)


@contextlib.contextmanager
def as_broken(task: str) -> Iterator[None]:
    """Treat an archive that ends early like a broken connection."""
    try:
        yield
    except tarfile.TarError as error:
        raise BrokenBodyError(f"the archive with the outputs of task {task} is incomplete: {error}") from error
