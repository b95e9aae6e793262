"""The packages that this program can import, and its Python, as files of archives."""

from __future__ import annotations

import contextlib
import importlib.util
import os
import sys
import sysconfig
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from grey.files.stamps import Stamp, stamp_of

from .archives import files_below

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

# The path at which tasks see the packages.
PACKAGES = "/opt/grey-python-packages"
SUFFIXES = (".py", ".so", ".pyd")
# Tasks at the level `full` see the worker's programs there.
VISIBLE = ("usr", "bin", "sbin", "lib", "lib32", "lib64", "libx32")
# No archive can take the place of these directories.
SYSTEM = ("dev", "proc", "sys", "tmp", "etc", *VISIBLE)
# Parts of Python that programs do not import, some of them large.
UNUSED = {"test", "idlelib", "tkinter", "turtledemo", "ensurepip", "site-packages", "dist-packages", "__pycache__"}
# Packages of conda keep time zones, certificates and other data in these directories.
CONDA_DATA = ("etc", "share", "ssl")
CONDA_UNUSED = {"doc", "gtk-doc", "info", "jupyter", "locale", "man", "terminfo"}


class Interpreter(NamedTuple):
    """A Python that is not part of the system."""

    prefix: str
    """Its directory, here and on workers."""
    program: str
    files: dict[str, Path]


def interpreter() -> Interpreter | None:
    """The Python of this process; None if it belongs to the system, so that tasks see the worker's."""
    prefix, program = os.path.realpath(sys.base_prefix), os.path.realpath(sys.executable)
    if prefix.split("/")[1] in SYSTEM or not program.startswith(f"{prefix}/"):
        return None
    root, library = Path(prefix), sysconfig.get_path("stdlib")
    name = os.path.relpath(os.path.realpath(library), prefix)
    found = {os.path.relpath(program, prefix): Path(program)}
    for directory in {"lib", os.path.dirname(name)}:  # noqa: PTH120
        found |= {
            f"{directory}/{file.name}": file for file in sorted((root / directory).glob("*.so*")) if file.is_file()
        }

    def is_wanted(path: str) -> bool:
        first, _, rest = path.partition("/")
        is_unused = first in UNUSED or first.startswith("config-") or path.endswith((".a", ".o"))
        return not is_unused and not rest.endswith("__pycache__")

    found |= {f"{name}/{below}": file for below, file in files_below(root / name, is_wanted)}
    return Interpreter(prefix, program, found | compiled(found) | conda_data(root))


def conda_data(prefix: Path) -> dict[str, Path]:
    """The data files of an environment of conda. Other prefixes, such as `~/.local`, have unrelated files there."""
    return {
        f"{name}/{below}": file
        for name in (CONDA_DATA if (prefix / "conda-meta").is_dir() else ())
        for below, file in files_below(prefix / name, lambda path: path not in CONDA_UNUSED)
    }


def compiled(files: dict[str, Path]) -> dict[str, Path]:
    """The compiled files that exist beside modules. Without them, each task would compile what it imports."""
    found = {}
    for name, path in files.items():
        if name.endswith(".py"):
            cached = Path(importlib.util.cache_from_source(str(path)))
            if cached.is_file():
                directory = os.path.dirname(name)  # noqa: PTH120
                found[f"{directory}/__pycache__/{cached.name}".lstrip("/")] = cached
    return found


def packages() -> dict[str, Path]:
    """The files of all packages, as in one directory. The first directory in the search path has precedence."""
    found: dict[str, Path] = {}
    standard = {os.path.realpath(sysconfig.get_path(name)) for name in ("stdlib", "platstdlib")}
    standard |= {f"{directory}/lib-dynload" for directory in standard}
    # The program's own directory. Its modules are sent when they are imported.
    script = getattr(sys.modules["__main__"], "__file__", None)
    own = os.path.dirname(os.path.realpath(script)) if script else os.getcwd()  # noqa: PTH109, PTH120
    places = [os.path.realpath(entry or ".") for entry in sys.path]
    if places.count(own) > 1:
        # The directory is also that of an editable installation.
        for name in sorted(sys.modules):
            if name.isidentifier() and Path(own, name, "__init__.py").is_file():
                found |= {f"{name}/{below}": file for below, file in files_below(Path(own, name), is_installed_file)}
    for place in places:
        if place in standard or place == own or not os.path.isdir(place):  # noqa: PTH112
            continue
        is_installed = place.endswith(("/site-packages", "/dist-packages"))
        merge(found, dict(files_below(Path(place), is_installed_file) if is_installed else importable(Path(place))))
    for name, path in editable():
        parent = name.rpartition(".")[0].replace(".", "/")
        prefix = f"{parent}/" if parent else ""
        if path.is_file():
            merge(found, {f"{prefix}{path.name}": path})
        elif path.is_dir():
            below = files_below(path, is_installed_file)
            merge(found, {f"{name.replace('.', '/')}/{file}": source for file, source in below})
    return found | compiled(found)


def stamps_of_editable(files: Iterable[Path]) -> dict[Path, Stamp]:
    """The stamps of those files of packages that exist, and that users edit."""
    found = {}
    for path in files:
        if {"site-packages", "dist-packages", "__pycache__"}.isdisjoint(path.parts):
            with contextlib.suppress(OSError):
                found[path] = stamp_of(path.stat())
    return found


def is_installed_file(path: str) -> bool:
    """Whether a file or directory of installed packages is sent."""
    name = path.rpartition("/")[2]
    # Files `.pth` name directories whose packages are sent, too. `pip` is not for tasks.
    return name not in ("__pycache__", ".git") and path not in ("pip", "README.txt") and not path.endswith(".pth")


def merge(found: dict[str, Path], files: dict[str, Path]) -> None:
    """Add files, except to packages that are there. Packages without `__init__.py` consist of several directories."""
    regular = {name.rpartition("/")[0] for name in found if name.rpartition("/")[2].startswith("__init__.")}
    for name, path in files.items():
        parts = name.split("/")
        if not any("/".join(parts[:length]) in regular for length in range(1, len(parts))):
            found.setdefault(name, path)


def importable(directory: Path, depth: int = 3) -> Iterator[tuple[str, Path]]:
    """The modules and packages in a directory that also has other files, such as the source of a project."""
    for path in sorted(directory.iterdir()):
        name = path.name
        if path.is_file():
            if name.endswith(SUFFIXES):
                yield name, path
        elif not is_searched(path):
            continue
        elif any(path.glob("__init__.*")):
            yield from ((f"{name}/{below}", file) for below, file in files_below(path, is_installed_file))
        elif depth and path.is_dir():
            yield from ((f"{name}/{below}", file) for below, file in importable(path, depth - 1))


def is_searched(directory: Path) -> bool:
    """Whether a directory of a project can have its modules. Some belong to other users, such as that of a database."""
    if not directory.name.isidentifier() or directory.name in ("__pycache__", "node_modules"):
        return False
    return os.access(directory, os.R_OK | os.X_OK) and not (directory / "pyvenv.cfg").exists()


def editable() -> Iterator[tuple[str, Path]]:
    """Packages that `pip install --editable` has connected by an import hook of setuptools."""
    for name, module in list(sys.modules.items()):
        if name.startswith("__editable__"):
            for package, path in getattr(module, "MAPPING", {}).items():
                yield package, Path(path)
            for package, paths in getattr(module, "NAMESPACES", {}).items():
                yield from ((package, Path(path)) for path in paths)
