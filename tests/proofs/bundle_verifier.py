"""Verifies bundles of Grey offline. Written from docs/reference/bundle-format.md alone.

    python3 bundle_verifier.py --root root.json [--quorum N] BUNDLE...

It checks proofs, verdicts, manifests and the chain. The Go verifier also has the page's other rules, and its gaps.
It prints a line of JSON for each file. Exit status: 0 every file holds, 1 one does not.
"""

from __future__ import annotations

import argparse
import gzip
import json
import sys
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from verifier import (
    ENVELOPE,
    Reader,
    Refused,
    array,
    canonical,
    constant,
    digest,
    domain_hash,
    ensure,
    field,
    flag,
    integer,
    members,
    number,
    one_of,
    parse,
    sha256,
    short_salt,
    small_integer,
    text,
    trusted,
    verify_proof,
)

MAX_LISTED_INPUTS = 8192

Members = dict[str, Any]
Input = tuple[bytes, bytes, bytes]
"""Path, kind and digest. Tuples have the order of the page."""


def unchecked(value: object) -> object:
    """A part of a proof, which `verify_proof` reads."""
    return value


def each_unchecked(*names: str) -> Reader:
    return members(dict.fromkeys(names, unchecked))


def pair(first: Reader, second: Reader) -> Reader:
    def read(value: object) -> tuple[Any, Any]:
        elements = array(unchecked)(value)
        ensure(len(elements) == 2, f"{value!r:.80} is not a pair")
        return first(elements[0]), second(elements[1])

    return read


def input_of(value: object) -> Input:
    kind = one_of("archive", "directory", "executable", "file", "state", "stdin")
    found = members({"path": text, "kind": kind, "digest": digest})(value)
    return found["path"].encode(), found["kind"].encode(), found["digest"]


PROGRAM_LISTS = ["secrets", "secret_files", "outputs", "optional_outputs", "columns"]
OWN_PART = each_unchecked("statement", "result", "leaf")
HEADER = members({"type": constant("urn:grey:provenance:v1"), "job_id": integer})
LINES: dict[str, Reader] = {
    "certificate": ENVELOPE,
    "checkpoint": members({"note": text, "servers": array(digest)}),
    "report": members(
        {
            "certificate": digest,
            "issuers": array(digest),
            **dict.fromkeys(
                ["header", "signature", "entry", "position", "path"], unchecked
            ),
        }
    ),
    "program": members(
        {
            **dict.fromkeys(["command", *PROGRAM_LISTS], array(text)),
            "environment": array(pair(text, text)),
            "placeholders": flag,
        }
    ),
    "given": members(
        {"files": array(input_of), "mounts": array(text), "network": text}
    ),
    "sources": array(
        members({"path": text, "tasks": array(pair(integer, small_integer))})
    ),
    "directory": members(
        {
            "digest": digest,
            "offset": integer,
            "entries": array(each_unchecked("path", "kind")),
        }
    ),
    "task": members(
        {"id": integer, "name": text},
        {
            "attempt": members({}, dict.fromkeys(["v1", "v2", "v3"], OWN_PART)),
            "program_salt": short_salt,
            "inputs": members(
                {"salt": short_salt, "index": small_integer},
                {"item": members({"text": text}, {"file": input_of})},
            ),
        },
    ),
}
STATEMENT_V3 = members(
    {
        "_type": unchecked,
        "subject": unchecked,
        "predicateType": constant("urn:grey:predicate:execution:v3"),
        "predicate": members(
            {
                "attempt": unchecked,
                "context": unchecked,
                "manifest": members({"program": digest, "inputs": digest}),
            }
        ),
    }
)


# The digests of a manifest.


def texts(values: list[str]) -> bytes:
    return number(len(values)) + b"".join(field(value.encode()) for value in values)


def program_digest(program: Members) -> bytes:
    return domain_hash(
        "grey/program/v1",
        texts(program["command"]),
        number(len(program["environment"])),
        *(field(part.encode()) for both in program["environment"] for part in both),
        *(texts(program[name]) for name in PROGRAM_LISTS),
        number(program["placeholders"]),
    )


def inputs_digest(inputs: Iterable[Input]) -> bytes:
    ordered = sorted(set(inputs))
    parts = (field(part) for each in ordered for part in each)
    return domain_hash("grey/inputs/v1", number(len(ordered)), *parts)


def attempt_inputs_digest(given: Members, own: Members, gathered: set[Input]) -> bytes:
    shared = domain_hash(
        "grey/given/v1",
        field(inputs_digest(given["files"])),
        texts(given["mounts"]),
        field(given["network"].encode()),
    )
    item = number("item" in own)
    if "item" in own:
        files = [own["item"]["file"]] if "file" in own["item"] else []
        item += field(own["item"]["text"].encode()) + field(inputs_digest(files))
    return domain_hash(
        "grey/attempt-inputs/v1",
        field(shared),
        number(own["index"]),
        item,
        field(inputs_digest(gathered)),
    )


# Bundles.


