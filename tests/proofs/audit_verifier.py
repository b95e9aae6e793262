"""Verifies audit exports of Grey offline. Written from docs/reference/proof-format.md alone.

    python3 audit_verifier.py --root root.json EXPORT...

It prints a line of JSON for each file. Exit status: 0 every file holds, 1 one does not.
"""

from __future__ import annotations

import argparse
import base64
import binascii
import functools
import hashlib
import json
import re
import sys
from collections.abc import Callable, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, NoReturn

MAX_INTEGER = 2**53 - 1
MAX_ISSUERS = 8
MAX_SIGNATURES = 64

CERTIFICATE_TYPE = "application/vnd.grey.certificate.v1+json"


class Refused(Exception):
    """The reason why a file does not hold."""


def ensure(holds: bool, reason: str) -> None:
    if not holds:
        raise Refused(reason)


# Ed25519 (RFC 8032), with the strict rules of the page.

P = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, P) % P
ROOT_OF_MINUS_1 = pow(2, (P - 1) // 4, P)

Point = tuple[int, int, int, int]
"""Extended coordinates: x = X/Z, y = Y/Z, x·y = T/Z."""

NEUTRAL: Point = (0, 1, 1, 0)


def add(left: Point, right: Point) -> Point:
    a = (left[1] - left[0]) * (right[1] - right[0]) % P
    b = (left[1] + left[0]) * (right[1] + right[0]) % P
    c = 2 * left[3] * right[3] * D % P
    d = 2 * left[2] * right[2] % P
    e, f, g, h = b - a, d - c, d + c, b + a
    return (e * f % P, g * h % P, f * g % P, e * h % P)


def times(point: Point, factor: int) -> Point:
    product = NEUTRAL
    while factor:
        if factor & 1:
            product = add(product, point)
        point = add(point, point)
        factor >>= 1
    return product


def is_same(left: Point, right: Point) -> bool:
    return (left[0] * right[2] - right[0] * left[2]) % P == 0 and (
        left[1] * right[2] - right[1] * left[2]
    ) % P == 0


def point_of(data: bytes) -> Point:
    """Decodes a point, and refuses those of small order."""
    number = int.from_bytes(data, "little")
    sign, y = number >> 255, number & (2**255 - 1)
    ensure(len(data) == 32 and y < P, "a point of Ed25519 is not encoded")
    square = (y * y - 1) * pow(D * y * y + 1, -1, P) % P
    x = pow(square, (P + 3) // 8, P)
    if x * x % P != square:
        x = x * ROOT_OF_MINUS_1 % P
    ensure(
        x * x % P == square and not (x == 0 and sign),
        "a point of Ed25519 is not on the curve",
    )
    if x & 1 != sign:
        x = P - x
    point = (x, y, 1, x * y % P)
    ensure(
        not is_same(times(point, 8), NEUTRAL), "a point of Ed25519 has a small order"
    )
    return point


BASE = point_of((4 * pow(5, -1, P) % P).to_bytes(32, "little"))


@functools.cache
def check_signature(key: bytes, message: bytes, signature: bytes) -> None:
    ensure(len(signature) == 64, "a signature has another length than 64 bytes")
    scalar = int.from_bytes(signature[32:], "little")
    ensure(scalar < ORDER, "a signature has a second encoding")
    public, commitment = point_of(key), point_of(signature[:32])
    challenge = (
        int.from_bytes(
            hashlib.sha512(signature[:32] + key + message).digest(), "little"
        )
        % ORDER
    )
    ensure(
        is_same(times(BASE, scalar), add(commitment, times(public, challenge))),
        "a signature is invalid",
    )


# Encodings of the page.


def sha256(*parts: bytes) -> bytes:
    return hashlib.sha256(b"".join(parts)).digest()


def canonical(value: object) -> bytes:
    return json.dumps(
        value, ensure_ascii=False, separators=(",", ":"), sort_keys=True
    ).encode()


def signed_bytes(kind: str, body: bytes) -> bytes:
    return b"DSSEv1 %d %s %d %s" % (len(kind.encode()), kind.encode(), len(body), body)


# Strict reading of JSON. A reader checks a value and returns it as the verifier needs it.

Reader = Callable[[object], Any]


def unique(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members = dict(pairs)
    ensure(len(members) == len(pairs), "an object has a member twice")
    return members


def no_number(text: str) -> NoReturn:
    raise Refused(f"{text} is not an integer from 0 to 2^53 - 1")


def integer_of(text: str) -> int:
    return no_number(text) if text.startswith("-") or len(text) > 16 else int(text)


def parse(data: bytes) -> object:
    try:
        value = json.loads(
            data.decode(),
            object_pairs_hook=unique,
            parse_int=integer_of,
            parse_float=no_number,
            parse_constant=no_number,
        )
        canonical(value)  # It refuses halves of surrogate pairs.
        return value
    except (ValueError, RecursionError) as error:
        raise Refused(f"it is no JSON: {error}") from None


def text(value: object) -> str:
    if not isinstance(value, str):
        raise Refused(f"{value!r:.80} is not a string")
    return value


def integer(value: object) -> int:
    if not isinstance(value, int) or isinstance(value, bool) or value > MAX_INTEGER:
        raise Refused(f"{value!r:.80} is not an integer from 0 to 2^53 - 1")
    return value


def small_integer(value: object) -> int:
    ensure(integer(value) < 2**32, f"{value} is not below 2^32")
    return integer(value)


def digest(value: object) -> bytes:
    ensure(
        re.fullmatch("[0-9a-f]{64}", text(value)) is not None,
        f"{value!r:.80} is not a digest",
    )
    return bytes.fromhex(text(value))


def time(value: object) -> int:
    """Milliseconds since 1970."""
    form = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"
    try:
        ensure(
            re.fullmatch(form, text(value), re.ASCII) is not None,
            f"{value!r:.80} is not a time",
        )
        passed = datetime.strptime(text(value), "%Y-%m-%dT%H:%M:%S.%fZ") - datetime(
            1970, 1, 1
        )
    except ValueError:
        raise Refused(f"{value!r:.80} is not a time") from None
    ensure(passed.days >= 0, f"{value!r:.80} is before 1970")
    return (
        passed.days * 86_400 + passed.seconds
    ) * 1_000 + passed.microseconds // 1_000


def base64_of(value: object) -> bytes:
    """Standard base64 with padding."""
    try:
        data = base64.b64decode(text(value), validate=True)
    except (binascii.Error, ValueError):
        raise Refused(f"{value!r:.80} is not base64") from None
    ensure(base64.b64encode(data).decode() == value, f"{value!r:.80} is not base64")
    return data


def envelope_bytes(value: object) -> bytes:
    """Base64 as DSSE allows it: in either alphabet, and without padding."""
    given = text(value)
    if "-" in given or "_" in given:
        ensure("+" not in given and "/" not in given, "base64 mixes 2 alphabets")
        given = given.replace("-", "+").replace("_", "/")
    symbols = given.rstrip("=")
    padded = symbols + "=" * (-len(symbols) % 4)
    ensure(padded.startswith(given), "base64 has too much padding")
    return base64_of(padded)


def constant(expected: str) -> Reader:
    def read(value: object) -> str:
        ensure(value == expected, f"{value!r:.80} is not {expected}")
        return expected

    return read


def one_of(*expected: str) -> Reader:
    def read(value: object) -> str:
        ensure(
            text(value) in expected, f"{value!r:.80} is none of {', '.join(expected)}"
        )
        return text(value)

    return read


def array(reader: Reader) -> Reader:
    def read(value: object) -> list[Any]:
        if not isinstance(value, list):
            raise Refused(f"{value!r:.80} is not an array")
        return [reader(element) for element in value]

    return read


def members(
    required: Mapping[str, Reader], optional: Mapping[str, Reader] | None = None
) -> Reader:
    """An object with exactly these members. The object itself is kept as `raw`."""
    known = {**required, **(optional or {})}

    def read(value: object) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise Refused(f"{value!r:.80} is not an object")
        for name in value.keys() - known.keys():
            raise Refused(f"the member {name!r:.80} is unknown")
        for name in required.keys() - value.keys():
            raise Refused(f"the member {name} is missing")
        return {
            "raw": value,
            **{name: known[name](member) for name, member in value.items()},
        }

    return read


ROOT = members(
    {
        "type": constant("urn:grey:root:v1"),
        "cluster": digest,
        "class": one_of("local", "lab", "production"),
        "checkpoint_signatures": small_integer,
        "keys": array(members({"public_key": digest})),
    }
)
ENVELOPE = members(
    {
        "payload": envelope_bytes,
        "payloadType": constant(CERTIFICATE_TYPE),
        "signatures": array(members({"keyid": text, "sig": envelope_bytes})),
    }
)
CERTIFICATE = members(
    {
        "cluster": digest,
        "node_id": digest,
        "not_after": time,
        "not_before": time,
        "public_key": digest,
        "role": one_of("worker", "server", "issuer"),
        "serial": integer,
        "tier": text,
        "type": constant("urn:grey:certificate:v1"),
    }
)


AUDIT_CHECKPOINT = members(
    {
        "type": constant("urn:grey:audit-export:v1"),
        "checkpoint": text,
        "servers": array(ENVELOPE),
    },
    {"issuers": array(ENVELOPE)},
)
AUDIT_RECORD = members(
    {
        "action": text,
        "actor": text,
        "change": text,
        "count": integer,
        "index": integer,
        "number": integer,
        "origin": text,
        "outcome": one_of("applied", "refused"),
        "request": text,
        "role": text,
        "target": text,
        "tenant": text,
        "term": integer,
        "time": text,
        "type": constant("urn:grey:log:audit:v1"),
    }
)
AUDIT_LINE = members(
    {"position": integer, "path": array(digest), "record": AUDIT_RECORD}
)


# Trees (RFC 6962 and RFC 9162, section 2.1.3.2).


def leads_to(
    root: bytes, leaf: bytes, index: int, size: int, path: list[bytes]
) -> bool:
    """Whether a leaf with this hash is leaf `index` of a tree of `size` leaves."""
    if index >= size:
        return False
    first, last, node = index, size - 1, leaf
    for sibling in path:
        if last == 0:
            return False
        if first & 1 or first == last:
            node = sha256(b"\x01", sibling, node)
            while not first & 1 and first:
                first, last = first >> 1, last >> 1
        else:
            node = sha256(b"\x01", node, sibling)
        first, last = first >> 1, last >> 1
    return last == 0 and node == root


# Certificates and checkpoints.


def opened(envelope: dict[str, Any], keys: list[bytes]) -> dict[str, Any]:
    """A certificate that one of the keys signed."""
    ensure(
        len(envelope["signatures"]) == 1, "an envelope has not exactly one signature"
    )
    signature = envelope["signatures"][0]
    key = next((key for key in keys if sha256(key).hex() == signature["keyid"]), None)
    if key is None:
        raise Refused("none of the expected keys signed a certificate")
    check_signature(
        key, signed_bytes(CERTIFICATE_TYPE, envelope["payload"]), signature["sig"]
    )
    certificate: dict[str, Any] = CERTIFICATE(parse(envelope["payload"]))
    ensure(
        canonical(certificate["raw"]) == envelope["payload"],
        "a certificate is not canonical",
    )
    point_of(certificate["public_key"])
    ensure(
        certificate["node_id"] == sha256(certificate["public_key"]),
        "a certificate names another node than its key",
    )
    certificate["id"] = sha256(envelope["payload"])
    return certificate


class Trust:
    """The keys of the root, and the issuers that it certified."""

    def __init__(self, root: dict[str, Any], issuers: list[dict[str, Any]]) -> None:
        self.root = root
        self.keys = [key["public_key"] for key in root["keys"]]
        ensure(
            len(issuers) <= MAX_ISSUERS, f"there are more than {MAX_ISSUERS} issuers"
        )
        self.issuers = [opened(issuer, self.keys) for issuer in issuers]
        for issuer in self.issuers:
            ensure(
                issuer["role"] == "issuer" and issuer["cluster"] == root["cluster"],
                "an issuer is none of the cluster",
            )

    def certificate(self, envelope: dict[str, Any], role: str) -> dict[str, Any]:
        certificate = opened(
            envelope, self.keys + [issuer["public_key"] for issuer in self.issuers]
        )
        ensure(
            certificate["role"] == role, f"a certificate does not belong to a {role}"
        )
        ensure(
            certificate["cluster"] == self.root["cluster"],
            "a certificate belongs to another cluster",
        )
        signer = envelope["signatures"][0]["keyid"]
        if signer not in [sha256(key).hex() for key in self.keys]:
            begin = certificate["not_before"]
            valid = [
                issuer["not_before"] <= begin <= issuer["not_after"]
                for issuer in self.issuers
                if issuer["node_id"].hex() == signer
            ]
            ensure(
                any(valid), "a certificate begins outside the validity of its issuer"
            )
        return certificate

    def checkpoint(self, note: str, servers: list[dict[str, Any]]) -> tuple[int, bytes]:
        """Size and root of the log that the servers signed."""
        form = r"grey/([0-9a-f]{64})\n(0|[1-9][0-9]{0,19})\n([^\n]{44})\n\n((?:\u2014 [0-9a-f]{64} [^\n]{92}\n)*)"
        found = re.fullmatch(form, note)
        if found is None:
            raise Refused("the checkpoint is no signed note")
        cluster, size, root, signatures = found.groups()
        ensure(
            bytes.fromhex(cluster) == self.root["cluster"],
            "the checkpoint belongs to another cluster",
        )
        signed = note[: found.end(3) + 1].encode()
        lines = signatures.splitlines()
        ensure(
            len(lines) <= MAX_SIGNATURES,
            f"the checkpoint has more than {MAX_SIGNATURES} signatures",
        )
        ensure(
            len(lines) == len(servers),
            "signatures and certificates of servers do not match",
        )
        given = {line.split(" ")[1]: base64_of(line.split(" ")[2]) for line in lines}
        for envelope in servers:
            key = self.certificate(envelope, "server")["public_key"]
            signature = given.pop(sha256(key).hex(), b"")
            name = sha256(key).hex().encode()
            ensure(
                signature[:4] == sha256(name, b"\n\x01", key)[:4],
                "a server has not signed the checkpoint once",
            )
            check_signature(key, signed, signature[4:])
        ensure(not given, "the checkpoint has a signature without a certificate")
        required = self.root["checkpoint_signatures"]
        ensure(
            len(lines) >= required,
            f"{len(lines)} servers signed the checkpoint; {required} are required",
        )
        return int(size), base64_of(root)


# Audit exports.


def verify_audit(data: bytes, root: dict[str, Any]) -> None:
    checkpoint: tuple[int, bytes] | None = None
    last: int | None = None
    for line in data.splitlines():
        value = parse(line)
        if isinstance(value, dict) and "type" in value:
            header = AUDIT_CHECKPOINT(value)
            trust = Trust(root, header.get("issuers", []))
            checkpoint = trust.checkpoint(header["checkpoint"], header["servers"])
            continue
        found = AUDIT_LINE(value)
        record = found["record"]
        if checkpoint is None:
            raise Refused("no checkpoint precedes a record")
        leaf = sha256(b"\x00", canonical(record["raw"]))
        included = leads_to(
            checkpoint[1], leaf, found["position"], checkpoint[0], found["path"]
        )
        ensure(included, f"the log does not have record {record['number']}")
        ensure(
            last is None or record["number"] == last + 1,
            f"a record before {record['number']} is missing",
        )
        last = record["number"]
    ensure(last is not None, "it has no audit records")


def trusted(data: bytes) -> dict[str, Any]:
    root: dict[str, Any] = ROOT(parse(data))
    ensure(
        root["checkpoint_signatures"] > 0 and root["keys"],
        "the root file has no key or needs no signature",
    )
    for key in root["keys"]:
        point_of(key["public_key"])
    ensure(
        sha256(root["keys"][0]["public_key"]) == root["cluster"],
        "the root file names another cluster than its key",
    )
    return root


def main() -> int:
    parser = argparse.ArgumentParser(
        description="Verifies audit exports of Grey offline."
    )
    parser.add_argument(
        "--root", type=Path, required=True, help="root file of the cluster"
    )
    parser.add_argument("files", type=Path, nargs="+", metavar="FILE")
    arguments = parser.parse_args()
    root = trusted(arguments.root.read_bytes())
    holds = True
    for path in arguments.files:
        refusal = None
        try:
            verify_audit(path.read_bytes(), root)
        except Refused as refused:
            refusal, holds = str(refused), False
        print(
            json.dumps(
                {"file": str(path), "holds": refusal is None, "refusal": refusal}
            )
        )
    return 0 if holds else 1


if __name__ == "__main__":
    sys.exit(main())
