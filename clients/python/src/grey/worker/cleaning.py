"""Lets each call of a process start with the same files, or finds that only a new process can.

The files of a process are its inputs and those that its initializer and its imports have written. All others are
removed after their call, and changed ones are restored from their copies.
"""

from __future__ import annotations

import _thread
import os
import sys
from stat import S_IMODE, S_ISDIR

from .baseline import Baseline, stamp, status_of
from .carrying import is_same_kind, remove_tree, tree_of
from .connection import scratch_directory
from .copies import Copies
from .formats import KEPT_RESULT, O_PATH, RESULT, STREAM_FILE, VALUE_FILE
from .holdings import open_files, outline, running_beside
from .initialized import initialized, initialized_classes, used_objects
from .loading import WORK

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

LIBRARY_CACHE = "calls.cache"
# Tracebacks and warnings leave out the frames of this file.
IMPORT_FILE = "<frozen importlib._bootstrap>"


def offer_cache_directory() -> None:
    """Give libraries a place for downloads that lasts as long as the process, unless the inputs have their own."""
    if not status_of(os.path.expanduser("~/.cache")):  # noqa: PTH111
        os.environ.setdefault("XDG_CACHE_HOME", f"{scratch_directory()}/{LIBRARY_CACHE}")


def copy_up(paths: Iterable[str]) -> None:
    """Open inputs for writing. An overlay then copies them and sets their time, which must not count as a change."""
    for path in paths:
        try:
            status = os.lstat(whole := f"{WORK}/{path}")
            os.close(os.open(whole, os.O_RDWR | os.O_NOFOLLOW))
            os.utime(whole, ns=(status.st_atime_ns, status.st_mtime_ns))
        except OSError:  # The inputs are others by now.
            continue


def mount_points() -> set[str]:
    """The paths at which other directories appear."""
    with open("/proc/self/mountinfo", "rb") as file:  # noqa: PTH123
        points = [line.split(b" ")[4] for line in file]
    # Spaces and backslashes have octal escapes.
    return {os.fsdecode(one.decode("unicode_escape").encode("latin-1") if b"\\" in one else one) for one in points}


class Traces:
    """The difference between the present files and those of the process."""

    def __init__(self, baseline: Baseline) -> None:
        """Take the paths that the baseline has found."""
        paths = baseline.added | baseline.changed
        before = baseline.recorded_at(baseline.changed)
        present = tree_of(paths, baseline.is_exempt)
        self.written: dict[str, os.stat_result] = {}
        """The new and the changed entries, each directory before those in it."""
        for path, status in present.items():
            was = before.get(path)
            is_new = not was or not is_same_kind(was, status)
            if is_new or not (S_ISDIR(status.st_mode) or (was and stamp(was) == stamp(status) and path not in paths)):
                self.written[path] = status
        self.replaced = {path: before[path] for path in sorted(before) if path in self.written or path not in present}
        """The entries of the process that were changed or removed, as they were."""
        self.directories = {path: was for path, was in before.items() if S_ISDIR(was.st_mode)}


