"""The files of a task's Python: a launcher with the worker's program, and an archive of modules."""

from __future__ import annotations
import __future__

import ast
import base64
import contextlib
import functools
import hashlib
import importlib
import io
import operator
import os
import re
import site
import sys
import sysconfig
import threading
import time
import warnings
import zipfile
import zipimport
import zlib
from importlib.util import MAGIC_NUMBER, source_hash
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import cloudpickle

from grey.caller import MODULES
from grey.errors import ConfigurationError
from grey.worker.formats import CANNOT_START, DIRECTORY

from .bytecode import marshalled
from .edits import has_changed
from .overrides import Overrides
from .places import IN_ARCHIVE, Source

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from types import CodeType

PACKAGE = Path(__file__).parents[1]
# The launcher has these modules, and the rest of the package does not import them.
LAUNCHER_MODULES = (
    "baseline carrying child cleaning connection copies holdings main returning runner supervisor updates watching"
)
ONLY_IN_LAUNCHER = {PACKAGE / f"worker/{name}.py" for name in LAUNCHER_MODULES.split()}
LAUNCHER = f"{DIRECTORY}/calls.py"
# The directory with the `sitecustomize` of cached calls.
STARTUP = f"{DIRECTORY}/startup"
# The variable with the directories of the project from which the program imports.
PROJECT_PATH = "CALLS_PATH"
# The variable with the directory of each module and package that lies among the task's files, as `NAME=PATH:…`.
HOMES = "CALLS_HOMES"
# These are the caller's, or are sent anyway.
NEVER_SENT = {"__main__", "__mp_main__", "grey", "cloudpickle"}
# Bytecode that is never compared with its source (PEP 552).
UNCHECKED_HASH = 1
# The compiled modules and the archives that a program keeps for its further executors.
MAX_COMPILED = 512
MAX_ARCHIVES = 3
# Two changes within this time can get the same timestamp. Some file systems have only whole seconds.
FINE_TICK_SECONDS, COARSE_TICK_SECONDS = 0.02, 2.0
# A package needs no other files than these to run from the archive.
CODE_SUFFIXES = {".py", ".pyc", ".pyi", ".typed"}

# Other versions of Python must be able to read all of it.
LAUNCHER_SOURCE = """\
import os
import sys

if sys.version_info[:2] != ({major}, {minor}):
    advice = 'Name another one: grey.Executor(python="/path/to/python{major}.{minor}")'
    if sys.executable.startswith(os.environ.get("GREY_ENVIRONMENT", "none")):
        advice = "Start your program with the Python of its environment, as `uv run` and `pixi run` do"
    found = "%s on the worker is Python %d.%d" % ((sys.executable,) + sys.version_info[:2])
    sys.stderr.write("the calls need Python {major}.{minor}, and %s. %s\\n" % (found, advice))
    sys.exit({status})


def namespace(name, modules):
    import binascii
    import marshal
    import zlib

    names = {{"__name__": name}}
    for code in marshal.loads(zlib.decompress(binascii.a2b_base64(modules))):
        exec(code, names)
    return names


def load(archive):
    worker = namespace("grey_worker", "{code}")
    partial = {partial!r}
    # A module can look for files beside itself, so the copy in the project comes before the archive.
    if "{project_path}" in os.environ:
        partial.update({others!r})
    homes = {{}}
    for entry in filter(None, os.environ.get("{homes}", "").split(":")):
        name, _, directory = entry.partition("=")
        homes[name] = os.path.normpath(os.path.join(os.path.dirname(os.path.dirname(archive)), directory))
    if partial or homes:
        finder = namespace("grey_complete_packages", "{finder}")
        sys.meta_path.insert(0, finder["CompletePackages"](partial, archive, homes))
    return worker["main"]


def set_path(archive, work):
    path = sys.path
    if not getattr(sys.flags, "safe_path", False):
        # The directory of this file has the task's inputs, and no modules.
        del path[0]
    installed = [entry for entry in path if entry.endswith(("site-packages", "dist-packages"))]
    # Calls find the commands of this Python's environment, as if it were activated.
    commands = os.path.dirname(sys.executable)
    search = os.environ.get("PATH", os.defpath)
    if commands not in search.split(":") or sys.prefix != sys.base_prefix:
        os.environ["PATH"] = commands + ":" + search
    # Modules of Python itself are found sooner if the archive comes after them.
    is_last = installed and not {is_first} and "PYTHONPATH" not in os.environ
    place = path.index(installed[0]) if is_last else 0
    own = filter(None, os.environ.get("{project_path}", "").split(":"))
    path[place:place] = [archive, *(os.path.normpath(os.path.join(work, entry)) for entry in own)]


archive = os.path.join(os.path.dirname(os.path.abspath(__file__)), "{modules}")
# Processes of `multiprocessing` import this file under another name, and get the path from their parent.
if __name__ == "__main__":
    os.environ["CALLS_WORK"] = os.path.dirname(os.path.dirname(archive))
    set_path(archive, os.environ["CALLS_WORK"])
    load(archive)()
load(archive)
"""


