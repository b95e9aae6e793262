"""Makes `grey/task_options.py`: the members of a task, and the fields of `Options` as keywords for type checkers."""

from __future__ import annotations

import ast
from typing import Any

from operations import SOURCE
from python_types import merged, python_type

KINDS = ("list", "dict", "int", "str", "bool", "float")
TEXT = '''"""The options of tasks. `clients/generate` writes this file from the HTTP API and from `Options`."""

from __future__ import annotations

from typing import TYPE_CHECKING

# The members of `types.TaskRequest`. Calls import this package, and `types` would delay their start.
TASK_MEMBERS: dict[str, type] = {{
{members}
}}

if TYPE_CHECKING:
{imports}
    from typing import TypedDict

    class OptionKeywords(TypedDict, total=False):
        """The keywords of `grey.function`. None means the default."""

{keywords}
'''


def kind_of(schema: dict[str, Any], schemas: dict[str, Any]) -> str:
    """The built-in type of a member's values."""
    name = python_type(schema, []).removesuffix(" | None").partition("[")[0]
    if name in schemas:
        return kind_of(schemas[name], schemas)
    return name if name in KINDS else "object"


def module(document: dict[str, Any]) -> str:
    """The module's text."""
    schemas = document["components"]["schemas"]
    members = merged(schemas["TaskRequest"], schemas)["properties"]
    tree = ast.parse((SOURCE / "options.py").read_text(encoding="utf-8"))
    options = next(node for node in tree.body if isinstance(node, ast.ClassDef) and node.name == "Options")
    fields = [node for node in options.body if isinstance(node, ast.AnnAssign)]
    used = {node.id for field in fields for node in ast.walk(field.annotation) if isinstance(node, ast.Name)}
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    for node in imports:
        node.names = [one for one in node.names if one.name in used]
    keywords = {ast.unparse(field.target): ast.unparse(field.annotation).removesuffix(" | None") for field in fields}
    return TEXT.format(
        members="\n".join(f'    "{name}": {kind_of(member, schemas)},' for name, member in members.items()),
        imports="\n".join(f"    {ast.unparse(node)}" for node in imports if node.names),
        keywords="\n".join(f"        {name}: {annotation} | None" for name, annotation in keywords.items()),
    )
