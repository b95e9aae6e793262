"""How the modules of the package import each other."""

from __future__ import annotations

import ast
import graphlib
import subprocess
import sys
from collections import Counter
from importlib.util import resolve_name
from pathlib import Path

import pytest

import grey
from grey.shipping import bundle

PACKAGE = Path(grey.__file__).parent


def imports_below(package):
    """The modules of a package that each of them imports, also for types alone or within functions."""
    files = {".".join(file.relative_to(package.parent).with_suffix("").parts): file for file in package.rglob("*.py")}
    found = {name.removesuffix(".__init__"): set() for name in files}
    for name, file in files.items():
        imported = found[name.removesuffix(".__init__")]
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
            if isinstance(node, ast.Import):
                imported.update(alias.name for alias in node.names if alias.name in found)
            elif isinstance(node, ast.ImportFrom):
                source = resolve_name("." * node.level + (node.module or ""), name.rpartition(".")[0])
                if source in found:
                    named = (f"{source}.{alias.name}" for alias in node.names)
                    imported.update(one if one in found else source for one in named)
    return found


def by_folder(imports):
    """The imports between the folders and files at the top of a package."""
    found = {}
    for name, imported in imports.items():
        own, *others = (".".join(one.split(".")[:2]) for one in (name, *imported))
        found.setdefault(own, set()).update(set(others) - {own})
    return found


def cycle_in(imports):
    try:
        graphlib.TopologicalSorter(imports).prepare()
    except graphlib.CycleError as error:
        return error.args[1]
    return []


def test_modules_and_folders_import_each_other_without_cycles():
    imports = imports_below(PACKAGE)
    assert "grey.scheduling.scheduler" in imports["grey.executor"]
    assert cycle_in(imports) == []
    assert cycle_in(by_folder(imports)) == []


@pytest.mark.parametrize(
    "back", ["if TYPE_CHECKING:\n    from ..one import Name", "def late():\n    import own.one", "from own import one"]
)
def test_search_for_cycles_finds_each_form_of_import(tmp_path, back):
    (tmp_path / "own/folder").mkdir(parents=True)
    for name, text in {"__init__": "", "one": "from .folder.two import Name", "folder/two": back}.items():
        (tmp_path / f"own/{name}.py").write_text(text)
    assert set(cycle_in(imports_below(tmp_path / "own"))) == {"own.one", "own.folder.two"}


def test_no_module_of_the_archive_imports_one_that_only_the_launcher_has():
    absent = {f"grey.worker.{file.stem}" for file in bundle.ONLY_IN_LAUNCHER}
    assert {name for name, imported in imports_below(PACKAGE).items() if imported & absent} <= absent


def test_modules_of_the_worker_fit_into_one_namespace():
    meanings = set()
    for file in (PACKAGE / "worker").glob("*.py"):
        body = ast.parse(file.read_text(encoding="utf-8")).body
        for node in body:
            if isinstance(node, ast.ImportFrom) and node.level:
                is_plain = node.level == 1 and node.module and not any(alias.asname for alias in node.names)
                assert is_plain, f"{file.name}:{node.lineno}: write `from .module import name`"
            elif isinstance(node, (ast.Import, ast.ImportFrom)):
                meanings |= {(one.asname or one.name, getattr(node, "module", one.name)) for one in node.names}
            elif isinstance(node, (ast.FunctionDef, ast.ClassDef)):
                meanings.add((node.name, file.name))
            elif isinstance(node, (ast.Assign, ast.AnnAssign)):
                names = (one for one in ast.walk(node) if isinstance(one, ast.Name) and isinstance(one.ctx, ast.Store))
                meanings |= {(one.id, file.name) for one in names}
        for function in (node for node in body if isinstance(node, (ast.FunctionDef, ast.ClassDef))):
            assert not any(isinstance(node, ast.ImportFrom) and node.level for node in ast.walk(function)), file.name
    counts = Counter(name for name, _ in meanings)
    assert [name for name, count in counts.items() if count > 1] == ["TYPE_CHECKING"]


def test_launcher_imports_only_modules_that_are_written_in_c(tmp_path):
    (tmp_path / "launcher.py").write_bytes(bundle.launcher({}, {}))
    program = (
        "import os, sys; source = open('launcher.py').read(); before = set(sys.modules);"
        "exec(source, {'__name__': 'child', '__file__': 'launcher.py'}); print(*set(sys.modules) - before)"
    )
    ran = subprocess.run([sys.executable, "-IS", "-c", program], cwd=tmp_path, capture_output=True, check=True)
    of_pickle = "import os, sys; before = set(sys.modules); import _pickle; print(*set(sys.modules) - before)"
    needed = subprocess.run([sys.executable, "-IS", "-c", of_pickle], capture_output=True, check=True)
    assert b"_pickle" in ran.stdout.split()
    assert set(ran.stdout.split()) - set(needed.stdout.split()) <= {
        *b"_signal _socket _struct binascii marshal select zlib".split()
    }
