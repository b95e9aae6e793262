"""The backend `grey` of joblib, and so of scikit-learn. Importing joblib takes long, so this waits for the program."""

from __future__ import annotations

import operator
import sys
import threading
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from .executor import IS_IN_CALL, Executor

if TYPE_CHECKING:
    from collections.abc import Callable
    from importlib.machinery import ModuleSpec
    from types import ModuleType

    from .futures.future import Future
    from .options import Options

_lock = threading.Lock()
# The processes of an executor stay warm from one `Parallel` to the next.
_executors: dict[tuple[int, str], Executor] = {}


def shared_executor(n_jobs: int, options: Options | None) -> Executor:
    """The executor for so many calls at once."""
    with _lock:
        key = n_jobs, options.key if options else ""
        if key not in _executors:
            _executors[key] = Executor(max_workers=n_jobs or None, options=options, name="joblib")
        return _executors[key]


def register(joblib: ModuleType) -> None:
    """Define the backend, and let joblib know it."""
    base: Any = joblib.parallel.ParallelBackendBase

    class GreyBackend(base):  # type: ignore[misc]
        """Submits each of joblib's calls by itself. The executor makes the batches."""

        supports_retrieve_callback = True
        default_n_jobs = -1

        def __init__(self, *, executor: Executor | None = None, options: Options | None = None, **rest: Any) -> None:
            super().__init__(**rest)
            self._given, self._options = executor, options
            self._executor = executor or shared_executor(0, options)
            self._open: set[Future[Any]] = set()

        def effective_n_jobs(self, n_jobs: int | None) -> int:
            if n_jobs == 0:
                raise ValueError("n_jobs == 0 in Parallel has no meaning")
            if n_jobs is not None and n_jobs > 0:
                return n_jobs
            # With 1, joblib would run the calls in the program.
            return max(2, (self._given or shared_executor(0, self._options))._max_workers + 1 + (n_jobs or -1))  # noqa: SLF001

        def configure(self, n_jobs: int | None = 1, parallel: object = None, **_: object) -> int:
            self.parallel, count = parallel, self.effective_n_jobs(n_jobs)
            self._executor = self._given or shared_executor(0 if n_jobs in (None, -1) else count, self._options)
            return count

        def submit(self, func: Callable[[], Any], callback: Callable[[Future[Any]], None]) -> Future[Any]:
            future = self._executor.submit(operator.methodcaller("__call__"), func)
            self._open.add(future)
            future.add_done_callback(self._open.discard)
            future.add_done_callback(callback)
            return future

        # The name before joblib 1.5.
        apply_async = submit

        def retrieve_result_callback(self, future: Future[Any]) -> Any:
            return future.result()

        def abort_everything(self, ensure_ready: bool = True) -> None:  # noqa: ARG002, FBT001, FBT002
            self._executor.cancel(list(self._open))

    joblib.register_parallel_backend("grey", GreyBackend)


class JoblibFinder:
    """Registers the backend at the end of joblib's import."""

    is_finding = False

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        """The usual specification of joblib, with a loader that also registers the backend."""
        if name != "joblib" or self.is_finding:
            return None
        self.is_finding = True
        try:
            spec = find_spec(name)
        finally:
            self.is_finding = False
        loader: Any = spec and spec.loader
        if execute := getattr(loader, "exec_module", None):

            def execute_and_register(module: ModuleType) -> None:
                execute(module)
                if module.__name__ == name:
                    register(module)

            loader.exec_module = execute_and_register
        return spec


def register_when_imported() -> None:
    """Register the backend now if the program has imported joblib, and else once it does."""
    if hasattr(joblib := sys.modules.get("joblib"), "register_parallel_backend") and joblib:
        register(joblib)
    elif not IS_IN_CALL:
        sys.meta_path.insert(0, JoblibFinder())
