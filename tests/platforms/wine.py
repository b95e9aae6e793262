"""A user whose `grey` and `python` are programs of Windows."""

import contextlib
import socketserver
import struct
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path, PureWindowsPath

from cluster import User

HERE = Path(__file__).parent
PIECE_BYTES = 1 << 16


def windows_path(path: Path) -> str:
    return str(PureWindowsPath(f"Z:{path}"))


class GitRelay(socketserver.StreamRequestHandler):
    """The other end of git.c."""

    # Git reads the rest of the connection itself.
    rbufsize = 0
    # Wine's directory with a symlink for each drive.
    drives: Path

    def exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            data += self.rfile.read(size - len(data))
        return data

    def number(self) -> int:
        return struct.unpack("<I", self.exactly(4))[0]

    def handle(self) -> None:
        directory, *words = (self.exactly(self.number()).decode("utf-16-le") for _ in range(self.number()))
        path = PureWindowsPath(directory.removeprefix("\\\\?\\"))
        place = self.drives.joinpath(path.drive.lower(), *path.parts[1:])
        command = ["git", *words]
        with subprocess.Popen(command, cwd=place, stdin=self.request, stdout=subprocess.PIPE, env={}) as git:
            while piece := git.stdout.read1(PIECE_BYTES):
                self.wfile.write(struct.pack("<I", len(piece)) + piece)
        self.wfile.write(struct.pack("<IB", 0, git.returncode % 256))


@contextlib.contextmanager
def windows_user(home: Path, grey: Path, python: Path) -> Iterator[User]:
    user = User(home)
    programs = home / "programs"
    programs.mkdir()
    (programs / "grey.exe").symlink_to(grey)
    compiler = "x86_64-w64-mingw32-gcc -O1 -Wall -Werror"
    user.says(f"{compiler} -shared {HERE}/random.c -ladvapi32 -o bcryptprimitives.dll")
    user.says(f"{compiler} -municode {HERE}/git.c -lws2_32 -o programs/git.exe")
    user.install("grey", ["wine", programs / "grey.exe"])
    user.install("python", ["wine", python])
    GitRelay.drives = home / "wine/dosdevices"
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), GitRelay) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        user.variables |= {
            "GIT_RELAY_PORT": str(relay.server_address[1]),
            "WINEDEBUG": "-all",
            # Wine would offer to download .NET and a browser.
            "WINEDLLOVERRIDES": "mscoree,mshtml=",
            "WINEPATH": windows_path(programs),
            "WINEPREFIX": str(home / "wine"),
        }
        try:
            # The background processes would keep a pipe open.
            user.says(
                "exec >wine.log 2>&1; mkdir wine; wineserver --persistent; wineboot --init; wine winecfg -v win10"
            )
            user.says("mv bcryptprimitives.dll wine/drive_c/windows/system32")
            yield user
        finally:
            user.says("wineserver --kill")
            relay.shutdown()
