"""old_kernel.py LACKS PROGRAM ARGUMENT...    runs a program under a seccomp filter; exits with 77 without such filters

The filter always refuses the flag CLOSE_RANGE_CLOEXEC, which Linux 5.9 and 5.10 lack. LACKS is a list with commas:
  rhel8        the calls from 335 on that RHEL 8.9 lacks, and the request PTRACE_GET_SYSCALL_INFO
  no-userns    user namespaces, as with `user.max_user_namespaces = 0`; it needs `rhel8`, which lacks clone3
  a number     that system call
"""

import ctypes
import errno
import os
import platform
import struct
import sys

LOAD, IS, HAS, RETURN, FAIL, ALLOW = 0x20, 0x15, 0x45, 0x06, 0x00050000, 0x7FFF0000
PTRACE, CLONE, UNSHARE = {"x86_64": (101, 56, 272), "aarch64": (117, 220, 97)}[platform.machine()]
CLOSE_RANGE = 436
CLONE_NEWUSER = 0x10000000


def refuse(call, error):
    return [(LOAD, 0, 0, 0), (IS, 0, 1, call), (RETURN, 0, 0, FAIL | error)]


def refuse_if(call, offset, test, value, error):
    return [(LOAD, 0, 0, 0), (IS, 0, 3, call), (LOAD, 0, 0, offset), (test, 0, 1, value), (RETURN, 0, 0, FAIL | error)]


steps = refuse_if(CLOSE_RANGE, 32, HAS, 4, errno.EINVAL)
for word in sys.argv[1].split(","):
    if word == "rhel8":
        for call in set(range(335, 480)) - {*range(424, 434), 436, 437, 439}:
            steps += refuse(call, errno.ENOSYS)
        steps += refuse_if(PTRACE, 16, IS, 0x420E, errno.EIO)
    elif word == "no-userns":
        for call in [CLONE, UNSHARE]:
            steps += refuse_if(call, 16, HAS, CLONE_NEWUSER, errno.ENOSPC)
    elif word.isdigit():
        steps += refuse(int(word), errno.ENOSYS)
steps.append((RETURN, 0, 0, ALLOW))
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
libc = ctypes.CDLL(None, use_errno=True)
libc.prctl(38, 1, 0, 0, 0)
if libc.prctl(22, 2, program, 0, 0) != 0 or libc.syscall(CLOSE_RANGE, 900, 900, 4) != -1:
    sys.exit(77)
os.execvp(sys.argv[2], sys.argv[2:])
