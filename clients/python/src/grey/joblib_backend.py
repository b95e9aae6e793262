"""The backend `grey` of joblib, and so of scikit-learn."""

from __future__ import annotations

import dataclasses
import operator
import threading
from typing import TYPE_CHECKING, Any

from .errors import ConfigurationError
from .executor import Executor
from .joblib_batches import Batch, BatchSize, take_files_with_items
from .options import Options
from .shipping.pickling import dump_value

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from concurrent import futures
    from types import ModuleType

# These have no effect on results: Grey needs no folder for arrays, and has its own rules for idle processes.
IGNORED = {"context", "idle_worker_timeout", "prefer", "temp_folder", "verbose"}
SUPPORTED = {"initargs", "initializer", "max_nbytes", "mmap_mode", "require"}

_lock = threading.Lock()
# The processes of an executor stay warm from one `Parallel` to the next. Initializers can have large arguments, so only
# the executor of the latest one stays, with its pickle.
_executors: dict[tuple[int, str, bool], tuple[object, Executor]] = {}


def shared_executor(
    n_jobs: int, options: Options | None, initializer: Callable[..., object] | None = None, initargs: Sequence[Any] = ()
) -> Executor:
    """The executor for so many calls at once."""
    packed = initializer and dump_value((initializer, tuple(initargs)), "the initializer")
    pickled = packed.sent(operator.attrgetter("number")) if packed else None
    with _lock:
        key = n_jobs, options.key if options else "", pickled is None
        known, executor = _executors.get(key, (None, None))
        if executor is None or known != pickled or executor._scheduler.state.broken:  # noqa: SLF001
            executor = Executor(
                max_workers=n_jobs or None, options=options, name="joblib", initializer=initializer, initargs=initargs
            )
            _executors[key] = pickled, executor
        return executor


def check_options(given: dict[str, Any], of_executor: dict[str, object]) -> None:
    """Refuse the options of a `Parallel` that would have no effect. Its own executor would override `of_executor`."""
    if unknown := ", ".join(f"`{name}`" for name in sorted(given.keys() - IGNORED - SUPPORTED)):
        raise ConfigurationError(f"the joblib backend `grey` does not support {unknown}", "leave that out")
    if given.get("require") == "sharedmem":
        raise ConfigurationError('`require` is "sharedmem", and calls on a cluster share no memory', "use threads")
    if names := ", ".join(f"`{name}`" for name, value in of_executor.items() if value is not None):
        advice = "leave it out, or give the executor its own `initializer` and `options`, with variables in `env`"
        raise ConfigurationError(f"{names} cannot change the given `executor`", advice)


def backend_for(joblib: ModuleType) -> type:
    """The class of the backend."""
    base: Any = joblib.parallel.ParallelBackendBase

    class GreyBackend(base):  # type: ignore[misc]
        """Submits each batch of joblib as a call."""

        supports_retrieve_callback = supports_inner_max_num_threads = True
        default_n_jobs = -1

        def __init__(
            self,
            nesting_level: int | None = None,
            inner_max_num_threads: int | None = None,
            *,
            executor: Executor | None = None,
            options: Options | None = None,
            **configured: Any,
        ) -> None:
            if not hasattr(base, "supports_retrieve_callback"):
                text = f"the backend `grey` needs joblib 1.3 or later, and this is {joblib.__version__}"
                raise ConfigurationError(text, "pip install --upgrade joblib")
            super().__init__(nesting_level=nesting_level, inner_max_num_threads=inner_max_num_threads)
            self._given, self._options, self._configured = executor, options, configured
            self._executor = executor or shared_executor(0, options)
            self._mapping: tuple[int | None, str | None] = None, None
            self._open: set[Any] = set()
            self._batch_size = BatchSize()

        def effective_n_jobs(self, n_jobs: int | None) -> int:
            if n_jobs == 0:
                raise ValueError("n_jobs == 0 in Parallel has no meaning")
            if n_jobs is not None and n_jobs > 0:
                return n_jobs
            # With 1, joblib would run the calls in the program.
            return max(2, (self._given or shared_executor(0, self._options))._max_workers + 1 + (n_jobs or -1))  # noqa: SLF001

        def configure(self, n_jobs: int | None = 1, parallel: object = None, **given: Any) -> int:
            given, options, threads = self._configured | given, self._options, self.inner_max_num_threads
            initializer, initargs = given.get("initializer"), given.get("initargs", ())
            of_executor = {"initializer": initializer, "inner_max_num_threads": threads, "options": options}
            check_options(given, of_executor if self._given else {})
            if threads is not None:
                options = options or Options()
                variables = dict.fromkeys(self.MAX_NUM_THREADS_VARS, str(threads))
                options = dataclasses.replace(options, env={**options.env, **variables})
            self.parallel, count = parallel, self.effective_n_jobs(n_jobs)
            most = 0 if n_jobs in (None, -1) else count
            self._executor = self._given or shared_executor(most, options, initializer, initargs)
            self._mapping = given.get("max_nbytes"), given.get("mmap_mode")
            take_files_with_items(parallel, self._executor)
            return count

        def start_call(self) -> None:
            self._batch_size = BatchSize()

        def compute_batch_size(self) -> int:
            return self._batch_size.items

        def submit(self, func: Callable[[], Any], callback: Callable[[Any], None]) -> futures.Future[Any]:
            future = Batch(self._executor, func, self._mapping, self._batch_size)
            future.start()
            self._open.add(future)
            future.add_done_callback(self._open.discard)
            future.add_done_callback(callback)
            return future

        # The name before joblib 1.5.
        apply_async = submit

        def retrieve_result_callback(self, future: futures.Future[Any]) -> Any:
            return future.result()

        def abort_everything(self, ensure_ready: bool = True) -> None:  # noqa: ARG002, FBT001, FBT002
            cancelled = [batch for batch in list(self._open) if batch.cancel()]
            self._executor.cancel([call for batch in cancelled for call in list(batch.calls)])

    return GreyBackend
