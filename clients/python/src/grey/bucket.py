"""Uploads to the bucket of a cluster, at addresses that its leader signs."""

from __future__ import annotations

import contextlib
import hashlib
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from typing import IO, TYPE_CHECKING

from .files.memory import records_directory

if TYPE_CHECKING:
    from .transport import Transport
    from .types import BlobCreated, BlobParts

# A smaller blob goes through a server, which takes fewer requests.
MIN_DIRECT_BYTES = 1 << 20
_PIECE_BYTES = 1 << 20
_CONCURRENT_PARTS = 3
# Rounds without progress, after which a server has to take the blob.
_TRIES = 3
_TIMEOUT_S = 60
_PROBE_TIMEOUT_S = 5
# For this time after a probe has failed, programs probe only for a blob of this size. `grey` shares these notes.
_NOTE_LIFETIME_S = 3600
_WORTH_A_PROBE_BYTES = 64 << 20


def _answers(url: str) -> bool:
    """Whether the bucket answers at all. The request has no signature, so a refusal counts."""
    request = urllib.request.Request(url.partition("?")[0], method="HEAD")  # noqa: S310
    try:
        urllib.request.urlopen(request, timeout=_PROBE_TIMEOUT_S).close()  # noqa: S310
    except urllib.error.HTTPError as refusal:
        refusal.close()
    except (OSError, HTTPException):
        return False
    return True


def _has_way(url: str, size_bytes: int) -> bool:
    """Whether this machine reaches the bucket. A firewall that drops packets would cost each program minutes."""
    if not url.startswith(("https://", "http://")):
        return False
    if not (directory := records_directory("silent-buckets")):
        return _answers(url)
    note = directory / hashlib.sha256(url.split("/")[2].encode()).hexdigest()
    with contextlib.suppress(OSError):
        if size_bytes < _WORTH_A_PROBE_BYTES and 0 <= time.time() - note.stat().st_mtime < _NOTE_LIFETIME_S:
            return False
    has_way = _answers(url)
    with contextlib.suppress(OSError):
        if has_way:
            note.unlink()
        else:
            note.write_text("\n", encoding="ascii")
    return has_way


def _put(url: str, content: bytes) -> bool:
    if not url.startswith(("https://", "http://")):
        return False
    request = urllib.request.Request(url, content, {"Content-Type": "application/octet-stream"}, method="PUT")  # noqa: S310
    try:
        urllib.request.urlopen(request, timeout=_TIMEOUT_S).close()  # noqa: S310
    except (OSError, HTTPException):
        return False
    return True


class Bucket:
    """The way to a cluster's bucket, if the cluster has one and this machine reaches it."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._is_usable: bool | None = None
        self._has_way = False

    def upload(self, file: IO[bytes], size_bytes: int) -> BlobCreated | None:
        """Write the rest of a file. Return None, with the file at its position, if a server has to take it."""
        if size_bytes < MIN_DIRECT_BYTES:
            return None
        if self._is_usable is None:
            answer = self._transport.json("POST", "/v1/blobs/missing", json_body={"digests": []}, repeatable=True)
            self._is_usable = bool(answer.get("has_bucket"))
        if not self._is_usable:
            return None
        begin, digest = file.tell(), hashlib.sha256()
        for offset in range(0, size_bytes, _PIECE_BYTES):
            digest.update(file.read(min(_PIECE_BYTES, size_bytes - offset)))
        blob: BlobCreated = {"digest": digest.hexdigest(), "size_bytes": size_bytes}
        is_sent = self._send(file, begin, blob)
        file.seek(begin + size_bytes if is_sent else begin)
        return blob if is_sent else None

    def _send(self, file: IO[bytes], begin: int, blob: BlobCreated) -> bool:
        checked_bytes, tries = 0, 0
        while True:
            answer: BlobParts = self._transport.json("POST", "/v1/blobs/parts", json_body=blob, repeatable=True)
            if answer["size_bytes"] == blob["size_bytes"]:
                return True
            tries = tries + 1 if answer["size_bytes"] == checked_bytes else 1
            checked_bytes = answer["size_bytes"]
            if tries > _TRIES:
                self._is_usable = False
                return False
            if answer["parts"] and not self._has_way:
                self._has_way = _has_way(answer["parts"][0]["url"], blob["size_bytes"])
                if not self._has_way:
                    return False
            with ThreadPoolExecutor(_CONCURRENT_PARTS) as pool:
                for part in answer["parts"][:_CONCURRENT_PARTS]:
                    file.seek(begin + part["offset"])
                    # The next answer tells which parts have arrived.
                    pool.submit(_put, part["url"], file.read(part["size_bytes"]))
