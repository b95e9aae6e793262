"""Work of the `grey` binary that depends on the present directory and variables. Each step is a short process."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import time
from typing import IO, TYPE_CHECKING, Any, cast

from . import binary
from .frames import ANSWER, FAILURE, error_of, read_frame, request_frame, warn

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

# A step that takes longer, such as a build, says what it does.
SILENT_SECONDS = 2.0


def run_step(
    request: dict[str, Any],
    *,
    directory: str | None = None,
    variables: Mapping[str, str] | None = None,
    on_warning: Callable[[str], None] = warn,
) -> Any:
    """The answer to a request."""
    # The end of the block closes its input, upon which an unfinished step stops.
    with binary.start("step", stdin=subprocess.PIPE, bufsize=-1, cwd=directory, env=variables) as process:
        requests, responses = cast("IO[bytes]", process.stdin), cast("IO[bytes]", process.stdout)
        with contextlib.suppress(BrokenPipeError):
            requests.write(request_frame(request))
            requests.flush()
        try:
            binary.check_fit(process)
            return answer_from(responses, on_warning)
        except EOFError:
            raise binary.misfit(process) from None
        finally:
            # A request that the process has not read is still in the buffer.
            with contextlib.suppress(BrokenPipeError):
                requests.close()


def answer_from(responses: IO[bytes], on_warning: Callable[[str], None]) -> Any:
    """Read notices up to the answer. Those of a long step go to `sys.stderr`, which a notebook shows."""
    begun, held, build_log = time.monotonic(), list[str](), ""
    while True:
        kind, content = read_frame(responses)
        data = json.loads(content)
        if kind == ANSWER:
            return data
        if kind == FAILURE:
            error = error_of(data)
            error.message += build_log
            raise error
        if data["kind"] == "BuildLog":
            build_log = f"\n{data['text'].rstrip()}\n"
        elif data["is_warning"]:
            on_warning(data["text"])
        else:
            held.append(f"{data['text']}\n")
            if time.monotonic() > begun + SILENT_SECONDS:
                sys.stderr.writelines(held)
                held.clear()
