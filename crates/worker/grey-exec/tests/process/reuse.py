"""Prints all that a task can see of its inputs, and then changes them at random: `reuse.py SEED CHANGES`."""

import contextlib
import fcntl
import hashlib
import mmap
import os
import random
import shutil
import struct
import sys
from pathlib import Path
from stat import S_ISREG

GET_FLAGS, SET_FLAGS, NO_DUMP = 0x80086601, 0x40086602, 0x40
# An ACL that gives the user 7 the right to read.
ENTRIES = [(1, 7, -1), (2, 4, 7), (4, 5, -1), (16, 5, -1), (32, 5, -1)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ENTRIES)


def flags(path, added=0):
    descriptor = os.open(path, os.O_RDONLY)
    with contextlib.suppress(OSError):
        (found,) = struct.unpack("i", fcntl.ioctl(descriptor, GET_FLAGS, bytes(4)))
        added = fcntl.ioctl(descriptor, SET_FLAGS, struct.pack("i", found | added)) if added else found
    os.close(descriptor)
    return added


def describe(paths):
    # The directory for temporary files shows when the attempt began. Its inputs are placed a little later.
    begun = os.stat(os.environ["HOME"]).st_ctime_ns
    facts = {path: path.lstat() for path in paths}
    for path, stat in facts.items():
        modified = stat.st_mtime_ns if stat.st_mtime < 2e6 else stat.st_mtime_ns > begun - 1.1e9
        # A file shows when it was placed, but not that an earlier task has read it.
        accessed = stat.st_atime_ns <= stat.st_ctime_ns if S_ISREG(stat.st_mode) else stat.st_atime_ns >= begun
        line = [path, oct(stat.st_mode), stat.st_uid, stat.st_gid, stat.st_nlink, modified, accessed]
        if path.is_symlink():
            line += [path.readlink()]
        else:
            line += [os.listxattr(path), flags(path), path.is_file() and hashlib.sha256(path.read_bytes()).hexdigest()]
        print(*line)


def overwrite(path, is_mapped):
    """Keeps the size and the time."""
    before = path.stat()
    with path.open("r+b") as file:
        if is_mapped:
            # On tmpfs, a write changes no time if the page was read first.
            page = mmap.mmap(file.fileno(), 1)
            page[0] = page[0] ^ 1
        else:
            file.write(b"?")
    if not is_mapped:
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def swap(path, other):
    path.rename("swapped")
    other.rename(path)
    Path("swapped").rename(other)


def link_in_place(path):
    moved = path.rename(f"moved-{random.random()}")
    path.symlink_to(moved.absolute())


CHANGES = [
    lambda path, _: overwrite(path, is_mapped=True),
    lambda path, _: overwrite(path, is_mapped=False),
    lambda path, _: os.truncate(path, 0),
    lambda path, _: path.chmod(random.choice([0, 0o500, 0o700, 0o2755, 0o1777])),
    lambda path, _: os.setxattr(path, "user.left", b"1"),
    lambda path, _: os.setxattr(path, random.choice(["system.posix_acl_access", "system.posix_acl_default"]), ACL),
    lambda path, _: flags(path, NO_DUMP),
    lambda path, _: os.utime(path, (5, 5)),
    lambda path, _: os.chown(path, 7, 7),
    lambda path, _: os.link(path, f"name-{random.random()}"),
    lambda path, _: os.link(path, Path(os.environ["TMPDIR"], "name")),
    lambda path, _: shutil.rmtree(path) if path.is_dir() else path.unlink(),
    lambda path, _: (path.parent / "new").write_text("new"),
    lambda path, _: (path.parent / "folder/below").mkdir(parents=True),
    lambda path, _: os.mkfifo(path.parent / "pipe"),
    lambda path, other: path.rename(other),
    lambda path, _: link_in_place(path),
    swap,
]

random.seed(sys.argv[1])
inputs = sorted(Path().rglob("*"))
describe(inputs)
for _ in range(int(sys.argv[2])):
    kind = random.choice([Path.is_dir, Path.is_file])
    with contextlib.suppress(OSError, ValueError, IndexError):
        present = [path for path in inputs if os.access(path, os.F_OK) and kind(path) and not path.is_symlink()]
        random.choice(CHANGES)(random.choice(present), random.choice(present))
