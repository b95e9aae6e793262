"""Uploads content that the cluster lacks, and makes sure that it still has its digest."""

from __future__ import annotations

import os
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Protocol

from grey.client import MAX_PAGE, digest_of
from grey.files.bounded import bounded
from grey.files.stamps import changed

if TYPE_CHECKING:
    from collections.abc import Mapping

    from grey.client import Client

# A blob is uploaded again after this time. The cluster keeps it for at least a day.
UPLOAD_SECONDS = 12 * 3600


class Reference(NamedTuple):
    """Content by its digest."""

    digest: str
    size_bytes: int


def reference_of(content: bytes) -> Reference:
    """The digest and the size of bytes."""
    return Reference(digest_of(content), len(content))


class OnDisk(Protocol):
    """Content that is read again for its upload."""

    def upload(self, client: Client, expected: Reference) -> None:
        """Raises `ConfigurationError` with the name of a file that has changed."""

    def release(self) -> None:
        """Drop temporary files. It can still be uploaded afterwards."""


class LargeFile(NamedTuple):
    """A file that is a blob of its own."""

    path: bytes

    def upload(self, client: Client, expected: Reference) -> None:
        """It arrives only if 2 readings agree. A log that has grown meanwhile arrives as it was."""
        try:
            with Path(os.fsdecode(self.path)).open("rb") as file:
                digest = client.upload(bounded(file, expected.size_bytes))["digest"]
        except FileNotFoundError:
            digest = None
        if digest != expected.digest:
            raise changed(self.path)

    def release(self) -> None:
        """It has no temporary file."""


class Uploads:
    """The blobs that one executor has found in the cluster, or has put there."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._times: dict[str, float] = {}

    def forget(self) -> None:
        """Upload everything again, if the cluster lacks it."""
        self._times = {}

    def ensure(self, parts: Mapping[Reference, bytes | OnDisk]) -> None:
        """Upload those of these parts that the cluster lacks."""
        with self._lock:
            now, times = time.monotonic(), self._times
            unknown = [one for one in parts if now - times.get(one.digest, -UPLOAD_SECONDS) >= UPLOAD_SECONDS]
            for begin in range(0, len(unknown), MAX_PAGE):
                page = unknown[begin : begin + MAX_PAGE]
                missing = set(self._client.missing_blobs(one.digest for one in page))
                for one in page:
                    if one.digest in missing:
                        part = parts[one]
                        self._client.upload(part) if isinstance(part, bytes) else part.upload(self._client, one)
                    times[one.digest] = now
            for part in parts.values():
                if not isinstance(part, bytes):
                    part.release()
