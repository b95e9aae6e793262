"""Tells whether a file has changed, without reading it.

A file is unchanged if it has the same stamp, and that stamp was reliable when the file was read: every later write was
bound to change it. Every write sets the time of the last change, which no program can set back. But a write within the
same tick of the clock sets the same time, and a program that has the file mapped into memory sets it only with its
first write. So a stamp is reliable only once that tick is over and nobody has the file open for writing.
"""

from __future__ import annotations

import fcntl
import operator
import os
import signal
import stat
import struct
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Literal, TypeAlias

from grey.errors import ConfigurationError

if TYPE_CHECKING:
    from collections.abc import Callable

SECOND_NS = 10**9
# The longest tick of the clock that Linux uses for files, twice.
FINE_TICK_NS = 20 * 10**6
# The same for file systems that keep whole seconds.
COARSE_TICK_NS = 2 * SECOND_NS
# The age of a change after which no writer can hide a further one. Linux writes changed pages to the disk within 35 s,
# and the next write to such a page sets the time again. This also allows for a file server with another clock.
WRITTEN_BACK_AFTER_NS = 60 * SECOND_NS
FS_IOC_FIEMAP = 0xC020660B
# This machine's kernel sees every writer, and sets the times.
LOCAL = {b"ext2", b"ext3", b"ext4", b"xfs", b"btrfs", b"f2fs", b"zfs", b"bcachefs"}
# Some writes change no time: those through a memory map on tmpfs, and on FAT those whose writer restores the time.
UNSTAMPED = {b"tmpfs", b"devtmpfs", b"rootfs", b"ramfs", b"hugetlbfs", b"vfat", b"msdos", b"exfat", b"proc", b"sysfs"}

# Other machines may write to an "other" one, as with NFS. A stamp there is up to date only after its file was opened.
FileSystem: TypeAlias = Literal["local", "overlay", "other", "unstamped"]
Stamp: TypeAlias = tuple[int, ...]

stamp_of: Callable[[os.stat_result], Stamp] = operator.attrgetter(
    "st_dev", "st_ino", "st_mode", "st_size", "st_mtime_ns", "st_ctime_ns"
)


def changed(path: str | bytes | os.PathLike[str]) -> ConfigurationError:
    """The error for a file of which 2 readings differ."""
    hint = "submit again when the file is complete, or do not send it"
    return ConfigurationError(f"{os.fsdecode(path)} changed while it was sent", hint)


def file_system_of(descriptor: int) -> FileSystem:
    """The kind of the file system of an open file."""
    if sys.platform != "linux":
        return "other"
    try:
        facts = Path(f"/proc/self/fdinfo/{descriptor}").read_bytes().split()
        mount, mounts = facts[facts.index(b"mnt_id:") + 1], Path("/proc/self/mountinfo").read_bytes().splitlines()
    except (OSError, ValueError):
        return "unstamped"
    name = next((line.partition(b" - ")[2].split()[0] for line in mounts if line.startswith(mount + b" ")), None)
    if name == b"overlay":
        return "overlay"
    return "local" if name in LOCAL else "unstamped" if name is None or name in UNSTAMPED else "other"


def is_on_a_disk(descriptor: int) -> bool:
    """Whether a regular file can name its blocks. An overlay passes this question on to the layer that has the file."""
    try:
        fcntl.ioctl(descriptor, FS_IOC_FIEMAP, struct.pack("4Q", 0, 1, 0, 0))
    except OSError:
        return False
    return True


def has_writer(descriptor: int) -> bool | None:
    """Whether any process has the file open for writing, also only through a memory map.

    Linux refuses a read lease then. None if it does not tell, as for another user's file.
    """
    try:
        # A writer that arrives during the lease sends this process a signal. The usual one would kill it.
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except BlockingIOError:
        return True
    except OSError:
        return None
    return False


def is_reliable(descriptor: int, status: os.stat_result, file_system: FileSystem) -> bool:
    """Whether every write to the open file or directory from now on will change its stamp."""
    age_ns = time.time_ns() - status.st_ctime_ns
    if file_system == "overlay":
        # The layer that has the file sets its times, and may be a tmpfs.
        file_system = "local" if stat.S_ISDIR(status.st_mode) or is_on_a_disk(descriptor) else "unstamped"
    if file_system != "local":
        return file_system == "other" and age_ns > WRITTEN_BACK_AFTER_NS
    if age_ns <= (FINE_TICK_NS if status.st_ctime_ns % SECOND_NS else COARSE_TICK_NS):
        return False
    is_written = not stat.S_ISDIR(status.st_mode) and has_writer(descriptor)
    return age_ns > WRITTEN_BACK_AFTER_NS if is_written is None else not is_written