class Cleaner:
    """Restores the directories of the task between calls."""

    def __init__(self, out: str, scratch: str, copy_limits: tuple[int, int]) -> None:
        """Take the present files as those of the process."""
        self.out, scratch = os.path.realpath(out), os.path.realpath(scratch)
        # With `env`, `TMPDIR` can be a directory that others use, too.
        is_own = scratch.rpartition("/")[0] == self.out.rpartition("/")[0]
        self.scratch = scratch if is_own else None
        self.reason = ""
        """Why the process can run no further call."""
        self.is_calling = self.is_importing = self.has_called = False
        self.thread = _thread.get_ident(), os.getpid()
        self.modules: dict[str, dict[str, Any]] = {}
        self.known_modules: set[str] = set()
        self.outlines: dict[str, list[int]] = {}
        self.running = self.outlined_objects = 0
        self.retimed: set[str] = set()
        self.lacks_copy = False
        self.own_paths: set[str] = set()
        """The files that imports have written."""
        roots = [WORK, *([scratch] if is_own else []), self.out]
        own = [f"{self.out}/{name}" for name in (RESULT, KEPT_RESULT)]
        own += [f"{scratch}/{name}" for name in (LIBRARY_CACHE, *map(STREAM_FILE.format, (1, 2)))]
        # The worker can put the home there, and collects its files at the end.
        own.append(os.path.realpath(os.environ.get("HOME", WORK)))
        values = f"{WORK}/{VALUE_FILE.format('')}"
        try:
            exempt = {*own, *mount_points()} - {*roots}
            self.copies = Copies()
            self.baseline = Baseline(roots, lambda path: path in exempt or path.startswith(values))
            self.directory = os.open(".", O_PATH)
            self.copies.add(self.baseline.recorded, copy_limits)
        except OSError as error:
            self.give_up(error)
            return
        self.note_state()
        self.follow_imports()

    def give_up(self, error: OSError) -> None:
        """End the process, because its files are unknown."""
        self.reason = self.reason or f"may have changed files ({error})"

    def shown_path(self, path: str) -> str:
        """A path as a call writes it."""
        for root, name in ((WORK, ""), (self.out, "$GREY_OUT/"), (self.scratch, "$TMPDIR/")):
            if root and f"{path}/".startswith(f"{root}/"):
                return name + path[len(root) + 1 :] or "."
        return path

    def retimed_inputs(self) -> set[str]:
        """The inputs that a call may only have opened for writing, as SQLite does for a query."""
        return {path.removeprefix(f"{WORK}/") for path in self.retimed if path.startswith(f"{WORK}/")}

    def namespaces(self) -> dict[str, dict[str, Any]]:
        """The variables of the program's code that outlast a loaded function."""
        classes = {kind.__qualname__: {"class": kind} for kind in initialized_classes}
        objects = {f"{type(one).__name__} {key} (initializer)": {"object": one} for key, one in used_objects.items()}
        return self.modules | {f"{name} (initializer)": one for name, one in initialized.items()} | classes | objects

    def note_state(self) -> None:
        """Note the variables of the program's modules: of all before the first call, and later of new ones."""
        for name in sys.modules.keys() - self.known_modules:
            self.known_modules.add(name)
            # `getattr` would load a lazy module.
            if issubclass(type(module := sys.modules.get(name)), type(sys)):
                variables = object.__getattribute__(module, "__dict__")
                is_sent = str(variables.get("__file__")).startswith(f"{WORK}/")
                if is_sent and name.partition(".")[0] not in ("__main__", "grey", "cloudpickle"):
                    self.modules[name] = variables
        if not self.has_called:
            self.outlines, self.running = {}, running_beside()

    def note_outlines(self) -> None:
        """Take the outlines that are missing."""
        own = {*self.modules, *initialized}
        for name, variables in self.namespaces().items():
            if name not in self.outlines:
                self.outlines[name] = outline(variables, own)

    def follow_imports(self) -> None:
        """Keep the files that an import writes, because it runs only once. Python has no hook for its end."""
        machinery: Any = sys.modules["_frozen_importlib"]
        load = machinery._find_and_load_unlocked  # noqa: SLF001

        def find_and_load(*arguments: object) -> Any:
            if self.is_importing or self.reason or (_thread.get_ident(), os.getpid()) != self.thread:
                return load(*arguments)
            self.is_importing = True
            finish = self.begin_import()
            try:
                return load(*arguments)
            finally:
                finish()
                self.is_importing = False

        find_and_load.__code__ = find_and_load.__code__.replace(co_filename=IMPORT_FILE)
        machinery._find_and_load_unlocked = find_and_load  # noqa: SLF001

    def begin_import(self) -> Callable[[], None]:
        """Set the changes of the call aside. Returns the function for the end of the import."""
        baseline, is_alone = self.baseline, not (self.is_calling and running_beside())
        try:
            baseline.compare()
            directory = os.stat(".")  # noqa: PTH116
        except OSError as error:
            self.give_up(error)
        added, changed, baseline.added, baseline.changed = baseline.added, baseline.changed, set(), set()

        def finish() -> None:
            try:
                baseline.compare()
                baseline.added -= added
                baseline.changed -= changed
                written = [one for one in baseline.added | baseline.changed if "/__pycache__" not in one]
                if written and not is_alone:
                    self.reason = f"wrote {self.shown_path(min(written))} during an import, beside other threads"
                self.own_paths.update(written)
                for path in baseline.adopt():
                    self.copies.places.pop(path, None)
                if not self.reason and not os.path.samestat(directory, os.stat(".")):  # noqa: PTH116
                    os.close(self.directory)
                    self.directory = os.open(".", O_PATH)
            except OSError as error:
                self.give_up(error)
            baseline.added |= added
            baseline.changed |= changed
            self.note_state()
            if self.has_called:
                self.note_outlines()

        return finish

    def begin_call(self) -> None:
        """The function is loaded, and its own code runs from now on."""
        if not self.has_called or self.outlined_objects != len(used_objects):
            self.has_called, self.outlined_objects = True, len(used_objects)
            self.note_outlines()
        self.is_calling = True

    def is_clean(self) -> bool:
        """Return to the directory in which calls begin, and tell whether the files need no `restore`."""
        try:
            if not self.reason:
                os.fchdir(self.directory)
                self.baseline.compare()
                self.baseline.added = set(filter(status_of, self.baseline.added))
        except OSError as error:
            self.give_up(error)
        return not (self.reason or self.baseline.added or self.baseline.changed)

    def traces(self) -> Traces | None:
        """End a call. Returns what it has done to the files, and sets `reason` if that cannot be undone."""
        self.is_calling = False
        if self.is_clean() or self.reason:
            return None
        try:
            traces = Traces(self.baseline)
            self.reason = self.lost_file(traces) or self.dependence(traces.written)
        except OSError as error:
            self.give_up(error)
            return None
        return traces

    def lost_file(self, traces: Traces) -> str:
        """The reason why a file of the process cannot be restored, if there is one."""
        self.retimed = self.baseline.retimed & self.baseline.changed
        for path, was in traces.replaced.items():
            if not S_ISDIR(was.st_mode) and path not in self.copies.places:
                self.lacks_copy = True
                return f"changed {self.shown_path(path)}"
        if traces.directories:
            # The process has these open, so a new directory of the same name would not do.
            needed = {*self.baseline.roots, os.readlink(f"/proc/self/fd/{self.directory}").removesuffix(" (deleted)")}  # noqa: PTH115
            for path in needed & self.baseline.changed:
                if not (status := status_of(path)) or not os.path.samestat(status, traces.directories[path]):
                    return f"removed {self.shown_path(path)}"
            if not os.fstat(self.directory).st_nlink:
                return "removed its current directory"
        return ""

    def restore(self, traces: Traces) -> None:
        """Undo what a call has done."""
        try:
            remove_tree(traces.written)
            for path, was in traces.replaced.items():
                if S_ISDIR(was.st_mode):
                    os.mkdir(path)  # noqa: PTH102
                else:
                    self.copies.entries_at(self.copies.places[path])[0].create(path)
            for path, was in traces.directories.items():
                os.chmod(path, S_IMODE(was.st_mode))  # noqa: PTH101
            self.baseline.added = set()
            if self.baseline.changed:
                self.baseline.adopt_own(())
        except OSError as error:
            self.give_up(error)

    def dependence(self, tree: dict[str, os.stat_result]) -> str:
        """The reason why later calls may count on these new files, if there is one."""
        if not tree:
            return ""
        held = {file for _, file in open_files()}
        sources = {variables.get("__file__") for variables in self.modules.values()}
        for path, status in tree.items():
            if (status.st_dev, status.st_ino) in held:
                return f"left {self.shown_path(path)} open"
            if S_ISDIR(status.st_mode):
                # Libraries such as `multiprocessing` create theirs once.
                if path.rpartition("/")[0] == self.scratch and not path.rpartition("/")[2].startswith("."):
                    return f"left the temporary directory {self.shown_path(path)}"
            elif status.st_nlink > 1:
                return f"left the hard link {self.shown_path(path)}"
            elif path in sources:
                return f"wrote and imported {self.shown_path(path)}"
        left = f"left {self.shown_path(min(tree))}"
        if running_beside() > self.running:
            return f"{left} and a thread or a child process"
        own = {*self.modules, *initialized}
        for name, variables in self.namespaces().items():
            if outline(variables, own) != self.outlines.get(name):
                return f"{left}, which a changed variable or cache of {name} may refer to"
        return ""
