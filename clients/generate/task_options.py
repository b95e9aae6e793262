"""Makes `grey/task_options.py`: the fields of `Options` as keywords for type checkers."""

from __future__ import annotations

import ast

from operations import SOURCE

TEXT = '''"""The keywords of `grey.function`. `clients/generate` writes this file from `Options`."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
{imports}
    from typing import TypedDict

    class OptionKeywords(TypedDict, total=False):
        """The keywords of `grey.function`. None means the default."""

{keywords}
'''


def module() -> str:
    """The module's text."""
    tree = ast.parse((SOURCE / "options.py").read_text(encoding="utf-8"))
    options = next(node for node in tree.body if isinstance(node, ast.ClassDef) and node.name == "Options")
    fields = [node for node in options.body if isinstance(node, ast.AnnAssign)]
    used = {node.id for field in fields for node in ast.walk(field.annotation) if isinstance(node, ast.Name)}
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    for node in imports:
        node.names = [one for one in node.names if one.name in used]
    keywords = {ast.unparse(field.target): ast.unparse(field.annotation).removesuffix(" | None") for field in fields}
    return TEXT.format(
        imports="\n".join(f"    {ast.unparse(node)}" for node in imports if node.names),
        keywords="\n".join(f"        {name}: {annotation} | None" for name, annotation in keywords.items()),
    )