class Bundle:
    """The latest line of each kind, and the tasks that were read."""

    def __init__(self, root: Members, quorum: int) -> None:
        self.root, self.quorum = root, quorum
        self.lines: dict[str, Any] = {}
        self.certificates: dict[bytes, object] = {}
        self.verdicts: list[object] = []
        self.results: dict[int, Members | None] = {}
        self.disclosed: list[tuple[Members, bytes, Members, list[Members]]] = []

    def latest(self, kind: str) -> Any:
        ensure(kind in self.lines, f"no earlier line has the {kind}")
        return self.lines[kind]

    def certificate(self, name: bytes) -> object:
        ensure(name in self.certificates, "no earlier line has a certificate")
        return self.certificates[name]

    def read(self, line: object) -> None:
        if not isinstance(line, dict) or len(line) != 1:
            self.lines["header"] = HEADER(line)
            return
        self.latest("header")
        [(kind, content)] = line.items()
        found = self.lines[kind] = LINES[one_of(*LINES)(kind)](content)
        if kind == "certificate":
            self.certificates[sha256(found["payload"])] = content
        elif kind == "task":
            self.task(found)
            self.verdicts = []
        elif kind == "directory" and found["digest"] == bytes(32):
            for entry in found["entries"]:
                if entry["path"] == "verdict":
                    link = members({"link": text})(entry["kind"])["link"]
                    self.verdicts.append(parse(link.encode()))

    def verify(self, version: str, own: Members) -> None:
        report, checkpoint = self.latest("report"), self.latest("checkpoint")
        proof = {
            "type": f"urn:grey:proof:{version}",
            **own,
            "verdicts": self.verdicts,
            "report": report["header"],
            "signature": report["signature"],
            "certificate": self.certificate(report["certificate"]),
            "issuers": [self.certificate(name) for name in report["issuers"]],
            "log": {
                **{name: report[name] for name in ["entry", "position", "path"]},
                "checkpoint": checkpoint["note"],
                "servers": [self.certificate(name) for name in checkpoint["servers"]],
            },
        }
        verify_proof(canonical(proof), self.root, self.quorum)

    def attempt(self, attempt: Members) -> tuple[Members, Members | None]:
        """The signed result, and the sealed manifest of version 3."""
        ensure(len(attempt["raw"]) == 1, "an attempt has not exactly one version")
        [(version, own)] = attempt["raw"].items()
        if version != "v3":
            self.verify(version, own)
            return own["result"], None
        predicate = STATEMENT_V3(own["statement"])["predicate"]
        statement = {
            **own["statement"],
            "predicateType": "urn:grey:predicate:execution:v2",
            "predicate": {name: predicate[name] for name in ["attempt", "context"]},
        }
        self.verify("v2", {**own, "statement": statement})
        manifest = predicate["manifest"]
        salt = sha256(b"grey/leaf/v3", manifest["program"], manifest["inputs"])[:16]
        ensure(own["leaf"]["salt"] == salt.hex(), "the manifest is not signed")
        return own["result"], manifest

    def task(self, task: Members) -> None:
        result, manifest = (
            self.attempt(task["attempt"]) if "attempt" in task else (None, None)
        )
        self.results.setdefault(task["id"], result)
        if manifest is None:
            ensure(
                "program_salt" not in task and "inputs" not in task,
                "only a statement of version 3 has a manifest",
            )
            return
        if "program_salt" in task:
            sealed = sha256(
                task["program_salt"], program_digest(self.latest("program"))
            )
            ensure(sealed == manifest["program"], "another program is signed")
        if "inputs" in task:
            shared = self.latest("given"), self.latest("sources")
            self.disclosed.append((task["inputs"], manifest["inputs"], *shared))

    def files(self, source: Members) -> Iterator[Input]:
        for first, count in source["tasks"]:
            for task in range(first, first + count):
                result = self.results.get(task) or {}
                ensure(
                    result.get("outcome_class") == "exited"
                    and result["exit_code"] == 0,
                    f"the bundle has no successful result of t{task}",
                )
                for file in result["files"]:
                    kind = b"executable" if file["executable"] else b"file"
                    yield file.get("path", "").encode(), kind, digest(file["digest"])

    def follow_chain(self) -> int:
        """Returns the number of tasks whose inputs need the digests of directories, and were not compared."""
        ensure(any(self.results.values()), "the bundle has no proof")
        left = 0
        for own, sealed, given, sources in self.disclosed:
            gathered: set[Input] = set()
            items: set[Input] = set()
            for source in sources:
                place = source["path"].encode()
                for path, kind, content in self.files(source):
                    if not place:
                        items.add((path, kind, content))
                    elif path == b".":
                        gathered.add((place, b"directory", content))
                    else:
                        gathered.add((place + b"/" + path, kind, content))
            if len(gathered) > MAX_LISTED_INPUTS or b"." in (i[0] for i in items):
                left += 1
                continue
            signed = sha256(own["salt"], attempt_inputs_digest(given, own, gathered))
            ensure(signed == sealed, "other inputs are signed")
            ensure(
                all(source["path"] for source in sources)
                or own.get("item", {}).get("file") in items,
                "an item is no output file of the tasks before it",
            )
        return left


def verify_bundle(data: bytes, root: Members, quorum: int) -> int:
    if data.startswith(b"\x1f\x8b"):
        try:
            data = gzip.decompress(data)
        except (OSError, EOFError, zlib.error) as error:
            raise Refused(f"it is damaged: {error}") from None
    bundle = Bundle(root, quorum)
    for line in data.splitlines():
        bundle.read(parse(line))
    return bundle.follow_chain()


def main() -> int:
    parser = argparse.ArgumentParser(description="Verifies bundles of Grey offline.")
    parser.add_argument(
        "--root", type=Path, required=True, help="root file of the cluster"
    )
    parser.add_argument(
        "--quorum",
        type=int,
        default=1,
        help="minimum number of servers that signed the log's root",
    )
    parser.add_argument("files", type=Path, nargs="+", metavar="FILE")
    arguments = parser.parse_args()
    root = trusted(arguments.root.read_bytes())
    holds = True
    for path in arguments.files:
        line: Members = {"file": str(path), "holds": True, "refusal": None}
        try:
            left = verify_bundle(path.read_bytes(), root, arguments.quorum)
            line["tasks_with_inputs_not_compared"] = left
        except Refused as refused:
            line["refusal"], line["holds"], holds = str(refused), False, False
        print(json.dumps(line))
    return 0 if holds else 1


if __name__ == "__main__":
    sys.exit(main())
