"""Saves the files that a call has kept."""

from __future__ import annotations

import functools
import hashlib
import os
import stat
import time
from typing import TYPE_CHECKING

from grey.client import downloaded
from grey.errors import GreyError
from grey.files.landing import Landing
from grey.files.merkle import Merkle
from grey.output_archive import output_entries
from grey.worker.formats import KEPT_RESULT, RESULT

from .results import Place

if TYPE_CHECKING:
    from pathlib import Path

    from grey.client import Client
    from grey.files.originals import Originals
    from grey.types import FileStatus

# An empty file of this name stands for an empty directory in a list of files.
DIRECTORY_MARK = ".grey-directory"
KEPT_POLL_SECONDS = 0.2


def kept_place(client: Client, task: str, originals: Originals) -> Place:
    """Wait until the files of a cancelled call have arrived, or are lost with its worker."""
    client.wait_task(task)
    while (status := client.task(task)).get("awaits_files"):
        time.sleep(KEPT_POLL_SECONDS)
    # The task may have finished just before its cancel.
    if not (kept := status.get("kept") or status.get("result")):
        return Place(task)
    files = [file for file in kept["files"] if file["path"] not in (RESULT, KEPT_RESULT)]
    directory = kept.get("directory")
    return Place(task, files, directory["digest"] if directory else None, originals)


def save_files(client: Client, place: Place, top: Path) -> list[Path]:
    """Write the files below a directory, and return their paths."""
    with Landing(top, place.originals) as landing:
        if place.directory:
            downloaded(functools.partial(save_directory, client, place, landing))
        # A local symlink stays if the file behind it is the same in the end, so that one comes first.
        for file in sorted(place.files, key=lambda file: (top / path_of(file)).is_symlink()):
            downloaded(functools.partial(save_file, client, place.task, file, landing))
    return list(landing.saved)


def path_of(file: FileStatus) -> str:
    """The exact path of a listed file, also if it is not UTF-8."""
    return os.fsdecode(bytes.fromhex(exact)) if (exact := file.get("path_hex")) else file["path"]


def save_file(client: Client, task: str, file: FileStatus, landing: Landing) -> None:
    """Save a file of the result's list."""
    parent, _, name = (path := path_of(file)).rpartition("/")
    if parent and name == DIRECTORY_MARK and not (file["size_bytes"] or file["executable"]):
        landing.directory(parent)
        return
    pieces = client.transport.request("GET", f"/v1/tasks/{task}/outputs/{file['number']}").pieces()
    landing.file(path, pieces, file["digest"], is_executable=file["executable"])


def save_directory(client: Client, place: Place, landing: Landing) -> None:
    """Save a result that is a directory, and compare it with its digest."""
    merkle = Merkle()
    for member, pieces in output_entries(client.transport, place.task):
        path, is_executable = os.fsencode(member.name), bool(member.mode & stat.S_IXUSR)
        if member.isdir():
            landing.directory(member.name)
            merkle.add_directory(path)
        elif member.issym():
            landing.link(member.name, member.linkname)
            merkle.add_link(path, os.fsencode(member.linkname))
        elif member.name in (RESULT, KEPT_RESULT):
            digest = hashlib.sha256()
            for piece in pieces:
                digest.update(piece)
            merkle.add_file(path, digest.hexdigest(), member.size, is_executable=is_executable)
        else:
            saved = landing.file(member.name, pieces, None, is_executable=is_executable)
            merkle.add_file(path, *saved, is_executable=is_executable)
    if merkle.finish() != place.directory:
        raise GreyError(f"the files of task {place.task} do not match the digest in its result")