class BundleFile(NamedTuple):
    """An input of all tasks."""

    path: str
    content: bytes
    digest: str


# The source of each imported module when it was first sent, and the `__spec__` that the module had. A reload replaces
# that. Without one, the program runs the earlier source, also after the file was edited.
_imported: dict[Path, tuple[object, bytes]] = {}


def specs_of(names: Iterable[str]) -> list[object]:
    """An object for each module that another import of it replaces."""
    return [getattr(sys.modules.get(name), "__spec__", None) for name in names]


def note_imported(modules: dict[str, Path]) -> None:
    """Read the sources of modules that are new or were reloaded."""
    # This extension can change functions without a reload.
    follows_files = "IPython.extensions.autoreload" in sys.modules
    for (name, path), spec in zip(modules.items(), specs_of(modules), strict=True):
        if follows_files or spec is None or path not in _imported or _imported[path][0] is not spec:
            _imported[path] = spec, path.read_bytes()
            if not follows_files and name in sys.modules and has_changed(sys.modules[name], path):
                text = f"{path} has changed since its import, and calls run the new version; `importlib.reload` it"
                warnings.warn(text, stacklevel=1)


def source_of(file: Path) -> bytes:
    """The source that the program has imported, or would import now."""
    return _imported[file][1] if file in _imported else file.read_bytes()


class Bundle:
    """Builds the files, again only after the project's imported modules have changed."""

    def __init__(self, names: Sequence[str] = ()) -> None:
        """`names` are modules that are sent although nothing has imported them."""
        self._names = tuple(names)
        self._lock = threading.Lock()
        self._seen: set[str] = set()
        self._found: dict[str, Path] = {}
        self._zipped: dict[str, bytes] = {}
        self._state: dict[Path, object] | None = None
        self._overrides = Overrides()
        self._specs: list[object] = []
        self._files: list[BundleFile] = []
        self._sources: dict[str, Path] = {}
        self._stable: dict[bool, tuple[list[BundleFile], dict[str, Source]]] = {}
        self._homes: dict[str, str] = {}
        self.partial: dict[str, dict[str, bytes]] = {}
        """The result of `partial_packages` for the present files."""

    def files(self) -> list[BundleFile]:
        """The launcher and the archive."""
        self.refresh()
        with self._lock:
            self._files = self._files or self._built(is_stable=False, is_movable=False)
            return self._files

    def stable_files(self, *, is_movable: bool) -> tuple[list[BundleFile], dict[str, Source]]:
        """The files of cached calls as of the latest `refresh`, and the places that movable modules lack."""
        with self._lock:
            if is_movable not in self._stable:
                places = {IN_ARCHIVE + name: Source(str(file)) for name, file in self._sources.items()}
                self._stable[is_movable] = self._built(is_stable=True, is_movable=is_movable), places
            return self._stable[is_movable]

    def homes(self, top: str) -> str:
        """The value of `HOMES` for a task that stands for this directory, as of the latest `refresh`."""
        with self._lock:
            if top not in self._homes:
                self._homes[top] = homes_of(self._found, Path(top).resolve())
            return self._homes[top]

    def _built(self, *, is_stable: bool, is_movable: bool) -> list[BundleFile]:
        contents = {
            LAUNCHER: launcher(self._found, self.partial, is_stable=is_stable),
            f"{DIRECTORY}/{MODULES}": archive(self._sources, self._zipped, is_stable=is_stable, is_movable=is_movable),
        }
        if is_stable:
            source = (PACKAGE / "worker/search_path.py").read_bytes()
            contents[f"{STARTUP}/sitecustomize.pyc"] = compiled_file(source, "<grey>", is_stable=True) or b""
        return [BundleFile(path, content, digest_of(content)) for path, content in contents.items()]

    def refresh(self) -> None:
        """Forget the files if the modules have changed."""
        with self._lock:
            for name in self._names:
                if name not in sys.modules:
                    try:
                        importlib.import_module(name)
                    except ImportError as error:
                        raise ConfigurationError(f"`modules`: cannot import `{name}`: {error}") from error
            if self._seen != sys.modules.keys():
                self._seen = set(sys.modules)
                if (found := dict(project_modules(self._names))) != self._found:
                    self._found, self._state = found, None
                if (zipped := zipped_sources(self._names)) != self._zipped:
                    self._zipped, self._state = zipped, None
            is_reloaded = any(map(operator.is_not, self._specs, specs_of(self._found)))
            if self._state is None or is_reloaded or any(stamp_of(path) != was for path, was in self._state.items()):
                self._found = {name: path for name, path in self._found.items() if path.exists()}
                self._specs = specs_of(self._found)
                # The stamps come first, so that a later change of anything that is read here shows.
                self._state, state = None, stamps_of(self._found)
                note_imported(self._found)
                self._overrides.watch({name: source_of(path) for name, path in self._found.items()})
                self._sources = project_sources(self._found)
                self.partial = partial_packages(self._found)
                self._homes = {}
                self._files, self._stable, self._state = [], {}, state
            self._overrides.check()


