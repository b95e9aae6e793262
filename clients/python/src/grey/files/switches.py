"""The variables that change how local files are read. The command line has the same ones."""

from __future__ import annotations

import os

KEEP_LINKS = "GREY_KEEP_LINKS"
REHASH = "GREY_REHASH"


def is_true(value: bytes | None) -> bool:
    """The meaning of a switch, also in Git's configuration. It is off if it is not set."""
    return value is not None and value.lower() not in (b"", b"0", b"false", b"no", b"off")


def switch(option: bool | None, variable: str) -> bool:  # noqa: FBT001 - it is a value here
    """An option, or else its variable."""
    return is_true(os.fsencode(os.environ.get(variable, ""))) if option is None else option
