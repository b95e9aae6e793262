"""The program that uses this package: whether it is a call, and which of its lines a warning is about."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from types import FrameType

PACKAGE = f"{Path(__file__).parent}{os.sep}"
# Calls import this package from the archive of their task.
MODULES = "calls.zip"
IS_IN_CALL = Path(__file__).parents[1].name == MODULES


def level_of_caller() -> int:
    """The `stacklevel` at which a warning of the calling function names a line outside of this package."""
    level = 1
    frame: FrameType | None = sys._getframe(1)  # noqa: SLF001
    while frame and frame.f_code.co_filename.startswith(PACKAGE):
        level, frame = level + 1, frame.f_back
    return level
