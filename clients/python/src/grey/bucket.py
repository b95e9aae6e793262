"""Uploads to the bucket of a cluster, at addresses that its leader signs."""

from __future__ import annotations

import hashlib
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from typing import IO, TYPE_CHECKING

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
        self._is_usable = self._send(file, begin, blob)
        file.seek(begin + size_bytes if self._is_usable else begin)
        return blob if self._is_usable else None

    def _send(self, file: IO[bytes], begin: int, blob: BlobCreated) -> bool:
        checked_bytes, tries = 0, 0
        while True:
            answer: BlobParts = self._transport.json("POST", "/v1/blobs/parts", json_body=blob, repeatable=True)
            if answer["size_bytes"] == blob["size_bytes"]:
                return True
            tries = tries + 1 if answer["size_bytes"] == checked_bytes else 1
            checked_bytes = answer["size_bytes"]
            if tries > _TRIES:
                return False
            with ThreadPoolExecutor(_CONCURRENT_PARTS) as pool:
                for part in answer["parts"][:_CONCURRENT_PARTS]:
                    file.seek(begin + part["offset"])
                    # The next answer tells which parts have arrived.
                    pool.submit(_put, part["url"], file.read(part["size_bytes"]))
