"""Makes `grey/types.py` from the description of the HTTP API."""

import keyword
import re
import textwrap
from typing import Any

import operations

# The schemas that the client's methods name. Those that they refer to follow.
ROOTS = [
    "BlobCreated",
    "EndedTasks",
    "EventMessage",
    "ExecutionProof",
    "JobCreated",
    "JobList",
    "JobRequest",
    "Problem",
    "QuotaLimits",
    "TaskList",
    "TaskVerification",
    "TenantList",
    "TimeoutChanged",
    "TokenCreated",
    "TokenList",
]
PLAIN = {"string": "str", "integer": "int", "number": "float", "boolean": "bool", "object": "dict[str, Any]"}
REFERENCE = "#/components/schemas/"


def python_type(schema: dict[str, Any], used: list[str]) -> str:
    """The Python type of a schema. Appends the schemas that it names to `used`."""
    if "$ref" in schema:
        name = str(schema["$ref"]).removeprefix(REFERENCE)
        used.append(name)
        return name
    for key in ("oneOf", "anyOf"):
        if key in schema:
            return " | ".join(sorted((python_type(one, used) for one in schema[key]), key="None".__eq__))
    kinds = schema.get("type", "object")
    if isinstance(kinds, list):
        return " | ".join(
            sorted(
                (python_type({**schema, "type": kind}, used) for kind in kinds),
                key="None".__eq__,
            )
        )
    if kinds == "null":
        return "None"
    if kinds == "array":
        return f"list[{python_type(schema['items'], used)}]"
    if kinds == "object" and isinstance(schema.get("additionalProperties"), dict):
        return f"dict[str, {python_type(schema['additionalProperties'], used)}]"
    return PLAIN[kinds]


def sentence(text: str, indent: str) -> list[str]:
    """Wraps a description."""
    return textwrap.wrap(re.sub(r"\s+", " ", text), 118 - len(indent)) or [""]


def docstring(text: str) -> list[str]:
    """The lines of a class's docstring, with a blank line after it."""
    # The quotes take room, too.
    if len(lines := sentence(text, " " * 8)) == 1:
        return [f'    """{lines[0]}"""', ""]
    summary, rest = text.split(". ", 1)
    return [f'    """{summary}.', "", *(f"    {line}" for line in sentence(rest, "    ")), '    """', ""]


def definition(name: str, schema: dict[str, Any], used: list[str]) -> str:
    """The Python definition of a schema."""
    text = schema.get("description", name)
    if schema.get("type") == "string":
        return "\n".join([*(f"# {line}" for line in sentence(text, "    ")), f"{name}: TypeAlias = str"])
    required = set(schema.get("required", ()))
    members: dict[bool, list[str]] = {True: [], False: []}
    for key, value in schema.get("properties", {}).items():
        if keyword.iskeyword(key):
            continue  # A class cannot declare it. It is still in the response.
        lines = sentence(value.get("description", ""), "    # ")
        members[key in required] += [f"    # {line}" for line in lines if line]
        members[key in required].append(f"    {key}: {python_type(value, used)}")
    if not members[True] or not members[False]:
        total = "" if members[True] else ", total=False"
        return "\n".join(
            [f"class {name}(TypedDict{total}):", *docstring(text), *members[True], *members[False]]
        ).rstrip()
    always = [f"class _{name}(TypedDict):", *members[True], "", ""]
    return "\n".join([*always, f"class {name}(_{name}, total=False):", *docstring(text), *members[False]])


def merged(schema: dict[str, Any], schemas: dict[str, Any]) -> dict[str, Any]:
    """A schema with the members of all parts of its `allOf`."""
    if "$ref" in schema:
        return merged(schemas[schema["$ref"].removeprefix(REFERENCE)], schemas)
    parts = [*(merged(part, schemas) for part in schema.get("allOf", ())), schema]
    properties = {key: value for part in parts for key, value in part.get("properties", {}).items()}
    return {**schema, "properties": properties, "required": [key for part in parts for key in part.get("required", ())]}


def module(document: dict[str, Any]) -> str:
    """The module's text."""
    schemas = document["components"]["schemas"]
    waiting, done = [*ROOTS, *sorted(operations.schemas(document))], {}
    while waiting:
        name = waiting.pop()
        if name not in done:
            done[name] = ""
            done[name] = definition(name, merged(schemas[name], schemas), waiting)
    # Names of strings come first, because class bodies use them.
    order = sorted(done, key=lambda name: (not done[name].startswith("#"), name))
    head = '''"""Types of the HTTP API's requests and responses.

`clients/generate` writes this file. A later server can send further members and further words.
"""

from __future__ import annotations

from typing import Any, TypeAlias, TypedDict
'''
    return "\n\n".join([head, *("\n" + done[name] for name in order)]) + "\n"
