"""Lets a cached call import from the user's directories without listing them. Else any new file there is a miss.

Python lists the directories of `PYTHONPATH` and of `.pth` files before it runs the launcher. So this module is the
task's `sitecustomize`, its directory is all of `PYTHONPATH`, and another variable has the user's value.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

SEARCH_VARIABLE = "CALLS_PYTHONPATH"


class AnyName:
    """Stands for the listing of a directory. Python checks each file that it finds in a listing anyway."""

    def __contains__(self, name: str) -> bool:
        return True


def stop_listing() -> None:
    """Ask for single files, except in the directories of Python and of installed packages, which seldom change."""
    finder_class: Any = sys.modules["_frozen_importlib_external"].FileFinder
    fill, library = finder_class._fill_cache, os.__file__.removesuffix("os.py")  # noqa: SLF001

    def fill_cache(finder: Any) -> None:
        path = f"{finder.path}/"
        if path.startswith(library) or "/site-packages/" in path or "/dist-packages/" in path:
            fill(finder)
        else:
            finder._path_cache = AnyName()  # noqa: SLF001

    finder_class._fill_cache = fill_cache  # noqa: SLF001


def restore_search_path() -> None:
    """Put the user's `PYTHONPATH` in the place of this module's directory."""
    del os.environ["PYTHONPATH"]
    if (search := os.environ.pop(SEARCH_VARIABLE, None)) is not None:
        os.environ["PYTHONPATH"] = search
    place = sys.path.index(__file__.rpartition("/")[0])
    sys.path[place : place + 1] = map(os.path.abspath, search.split(":") if search else ())
    sys.path[:] = dict.fromkeys(sys.path)


if __name__ == "sitecustomize":
    stop_listing()
    restore_search_path()
    # The module that this one hides takes its place. `site` ignores the error if there is none.
    del sys.modules[__name__]
    __import__(__name__)
