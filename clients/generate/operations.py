"""Makes `grey/operations.py`: the operations of the HTTP API that `client.py` does not have."""

from __future__ import annotations

import ast
import keyword
import re
from pathlib import Path
from typing import Any

SOURCE = Path(__file__).parent.parent / "python/src/grey"
REFERENCE = "#/components/schemas/"
# Writes whose repetition has no further effect.
REPEATABLE = re.compile(
    r"(set_(?!schedule|trust_policy)|(un)?cordon_|pause_|resume_|suspend_|simulate_|cancel_(job|task)$).*"
    r"|add_data_version|delete_job_content|revoke_token"
)
# Frequent operations have shorter names.
NAMES = {
    "delete_job_content": "delete_content",
    "explain_task": "explain",
    "get_cluster": "cluster",
    "get_cluster_root": "cluster_root",
    "get_fairness": "fairness",
    "get_task_result": "result",
    "get_usage": "usage",
}
# Their `tenant` names an owner, so the client's own is the default. Elsewhere it is a filter.
OF_OWN_TENANT = re.compile(r"/v1/(schedules|data)\b.*")
OWN_JOB = """        if self.tenant and not body["job"].get("tenant"):
            body = {**body, "job": {**body["job"], "tenant": self.tenant}}
"""
HEAD = '''"""The plain operations of the HTTP API. `clients/generate` writes this file."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast
from urllib.parse import quote

if TYPE_CHECKING:
    from .types import (
{types}
    )


class Operations:
    """The part of `Client` that follows the description of the API. `docs/reference/api.md` explains requests."""

    tenant: str | None
    """The tenant of jobs, schedules and tokens that name none: that of `GREY_TENANT` or of the context."""

    def request(
        self,
        method: str,
        path: str,
        *,
        query: dict[str, object] | None = None,
        json: object = None,
        repeatable: bool | None = None,
    ) -> Any:
        """Send a request to any endpoint of the API, and return its JSON."""
        raise NotImplementedError
'''


def operations(document: dict[str, Any]) -> list[tuple[str, str, dict[str, Any]]]:
    """The method, path and description of operations with JSON in both directions, without those of `client.py`."""
    client = (SOURCE / "client.py").read_text(encoding="utf-8")
    written = requests_of(client)
    found = []
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            body = operation.get("requestBody", {}).get("content")
            response = operation["responses"]["200"].get("content", {})
            has_typed_body = body is None or reference(body.get("application/json"))
            is_json = has_typed_body and reference(response.get("application/json"))
            if f"def {operation['operationId']}(" in client:
                continue
            if is_json and (method.upper(), re.sub(r"\{[^}]*\}", "{}", path)) not in written:
                found.append((method.upper(), path, operation))
    return found


def requests_of(client: str) -> set[tuple[str, str]]:
    """The methods and paths of the requests of `client.py`."""
    found = set()
    for node in ast.walk(ast.parse(client)):
        if isinstance(node, ast.FunctionDef):
            text = ast.unparse(node)
            for path in re.findall(r"f?'(/v1/[^'?]*)'", text):
                # Only lists name no method.
                method = re.search(r"'(GET|POST|DELETE)'", text)
                found.add((method[1] if method else "GET", re.sub(r"\{[^}]*\}", "{}", path)))
    return found


def reference(content: dict[str, Any] | None) -> str | None:
    """The schema that a request or response has."""
    named = (content or {}).get("schema", {}).get("$ref")
    return str(named).removeprefix(REFERENCE) if named else None


def schemas(document: dict[str, Any]) -> set[str]:
    """The schemas that the methods name."""
    found = set()
    for _, _, operation in operations(document):
        body = operation.get("requestBody", {}).get("content", {}).get("application/json")
        found |= {reference(body), reference(operation["responses"]["200"]["content"]["application/json"])}
    return {name for name in found if name}


def argument_name(name: str) -> str:
    """The name of a parameter in Python."""
    return f"{name}_" if keyword.iskeyword(name) else name


def method_text(method: str, path: str, operation: dict[str, Any]) -> str:
    """The text of a method."""
    parameters = operation.get("parameters", [])
    # A parameter has the name of what it names: that of `/v1/nodes/{id}` is `node`.
    path = re.sub(r"/((?:\w+-)?(\w+))s/\{\w+\}", r"/\1s/{\2}", path)
    names = re.findall(r"\{(\w+)\}", path)
    body = reference(operation.get("requestBody", {}).get("content", {}).get("application/json"))
    returned = reference(operation["responses"]["200"]["content"]["application/json"])
    kinds = {"integer": "int", "boolean": "bool"}
    queries = {one["name"]: kinds.get(one["schema"].get("type"), "str") for one in parameters if one["in"] == "query"}
    arguments = ["self", *(f"{name}: str" for name in names), *([f"body: {body}"] if body else [])]
    arguments += ["*"] if queries else []
    arguments += [f"{argument_name(name)}: {kind} | None = None" for name, kind in queries.items()]
    target = re.sub(r"\{([^}]*)\}", r"{quote(\1, safe='')}", path)
    given = [f'"{method}"', f'f"{target}"' if names else f'"{path}"']
    values = {name: argument_name(name) for name in queries}
    if "tenant" in values and OF_OWN_TENANT.fullmatch(path):
        values["tenant"] = "tenant or self.tenant"
    if values:
        given.append("query={" + ", ".join(f'"{name}": {value}' for name, value in values.items()) + "}")
    given += ["json=body"] if body else []
    given += ["repeatable=True"] if REPEATABLE.fullmatch(operation["operationId"]) else []
    summary, _, rest = operation["summary"].partition(". ")
    more = f"\n\n        {rest}.\n        " if rest else ""
    name = NAMES.get(operation["operationId"], operation["operationId"])
    return (
        f"    def {name}({', '.join(arguments)}) -> {returned}:\n"
        f'        """{summary}.{more}"""\n'
        f"{OWN_JOB if body == 'ScheduleRequest' else ''}"
        f'        return cast("{returned}", self.request({", ".join(given)}))\n'
    )


def module(document: dict[str, Any]) -> str:
    """The module's text."""
    texts = [method_text(*operation) for operation in operations(document)]
    types = "\n".join(f"        {name}," for name in sorted(schemas(document)))
    return "\n".join([HEAD.replace("{types}", types), *texts])