def digest_of(content: bytes) -> str:
    """The digest that names uploaded content."""
    return hashlib.sha256(content).hexdigest()


def stamp_of(path: Path) -> object:
    """A value that each change of a file alters. It equals no other while a write could still leave the same times."""
    try:
        status = path.stat()
    except OSError:
        return None
    tick = FINE_TICK_SECONDS if status.st_ctime % 1 else COARSE_TICK_SECONDS
    if 0 <= time.time() - status.st_ctime < tick:
        return object()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def stamps_of(modules: dict[str, Path]) -> dict[Path, object]:
    """The stamps of the sources of these modules, and of the directories of packages, which can get others."""
    sources = project_sources(modules)
    directories = {file.parent for name, file in sources.items() if "/" in name}
    return {path: stamp_of(path) for path in (*directories, *sources.values())}


def project_modules(names: Sequence[str] = ()) -> Iterator[tuple[str, Path]]:
    """Imported modules with a source file outside of Python's own directories, and those that are named."""
    installed = installation()
    for name, module in sorted(sys.modules.items()):
        top = name.partition(".")[0]
        file = getattr(module, "__file__", None)
        if top in NEVER_SENT or not isinstance(file, str) or not file.endswith(".py"):
            continue
        path = Path(file).absolute()
        if (top in names or not str(path).startswith(installed)) and path.is_file():
            yield name, path


def zipped_sources(names: Sequence[str] = ()) -> dict[str, bytes]:
    """The files of the modules and packages that were imported from zip files, by their names in the archive."""
    installed = installation()
    wanted: set[tuple[str, str, str]] = set()
    for name, module in list(sys.modules.items()):
        loader = getattr(getattr(module, "__spec__", None), "loader", None)
        top = name.partition(".")[0]
        if not isinstance(loader, zipimport.zipimporter) or top in NEVER_SENT or top in sys.stdlib_module_names:
            continue
        if top in names or not os.path.abspath(loader.archive).startswith(installed):  # noqa: PTH100
            # The prefix of a submodule's loader ends with its packages.
            root = loader.prefix.removesuffix("".join(f"{part}/" for part in name.split(".")[:-1]))
            wanted.add((loader.archive, root, top))
    sources = {}
    for file, root, top in sorted(wanted):
        with contextlib.suppress(OSError, zipfile.BadZipFile), zipfile.ZipFile(file) as reader:
            members = set(reader.namelist())
            for member in members:
                is_own = member == f"{root}{top}.py" or member.startswith(f"{root}{top}/")
                # Data files travel, too: the archive hides a complete copy of the package on the worker.
                if is_own and not member.endswith("/") and not (member.endswith(".pyc") and member[:-1] in members):
                    sources[member.removeprefix(root)] = reader.read(member)
    return sources


