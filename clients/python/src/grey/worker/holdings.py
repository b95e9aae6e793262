"""Finds the ways in which a process can still depend on files: descriptors, maps, threads, children and variables."""

from __future__ import annotations

import _thread
import io
import os
import sys

from .formats import O_TMPFILE, PLAIN

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Container, Iterator
    from typing import Any

# The most values that the outline of one module has.
MAX_OUTLINE_VALUES = 5000
MADV_DONTNEED = 4
# The classes of Python in whose attributes programs remember things.
HOLDERS = {("types", "SimpleNamespace"), ("_thread", "_local"), ("threading", "Event")}


def open_files() -> Iterator[tuple[int, tuple[int, int]]]:
    """The descriptors of this process, each with the device and the inode of its file."""
    for number in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208
        try:
            status = os.fstat(number)
        except OSError:  # The listing had one of its own.
            continue
        yield number, (status.st_dev, status.st_ino)


def buffered_writers(files: Container[tuple[int, int]]) -> list[Any]:
    """Weak references to the objects that can hold back writes to these files."""
    numbers = {number for number, file in open_files() if file in files}
    if not numbers:
        return []
    import gc  # noqa: PLC0415
    import weakref  # noqa: PLC0415

    found, kinds = [], (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
    for one in gc.get_objects():
        try:
            if type(one) in kinds and one.fileno() in numbers and one.writable():
                found.append(weakref.ref(one))
        except (AttributeError, OSError, ValueError):  # It is closed, or in memory.
            continue
    return found


def shared_maps() -> dict[str, list[bytes]]:
    """The address ranges through which this process can change files, by file name: a sandbox has several paths."""
    found: dict[str, list[bytes]] = {}
    with open("/proc/self/maps", "rb") as file:  # noqa: PTH123
        for line in file:
            if b" rw-s " in line:
                found.setdefault(os.fsdecode(line[:-1].rpartition(b"/")[2]), []).append(line.partition(b" ")[0])
    return found


def fault_again(addresses: bytes) -> None:
    """Let the next write to a shared map set the time of its file, which only a page fault does. The data stays."""
    begin, end = (int(one, 16) for one in addresses.split(b"-"))
    try:
        import ctypes  # noqa: PLC0415
    except ImportError as error:
        raise OSError("a file is mapped for writing, and Python has no `ctypes`") from error
    if ctypes.CDLL(None).madvise(ctypes.c_void_p(begin), ctypes.c_size_t(end - begin), MADV_DONTNEED):
        raise OSError("a file is mapped for writing, and its pages are locked")


def maps_set_times(directory: str) -> bool:
    """Whether a write to a mapped page sets the time of its file. On tmpfs, it does not after a read of that page."""
    try:
        import mmap  # noqa: PLC0415 - Debian's `python3-minimal` lacks it

        with open(os.open(directory, O_TMPFILE | os.O_DIRECTORY | os.O_RDWR, 0o600), "r+b", 0) as file:  # noqa: PTH123
            file.write(b"0")
            with mmap.mmap(file.fileno(), 0) as view:
                byte = view[0]
                os.utime(file.fileno(), (0, 0))
                view[0] = byte
                return os.fstat(file.fileno()).st_mtime > 0
    except (ImportError, OSError):
        return False


def running_beside() -> int:
    """The number of Python's other threads, plus 1 if the process has children."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return _thread._count()  # noqa: SLF001
    return _thread._count() + 1  # noqa: SLF001


def variables_in(variables: Any) -> list[Any]:
    """The values of a namespace, without those that Python adds by itself."""
    pairs = list(variables.items())
    return [value for name, value in pairs if type(value) is not type(sys) and not str(name).startswith("__")]


def contents_of(value: Any, own: Container[object]) -> Any:
    """The values in a container, or in an object of the program's modules, which `own` has."""
    kind = type(value)
    if kind.__name__ == "_lru_cache_wrapper":
        # It hides its results, so numbers stand for them.
        return range(value.cache_info().misses)
    if issubclass(kind, dict):
        return dict.values(value)
    if kind in (list, set, tuple):
        return value
    if kind in (classmethod, staticmethod):
        return [value.__func__]
    if (kind.__module__, kind.__name__) == ("builtins", "cell"):
        return [value.cell_contents]
    if kind is type(contents_of):
        hidden = filter(None, (value.__closure__, value.__defaults__, value.__kwdefaults__))
        return [*variables_in(vars(value)), *hidden] if value.__module__ in own else ()
    if issubclass(kind, type):
        return variables_in(vars(value)) if value.__module__ in own else ()
    return attributes_of(value) if kind.__module__ in own or (kind.__module__, kind.__name__) in HOLDERS else ()


def attributes_of(value: Any) -> list[Any]:
    """The values in the dictionary and in the slots of an object."""
    kind = type(value)
    found = variables_in(vars(value)) if kind.__dictoffset__ or issubclass(kind, _thread._local) else []  # noqa: SLF001
    for base in kind.__mro__:
        for member in vars(base).values() if "__slots__" in vars(base) else ():
            try:
                found += [member.__get__(value)] if type(member).__name__ == "member_descriptor" else ()
            except AttributeError:  # The slot is empty.
                continue
    return found


def outline(variables: dict[str, Any], own: Container[object]) -> list[int]:
    """Numbers that change when code remembers something in these variables."""
    values = variables_in(variables)
    found, seen = [len(values)], set()
    for value in values:
        found.append(id(value))
        try:
            if type(value) not in PLAIN and id(value) not in seen:
                seen.add(id(value))
                found.append(len(contents := contents_of(value, own)))
                if type(contents) is not range and len(values) + len(contents) <= MAX_OUTLINE_VALUES:
                    values += contents
        except Exception:  # noqa: BLE001, S112 - objects raise anything, and so does an empty cell
            continue
    return found
