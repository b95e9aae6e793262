"""Finds the installed copies of a project's packages on a worker. The launcher of a task contains this file."""

from __future__ import annotations

import io
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec


class CompletePackages:
    """Imports a package from an installed copy, which has its data files and compiled modules.

    The archive of modules has only the sources. A copy with other sources is another version, and is not used.
    `homes` has the task's directory for each name at the top of the archive that belongs among its files.
    """

    def __init__(self, hashes: dict[str, dict[str, bytes]], archive: str, homes: dict[str, str]) -> None:
        self._hashes = hashes
        self._archive = archive
        self._homes = homes

    def find_spec(self, name: str, path: Sequence[str] | None = None, _target: object = None) -> ModuleSpec | None:
        """Find the installed copy of a package, or else the module in the archive."""
        return self._installed(name, path) or self._archived(name, path)

    def _archived(self, name: str, path: Sequence[str] | None) -> ModuleSpec | None:
        """Give a module the `__file__` of its source, so that it finds the files beside it."""
        if (home := self._homes.get(name.partition(".")[0])) is None:
            return None
        from importlib.machinery import PathFinder  # noqa: PLC0415 - most tasks do not need it

        found = PathFinder.find_spec(name, path)
        if found and found.origin and found.origin.startswith(f"{self._archive}/"):
            found.origin = home + found.origin.removeprefix(self._archive).removesuffix("c")
            return found
        return None

    def _installed(self, name: str, path: Sequence[str] | None) -> ModuleSpec | None:
        if name not in self._hashes:
            return None
        from importlib.machinery import PathFinder  # noqa: PLC0415 - most tasks do not need it

        outside = [entry for entry in (sys.path if path is None else path) if not entry.startswith(self._archive)]
        # Editable installations have finders of their own.
        for finder in sys.meta_path:
            if finder is not self and hasattr(finder, "find_spec"):
                found = finder.find_spec(name, outside if finder is PathFinder else path)
                if found and found.origin and self._has_sources(name, found.origin.rpartition("/")[0]):
                    return found
        return None

    def _has_sources(self, name: str, directory: str) -> bool:
        from importlib.util import source_hash  # noqa: PLC0415 - most tasks do not need it

        try:
            for relative, expected in self._hashes[name].items():
                with io.FileIO(f"{directory}/{relative}") as file:
                    if source_hash(file.read()) != expected:
                        return False
        except OSError:
            return False
        return True