def installation() -> tuple[str, ...]:
    """Directories of the standard library and of installed packages, each with a separator at its end."""
    paths = sysconfig.get_paths()
    directories = [paths[key] for key in ("stdlib", "platstdlib", "purelib", "platlib")]
    found = {*directories, *site.getsitepackages(), site.getusersitepackages()}
    return tuple(os.path.join(directory, "") for directory in found)  # noqa: PTH118 - a path loses its last separator


def python_files(package: Path) -> list[Path]:
    """The sources of a package. The lock files of Emacs have such names, and are links to nothing."""
    return sorted(file for file in package.rglob("*.py") if file.is_file())


def outermost(modules: dict[str, Path]) -> dict[str, Path]:
    """The modules and packages that are in none of the others."""
    return {name: path for name, path in modules.items() if name.rpartition(".")[0] not in modules}


def homes_of(modules: dict[str, Path], top: Path) -> str:
    """The directories below `top` from which these modules were imported, for `HOMES`."""
    homes = {}
    installed = installation()
    for name, path in outermost(modules).items():
        place = path.parent if path.name == "__init__.py" else path.with_suffix("")
        parts = tuple(name.split("."))
        # A program can load any file under any name, and a task has no copy of the project's `.venv`.
        if place.parts[-len(parts) :] != parts or str(path).startswith(installed):
            continue
        directory = place.parents[len(parts) - 1].resolve()
        if directory.is_relative_to(top):
            homes[parts[0]] = directory.relative_to(top).as_posix()
    return ":".join(f"{name}={home}" for name, home in sorted(homes.items()) if ":" not in home)


def hashes_of(path: Path) -> dict[str, bytes]:
    """The hashes of the sources of a module or a package, by their paths in its directory."""
    sources = python_files(path.parent) if path.name == "__init__.py" else [path]
    return {file.relative_to(path.parent).as_posix(): source_hash(source_of(file)) for file in sources}


def partial_packages(modules: dict[str, Path]) -> dict[str, dict[str, bytes]]:
    """Outermost packages with files that the archive lacks, such as data, and the hashes of their sources."""
    found = {}
    for name, path in outermost(modules).items():
        files = path.parent.rglob("*") if path.name == "__init__.py" else ()
        if any(file.suffix not in CODE_SUFFIXES and file.is_file() for file in files):
            found[name] = hashes_of(path)
    return found


def worker_code(name: str, compiled: dict[str, CodeType]) -> None:
    """Add a module of `grey.worker` to `compiled`, after those that it imports. They will share one namespace."""
    if name in compiled:
        return
    path = PACKAGE / "worker" / f"{name}.py"
    tree = ast.parse(path.read_text(encoding="utf-8"))
    for statement in [one for one in tree.body if isinstance(one, ast.ImportFrom)]:
        if statement.level:
            worker_code(str(statement.module), compiled)
        # The compiler gets the import of `__future__` as a flag, so that no task has to do it.
        if statement.level or statement.module == "__future__":
            tree.body.remove(statement)
    flags = __future__.annotations.compiler_flag
    compiled[name] = compile(tree, str(path), "exec", flags, dont_inherit=True, optimize=2)


@functools.cache
def embedded(name: str, *, is_stable: bool) -> str:
    """The bytecode of a module of `grey.worker` and of those that it imports, compressed for the launcher."""
    compiled: dict[str, CodeType] = {}
    worker_code(name, compiled)
    return base64.b64encode(zlib.compress(marshalled(tuple(compiled.values()), is_stable=is_stable))).decode()


def launcher(modules: dict[str, Path], partial: dict[str, dict[str, bytes]], *, is_stable: bool = False) -> bytes:
    """The program that a task runs."""
    major, minor = sys.version_info[:2]
    # A module of the project can have the name of one of Python's.
    is_first = any(name in sys.stdlib_module_names for name in modules)
    others = {} if is_stable else {name: hashes_of(path) for name, path in outermost(modules).items()}
    return LAUNCHER_SOURCE.format(
        major=major,
        minor=minor,
        status=CANNOT_START,
        modules=MODULES,
        project_path=PROJECT_PATH,
        homes=HOMES,
        is_first=is_first,
        partial=partial,
        others={name: hashes for name, hashes in others.items() if name not in partial},
        code=embedded("main", is_stable=is_stable),
        finder=embedded("complete_packages", is_stable=is_stable) if modules else "",
    ).encode()


def project_sources(modules: dict[str, Path]) -> dict[str, Path]:
    """The files of these modules, by their names in the archive. A package is sent with all its Python files."""
    files: dict[str, Path] = {}
    for name, path in modules.items():
        place = name.replace(".", "/")
        if path.name != "__init__.py":
            files[f"{place}.py"] = path
            continue
        for file in python_files(path.parent):
            files[f"{place}/{file.relative_to(path.parent).as_posix()}"] = file
    return files


def archive(
    sources: dict[str, Path], zipped: dict[str, bytes], *, is_stable: bool = False, is_movable: bool = False
) -> bytes:
    """An archive with these files, and with the packages that every call needs. A movable one lacks their paths."""
    own = (file for file in PACKAGE.rglob("*.py") if file not in ONLY_IN_LAUNCHER)
    files = sources | {f"grey/{file.relative_to(PACKAGE).as_posix()}": file for file in own}
    files |= {f"cloudpickle/{file.name}": file for file in Path(cloudpickle.__file__).parent.glob("*.py")}
    contents = zipped | {name: source_of(file) for name, file in files.items()}
    paths = {name: IN_ARCHIVE + name if is_movable and name in sources else str(file) for name, file in files.items()}
    members = tuple((name, paths.get(name, name), source) for name, source in sorted(contents.items()))
    return archive_of(members, is_stable=is_stable)


@functools.lru_cache(maxsize=MAX_ARCHIVES)
def archive_of(members: tuple[tuple[str, str, bytes], ...], *, is_stable: bool) -> bytes:
    """An archive of files, each with its name, the path in its bytecode, and its content."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as writer:
        # Packages without `__init__.py` are found by their directory.
        directories = {f"{parent.as_posix()}/" for name, _, _ in members for parent in Path(name).parents} - {"./"}
        for directory in sorted(directories):
            add(writer, directory, b"")
        for name, path, source in members:
            # Few calls import this package. It needs no source, and `types` is large and only for type checkers.
            is_own, is_types = name.startswith("grey/"), name == "grey/types.py"
            if is_types:
                add(writer, name, re.sub(rb"(?m)^ *#.*\n", b"", source))
            elif not is_own:
                add(writer, name, source)
            if name.endswith(".py") and not is_types and (code := compiled_file(source, path, is_stable=is_stable)):
                add(writer, f"{name}c", code)
    return buffer.getvalue()


@functools.lru_cache(maxsize=MAX_COMPILED)
def compiled_file(source: bytes, path: str, *, is_stable: bool) -> bytes | None:
    """The `.pyc` file of a source; None if it cannot be imported here either."""
    try:
        # The docstrings of this package would count against the storage of each job.
        optimize = 2 if Path(path).is_relative_to(PACKAGE) else -1
        code = compile(source, path, "exec", dont_inherit=True, optimize=optimize)
    except (SyntaxError, ValueError):
        return None
    return (
        MAGIC_NUMBER
        + UNCHECKED_HASH.to_bytes(4, "little")
        + source_hash(source)
        + marshalled(code, is_stable=is_stable)
    )


def add(writer: zipfile.ZipFile, name: str, content: bytes) -> None:
    """Add a file without its time, so that equal modules make equal archives."""
    # The archive counts against a quota of storage. Only the files that every task loads stay uncompressed.
    is_hot = name.startswith("cloudpickle/") and name.endswith(".pyc")
    writer.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_STORED if is_hot else zipfile.ZIP_DEFLATED)
