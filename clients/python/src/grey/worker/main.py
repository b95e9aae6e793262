"""Runs the calls of one task on a worker, and defines the formats that both sides read.

The launcher of a task contains this file. A process starts sooner with fewer imports, so this module imports only what
Python itself has loaded, or what is written in C.
"""

from __future__ import annotations

import _pickle
import _signal  # type: ignore[import-not-found]
import io
import os
import sys
import time
from binascii import a2b_base64
from errno import ENOSPC

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Container, Sequence
    from typing import IO, Any, NoReturn, TypeAlias

    Part: TypeAlias = tuple[int, int | None]
    # The parts of a task's stdout and stderr that a call wrote.
    Output: TypeAlias = tuple[Part, Part]

FUNCTION = "function.pickle"
CALLS = "calls.pickle"
RESULT = "calls.result"
# Results of calls that have ended, while others of the task have not.
PARTIAL = f"{RESULT}.part"
# The index of these results. It grows with each call.
INDEX = f"{RESULT}.index"
# The index begins with the time at which its latest call began, and with a mark that lets no further call start.
TIME_BYTES = 8
HEAD_BYTES = TIME_BYTES + 1
# Arguments of the launcher that return the results so far. The first one also keeps the task from starting further
# calls, if the present one is slow. The next argument is the time that the first call may take for its imports.
SPLIT = "--split"
PEEK = "--peek"
SLOW_SECONDS = 0.3
# The index has the time at which its latest call began, except for calls that began so soon after another one.
NOTE_SECONDS = 0.05
# Arguments of the launcher that hold a process ready: `HOLD` is the task, which ends when the program `SERVE` inside of
# it ends. This one runs the calls that it receives.
HOLD = "--hold"
SERVE = "--serve"
# `SERVE` locks this file, which has `IN_CALL` while a call runs.
LOCK = "calls.lock"
IN_CALL = b"1"
HOLD_SECONDS = 30.0
# The longest wait for a pool that calls have left. A busy one would hold back their results.
POOL_SECONDS = 0.3
# The exit status if the task will start further calls.
CONTINUES = 3
# The response to it has no more results than this, in bytes.
MAX_SPLIT_BYTES = 16 << 20
# Calls begin with it if small results of earlier calls come before their arguments. Pickles begin with another byte.
WITH_RESULTS = b"r"
# Values of these types need no `cloudpickle`.
PLAIN = frozenset((int, float, str, bytes, bool, type(None)))
# Variables with the content of small files.
INLINE = {FUNCTION: "CALLS_FUNCTION", CALLS: "CALLS_ARGUMENTS"}
JOURNAL_BYTES = 1 << 16
# The length of the index at the end of a result file, in bytes.
LENGTH_BYTES = 8
PROTOCOL = 5
# Tasks have neither the address nor a token of the cluster.
NO_NESTED_CALLS = "calls cannot submit calls"
# The exit status if the worker has another version of Python. All calls would fail.
CANNOT_START = 78
# The exit status if a call has ended the process. It is the first one without a result.
CRASHED = 70
# The variable with the timeout of each call of a shared task, in seconds, and the exit status if one has exceeded it.
TIMEOUT = "CALLS_TIMEOUT"
TIMED_OUT = 124
# The exit status after SIGTERM.
TERMINATED = 143


class Calls:
    """The head of a file with calls. The pickled arguments of each call follow it."""

    __slots__ = ("budget", "name", "places", "sizes")

    def __init__(
        self, name: str, sizes: list[int], budget: float | None, places: list[bytes | tuple[int, int]]
    ) -> None:
        """`budget`: no call starts later than this after the end of the first one, in seconds.

        `places` has each result of an earlier call: pickled, or as the number of its file and its position there. The
        files are the task's inputs `result-0` and so on.
        """
        self.name = name
        self.sizes = sizes
        self.budget = budget
        self.places = places

    def dump(self) -> bytes:
        """The pickled head."""
        return _pickle.dumps((self.name, self.sizes, self.budget, self.places), PROTOCOL)


class Outcome:
    """The result of one call in a result file."""

    __slots__ = ("begin", "is_value", "output", "seconds", "size", "traceback")

    def __init__(  # noqa: PLR0917 - an index has their values in this order
        self,
        is_value: bool,  # noqa: FBT001
        begin: int,
        size: int,
        seconds: float,
        traceback: str,
        output: Output,
    ) -> None:
        """`size` is the length of the pickled value or exception; 0 when an exception cannot be pickled."""
        self.is_value = is_value
        self.begin = begin
        self.size = size
        self.seconds = seconds
        self.traceback = traceback
        self.output = output


def index_of(outcomes: Sequence[tuple[Any, ...]]) -> bytes:
    """The end of a result file."""
    content = _pickle.dumps(outcomes, PROTOCOL)
    return content + len(content).to_bytes(LENGTH_BYTES, "little")


# `cloudpickle` needs much longer to import than Python to start. Most functions need only these parts of it.


def make_function(code: Any, variables: dict[str, Any], name: str, defaults: Any, closure: Any) -> Any:
    """Create a function, as `cloudpickle` does."""
    variables["__builtins__"] = __builtins__
    kind: Any = type(make_function)
    return kind(code, variables, name, defaults, closure)


def set_state(function: Any, state: tuple[dict[str, Any], dict[str, Any]]) -> None:
    """Set the attributes and the variables of a function, as `cloudpickle` does."""
    attributes, slots = state
    function.__dict__.update(attributes)
    slots.pop("_cloudpickle_submodules", None)
    function.__globals__.update(slots.pop("__globals__"))
    function.__globals__["__builtins__"] = __builtins__
    for number, cell in enumerate(slots.pop("__closure__") or ()):
        try:
            function.__closure__[number].cell_contents = cell.cell_contents
        except ValueError:  # The variable has no value yet.
            continue
    for name, value in slots.items():
        setattr(function, name, value)


def builtin_type(name: str) -> Any:
    """A type of the module `types`."""
    import types  # noqa: PLC0415

    return getattr(types, name)


def module_of(name: str) -> Any:
    """Import a module."""
    __import__(name)
    return sys.modules[name]


def make_cell(*value: object) -> Any:
    """A variable of an enclosing function."""
    import types  # noqa: PLC0415

    return types.CellType(*value)


LIGHT = {
    "_make_cell": make_cell,
    "_make_empty_cell": make_cell,
    "_make_function": make_function,
    "_function_setstate": set_state,
    "_builtin_type": builtin_type,
    "subimport": module_of,
}


# `cloudpickle` calls this function to write the methods and attributes of a pickle into a class, also into one that the
# process has already.
SET_CLASS = "_class_setstate"
# The classes that the present function has defined.
function_classes: list[type] = []


def without_members(kind: type, attributes: dict[str, Any], rest: object) -> tuple[dict[str, Any], object]:
    """The state of a class without the members that it has as an enum."""
    members = getattr(kind, "__members__", ())
    return {name: value for name, value in attributes.items() if name not in members}, rest


class ResultLoader(_pickle.Unpickler):
    """Loads a result. Its copy of a class must not replace the methods and attributes of the newer ones in `kept`."""

    def __init__(self, file: IO[bytes], kept: Container[type]) -> None:
        super().__init__(file)
        self.kept = kept

    def find_class(self, module: str, name: str) -> Any:
        """The object of this name."""
        found, kept = super().find_class(module, name), self.kept
        if name != SET_CLASS:
            return found
        # An enum refuses to set its aliases again.
        return lambda kind, state: kind if kind in kept else found(kind, without_members(kind, *state))


class Loader(_pickle.Unpickler):
    """Loads functions and arguments. Futures among the arguments become the results of earlier calls."""

    def __init__(self, file: IO[bytes], places: Sequence[bytes | tuple[int, int]] = ()) -> None:
        super().__init__(file)
        self.places = places
        self.indexes: dict[int, Any] = {}
        self.classes: list[type] = []

    def find_class(self, module: str, name: str) -> Any:
        """The object of this name, without an import of `cloudpickle` if possible."""
        if module == "cloudpickle.cloudpickle" and name in LIGHT:
            return LIGHT[name]
        found, classes = super().find_class(module, name), self.classes
        if name != SET_CLASS:
            return found
        return lambda kind, state: classes.append(found(kind, state))

    def persistent_load(self, number: int) -> object:
        """The result of an earlier call."""
        place = self.places[number]
        kept = function_classes + self.classes
        if isinstance(place, bytes):
            return ResultLoader(io.BytesIO(place), kept).load()
        name, position = place
        with open(f"result-{name}", "rb") as file:  # noqa: PTH123 - the import of `pathlib` takes longer
            if name not in self.indexes:
                file.seek(-LENGTH_BYTES, os.SEEK_END)
                size = int.from_bytes(file.read(), "little")
                file.seek(-LENGTH_BYTES - size, os.SEEK_END)
                self.indexes[name] = _pickle.load(file)
            outcome = Outcome(*self.indexes[name][position])
            file.seek(outcome.begin)
            return ResultLoader(file, kept).load()


def opened(name: str) -> IO[bytes]:
    """A part of the task: an input file, or a variable."""
    inline = os.environ.pop(INLINE[name], None)
    return open(name, "rb") if inline is None else io.BytesIO(a2b_base64(inline))  # noqa: PTH123


class Streams:
    """Separates what the calls of one task write. A single call writes to the task's streams directly."""

    def __init__(self, count: int) -> None:
        self.files: list[tuple[int, int, int]] = []
        self.written = (0, 0)
        self.forwarded = {1: 0, 2: 0}
        self.flush_c: Callable[[], object] | None = None
        self.standard = {"stdout": sys.stdout, "stderr": sys.stderr}
        # A line in the buffer would be missing in the logs of a running call, and lost when the call is killed.
        if isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(line_buffering=True)
        for descriptor in (1, 2) if count > 1 else ():
            file = os.open(output_file(descriptor), os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
            self.files.append((descriptor, os.dup(descriptor), file))
            os.dup2(file, descriptor)

    def parts(self) -> Output:
        """Return the part of each stream that the latest call wrote."""
        if not self.files:
            return (0, None), (0, None)
        flush()
        self.flush_c = self.flush_c or c_flusher()
        self.flush_c()
        self.restore()
        (_, _, out), (_, _, err) = self.files
        # Programs append to these files, so that their positions do not matter. This is faster than `fstat`.
        sizes = os.lseek(out, 0, os.SEEK_END), os.lseek(err, 0, os.SEEK_END)
        before, self.written = self.written, sizes
        return (before[0], sizes[0]), (before[1], sizes[1])

    def restore(self) -> None:
        """Open the streams again if a call has closed or replaced them. The end of a replacement can close them."""
        for descriptor, (name, stream) in enumerate(self.standard.items(), 1):
            if getattr(sys, name) is not stream or stream.closed:
                raw = io.FileIO(descriptor, "w", closefd=False)
                errors = "backslashreplace"
                self.standard[name] = io.TextIOWrapper(io.BufferedWriter(raw), "utf-8", errors, line_buffering=True)
                setattr(sys, name, self.standard[name])

    def forward(self) -> None:
        """Write the further output of the calls to the task's streams."""
        for descriptor, original, file in self.files:
            self.forwarded[descriptor] = copy(file, original, self.forwarded[descriptor])

    def close(self) -> None:
        """Write everything to the task's streams, and use these from now on."""
        self.forward()
        for descriptor, original, _ in self.files:
            os.dup2(original, descriptor)


def output_file(descriptor: int) -> str:
    """The file with what the calls of a shared task write to a stream."""
    return os.path.join(os.environ.get("TMPDIR", "."), f"calls.{descriptor}")  # noqa: PTH118


def copy(file: int, target: int, place: int = 0) -> int:
    """Copy a file from a place up to its present size. Returns the place of the rest."""
    size = os.fstat(file).st_size
    while place < size and (piece := os.pread(file, 1 << 20, place)):
        place += os.write(target, piece)
    return place


def flush() -> None:
    """Flush the streams, if the calls have left them open."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except (AttributeError, OSError, ValueError):
            continue


def c_flusher() -> Callable[[], object]:
    """A function that flushes what extensions have written by `printf`. The import of `ctypes` takes longer."""
    try:
        native: Any = __import__("_ctypes")
        library, call = native.dlopen(None), native.call_function
        address = native.dlsym(library, "fflush")
        # A flush of all streams would wait for threads that read one.
        pointer: Any = type(native._SimpleCData)("Pointer", (native._SimpleCData,), {"_type_": "P"})  # noqa: SLF001
        stdout = pointer.from_address(native.dlsym(library, "stdout"))
    except (AttributeError, ImportError, OSError):
        return lambda: None
    return lambda: call(address, (stdout,))


def explained(error: BaseException) -> BaseException:
    """Explain errors that only calls have, such as a module or a file that the worker lacks."""
    if isinstance(error, AttributeError) and error.name in ("submit", "map") and type(error.obj) is type(explained):
        message = f"{error}: {NO_NESTED_CALLS}; a plain call runs the function within this one"
        return AttributeError(message).with_traceback(error.__traceback__)
    if isinstance(error, (FileNotFoundError, NotADirectoryError)) and "calls.zip/" in str(error):
        name = str(error).partition("calls.zip/")[2].strip("'\")")
        message = (
            f"the worker has only the Python files of your project, and not `{name}`. Install the project, and use "
            'grey.Options(environment="local"); or pass the data as an argument'
        )
        return FileNotFoundError(message).with_traceback(error.__traceback__)
    if isinstance(error, _pickle.PicklingError) and "__main__" in str(error):
        message = f"{error}: other processes cannot import a definition of your script; move it into a module"
        return _pickle.PicklingError(message).with_traceback(error.__traceback__)
    # Libraries raise this type, too, with advice of their own.
    if type(error) is not ModuleNotFoundError or not error.name or not str(error).startswith("No module named"):
        return error
    name = error.name.partition(".")[0]
    message = (
        f"the worker has no module `{error.name}`. Install it on the worker or in your image, "
        'or send your packages: grey.Options(environment="local"); '
        f'or, if it is a module of your project, send that: grey.Executor(modules=["{name}"]); '
        f"or name another Python than {sys.executable}: grey.Executor(python=PATH)"
    )
    return ModuleNotFoundError(message, name=error.name).with_traceback(error.__traceback__)


def shown(error: BaseException) -> str:
    """The traceback of an exception, without the frames of this module."""
    import traceback  # noqa: PLC0415

    trace = error.__traceback__
    while trace and trace.tb_frame.f_globals is globals():
        trace = trace.tb_next
    return "".join(traceback.format_exception(type(error), error, trace))


class Failing:
    """Stands for a function that cannot be loaded."""

    def __init__(self, error: BaseException) -> None:
        self.error = error

    def __call__(self, *_: object, **__: object) -> None:
        """Raise the reason."""
        raise self.error


def dump(value: object, file: IO[bytes], place: int) -> int:
    """Write a pickled value at the end of a file, which is `place`, and return its length."""
    try:
        if type(value) in PLAIN:
            return file.write(_pickle.dumps(value, PROTOCOL))
        _pickle.dump(value, file, PROTOCOL)
    except Exception:  # noqa: BLE001 - objects raise anything when they are pickled
        file.seek(place)
        file.truncate()
        # It takes longer to import, and can also pickle what the calls have defined.
        import cloudpickle  # noqa: PLC0415

        cloudpickle.dump(value, file, PROTOCOL)
    return file.tell() - place


def load_function(file: IO[bytes]) -> Callable[..., Any]:
    """Load the function of calls. If that fails, each of them raises the reason."""
    loader = Loader(file)
    try:
        function: Callable[..., Any] = loader.load()
    except BaseException as error:  # noqa: BLE001 - the caller gets all of them
        return Failing(error)
    function_classes[:] = loader.classes
    return function


def is_constant(value: Any, depth: int = 8) -> bool:
    """Whether a call cannot change a value. Variables of modules do not count: the calls of a process share them."""
    kind = type(value)
    if kind in PLAIN or isinstance(value, (type, type(sys), Failing)):
        return True
    if kind is type(is_constant):
        try:
            parts = [cell.cell_contents for cell in value.__closure__ or ()]
        except ValueError:  # A variable has no value yet.
            return False
    elif kind is type(len):
        parts = [value.__self__]
    elif kind in (tuple, frozenset):
        parts = value
    elif (kind.__module__, kind.__name__) == ("functools", "partial"):
        parts = [value.func, value.args, *value.keywords.values()]
    else:
        # The cache of a function is meant to be shared.
        return kind.__name__ == "_lru_cache_wrapper"
    return depth > 0 and all(part is value or is_constant(part, depth - 1) for part in parts)


class SentFunction:
    """Gives each call its own copy of a function with state, such as a method or a `partial` with a list."""

    def __init__(self, content: bytes) -> None:
        self.content = content
        self.shared: Callable[..., Any] | None = None

    def __call__(self) -> Callable[..., Any]:
        """The function for the next call."""
        if self.shared is not None:
            return self.shared
        function = load_function(io.BytesIO(self.content))
        if is_constant(function):
            self.shared, self.content = function, self.content if function_classes else b""
        return function

    def resume(self) -> None:
        """Prepare for a call after that of another function, which may have redefined the classes of this one."""
        function_classes.clear()
        if self.content:
            self.shared = None


def load_arguments(call: bytes, head: Calls) -> Any:
    """Load the arguments of a call."""
    if call.startswith(WITH_RESULTS):
        file = io.BytesIO(call)
        file.seek(len(WITH_RESULTS))
        results = _pickle.load(file)
        return Loader(file, results).load()
    if head.places or b"cloudpickle" in call:
        return Loader(io.BytesIO(call), head.places).load()
    return _pickle.loads(call)


class Reduced:
    """Is pickled as something else."""

    def __init__(self, reduced: tuple[Any, ...]) -> None:
        self.reduced = reduced

    def __reduce__(self) -> tuple[Any, ...]:
        return self.reduced


def state_of(error: BaseException) -> dict[str, Any]:
    """The attributes that make the message of an exception."""
    names = ("errno", "strerror", "filename", "filename2") if isinstance(error, OSError) else ()
    return {name: value for name in ("args", *names) if (value := getattr(error, name, None)) is not None}


def identities(error: BaseException) -> list[int]:
    """Stands for the message of an exception. `==` cannot compare arguments such as arrays."""
    state = state_of(error)
    return [*map(id, state.pop("args")), *map(id, state.values())]


def loadable(error: BaseException) -> object:
    """An exception in a form that is loaded as it is. `pickle` calls its constructor with the message alone."""
    kind, state = type(error), state_of(error)
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821 - 3.11 introduced it
        members = [loadable(member) for member in error.exceptions]
        if any(isinstance(member, Reduced) for member in members):
            return Reduced((BaseExceptionGroup.__new__, (kind, error.message, members), vars(error)))  # noqa: F821
    try:
        reduced: Any = error.__reduce__()
        rebuilt = reduced[0](*reduced[1])
    except Exception:  # noqa: BLE001 - constructors raise anything
        from operator import methodcaller  # noqa: PLC0415

        return Reduced((methodcaller("__new__", kind, *error.args), (kind,), vars(error) | state))
    has_own_way = any(type(method) is type(loadable) for method in (kind.__reduce__, kind.__reduce_ex__))
    if has_own_way or type(rebuilt) is not kind or identities(rebuilt) == identities(error):
        return error
    # The constructor has made another message of the message.
    return Reduced((*reduced[:2], dict(*reduced[2:3]) | state))


def exit_of_child(value: object, text: str) -> NoReturn:
    """End a process that a call has forked. It must not write a result, or run further calls."""
    code = value.code if isinstance(value, SystemExit) else text or None
    if code is not None and not isinstance(code, int):
        print(code, file=sys.stderr)  # noqa: T201 - as Python does
        code = 1
    exit_now(code or 0, has_run_calls=False)


def run(function: Callable[..., Any], call: bytes, head: Calls, result: IO[bytes], place: int) -> tuple[int, str]:
    """Run a call, and write its value or exception at `place`. Returns its length, and the traceback if it failed."""
    value: object
    process = os.getpid()
    try:
        arguments, keywords = load_arguments(call, head)
        value, text = function(*arguments, **keywords), ""
    except BaseException as error:  # noqa: BLE001 - the caller gets all of them
        value = explained(error)
        text = shown(value)
    if os.getpid() != process:
        exit_of_child(value, text)
    try:
        return dump(loadable(value) if isinstance(value, BaseException) else value, result, place), text
    except Exception as error:  # noqa: BLE001 - objects raise anything when they are pickled
        result.seek(place)
        result.truncate()
        if not text:
            kind = type(value).__qualname__
            refused = TypeError(f"the result of `{head.name}`, a `{kind}`, cannot be pickled: {error}")
            return dump(refused, result, place), f"TypeError: {refused}\n"
    return 0, text


def run_all(head: Calls, calls: IO[bytes], out: str, streams: Streams) -> int:
    """Run the calls, and write their results. Returns the exit status: 1 if one of them raised an exception."""
    is_shared = len(head.sizes) > 1
    with opened(FUNCTION) as file:
        # The calls of a chunk share their function, as with `ProcessPoolExecutor`.
        has_one = not is_shared or head.budget is None
        function = SentFunction(b"" if has_one else file.read())
        function.shared = load_function(file) if has_one else None
    outcomes: list[tuple[Any, ...]] = []
    place, deadline = 0, None
    with open(out + PARTIAL, "wb") as result:  # noqa: PTH123
        journals = (Journal(out + PARTIAL), Journal(out + INDEX, HEAD_BYTES)) if is_shared else None
        noted = 0.0
        for size in head.sizes:
            started = time.monotonic()
            if deadline and started > deadline:
                break
            if journals and started - noted > NOTE_SECONDS:
                journals[1].note_time()
                noted = started
            value = io.BytesIO()
            length, text = run(function(), calls.read(size), head, value if journals else result, 0)
            parts = streams.parts()
            ended = time.monotonic()
            outcomes.append((not text, place, length, ended - started, text, parts))
            place += length
            if journals:
                values, index = journals
                values.add(value.getvalue())
                index.add(_pickle.dumps(outcomes[-1], PROTOCOL))
                # In this order: after a request to stop, the caller knows which call can be running.
                if index.memory[TIME_BYTES]:
                    break
            if deadline is None and head.budget is not None:
                deadline = ended + head.budget
        flush()
        result.truncate(place)
        result.seek(place)
        result.write(index_of(outcomes))
    # A process that ends early leaves no result.
    os.replace(out + PARTIAL, out + RESULT)  # noqa: PTH105
    return 0 if all(outcome[0] for outcome in outcomes) else 1


class Unmapped:
    """Stands for the mapping of a file where Python lacks the module `mmap`, as Debian's `python3-minimal` does."""

    def __init__(self, file: int) -> None:
        self.file = file

    def __getitem__(self, place: int) -> int:
        return os.pread(self.file, 1, place)[0]

    def __setitem__(self, places: slice, content: bytes) -> None:
        place, rest = places.start or 0, memoryview(content)
        while rest:
            written = os.pwrite(self.file, rest, place)
            place, rest = place + written, rest[written:]

    def resize(self, _: int) -> None:
        """The file has its size already."""


class Journal:
    """A file that other processes can read while it grows. A change costs no system call."""

    def __init__(self, path: str, size: int = 0) -> None:
        self.size = size
        self.capacity = JOURNAL_BYTES
        self.file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        self.reserve()
        try:
            import mmap  # noqa: PLC0415
        except ImportError:
            self.memory: mmap.mmap | Unmapped = Unmapped(self.file)
        else:
            self.memory = mmap.mmap(self.file, self.capacity)

    def reserve(self) -> None:
        """Take room on the disk. Without it, a change would end the process."""
        try:
            os.posix_fallocate(self.file, 0, self.capacity)
        except OSError as error:
            if error.errno == ENOSPC:
                raise
            os.ftruncate(self.file, self.capacity)

    def note_time(self) -> None:
        """Write the time into the head."""
        self.memory[:TIME_BYTES] = int(1000 * time.monotonic()).to_bytes(TIME_BYTES, "little")

    def add(self, content: bytes) -> None:
        """Append to the file."""
        end = self.size + len(content)
        if end > self.capacity:
            self.capacity = 2 * end
            self.reserve()
            self.memory.resize(self.capacity)
        self.memory[self.size : end] = content
        self.size = end


def wait_for(process: int, out: str, streams: Streams) -> int:
    """Wait for the process with the calls. If one of them ends it or exceeds its timeout, save the earlier results."""
    failure, timeout = CRASHED, float(os.environ.get(TIMEOUT, "0"))

    def enforce_timeout(*_: object) -> None:
        nonlocal failure
        with open(out + INDEX, "rb") as index:  # noqa: PTH123
            begun = int.from_bytes(index.read(TIME_BYTES), "little") / 1000
        if (left := begun + NOTE_SECONDS + timeout - time.monotonic() if begun else timeout) > 0:
            _signal.setitimer(_signal.ITIMER_REAL, left)
        elif failure != TERMINATED:
            failure = TIMED_OUT
            os.kill(process, _signal.SIGKILL)

    def stop(*_: object) -> None:
        nonlocal failure
        failure = TERMINATED
        _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
        # A call that ignores the signal outlasts the stop grace, and SIGKILL ends this process, too.
        streams.forward()

    _signal.signal(_signal.SIGTERM, stop)
    # The timer is in this process, because calls can use that of their own.
    os.close(os.open(out + INDEX, os.O_CREAT, 0o600))
    _signal.signal(_signal.SIGALRM, enforce_timeout)
    _signal.setitimer(_signal.ITIMER_REAL, timeout)
    _, status = os.waitpid(process, 0)
    _signal.signal(_signal.SIGALRM, _signal.SIG_IGN)
    _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
    streams.close()
    if os.access(out + RESULT, os.F_OK):
        return min(status, 1)
    # A result would blame the running call for the stop.
    if failure != TERMINATED:
        finish_partial(out)
    return failure


def finish_partial(out: str) -> bool:
    """Make a result file of the results so far. Returns whether no call has raised an exception."""
    outcomes, size = read_so_far(out)
    with open(out + PARTIAL, "ab") as result:  # noqa: PTH123
        result.truncate(size)
        result.write(index_of(outcomes))
    os.replace(out + PARTIAL, out + RESULT)  # noqa: PTH105
    return all(outcome[0] for outcome in outcomes)


def main() -> int:
    """Run the calls of the task. Returns the exit status."""
    out = os.environ["GREY_OUT"] + "/"
    if sys.argv[1] in (SPLIT, PEEK):
        return results_so_far(out, float(sys.argv[2]), may_stop=sys.argv[1] == SPLIT)
    if sys.argv[1] == HOLD:
        return hold(out)
    if sys.argv[1] == SERVE:
        serve(out)
        return without_threads(0)
    with opened(CALLS) as calls:
        head = Calls(*_pickle.load(calls))
        streams = Streams(len(head.sizes))
        # Calls that share a task have a process of their own, so that its end loses no results.
        if len(head.sizes) == 1:
            return without_threads(run_all(head, calls, out, streams))
        process = os.fork()
        status = wait_for(process, out, streams) if process else run_all(head, calls, out, streams)
    # Python's own end takes longer than many calls. `multiprocessing` ends its processes in the same way.
    return exit_now(status, has_run_calls=not process)


def exit_now(status: int, *, has_run_calls: bool) -> NoReturn:
    """End the process without Python's own cleanup."""
    if has_run_calls:
        import atexit  # noqa: PLC0415

        # Pools of `concurrent.futures` end their processes there, and the handler of `multiprocessing` waits for these.
        threading: Any = sys.modules.get("threading")
        for handler in reversed(getattr(threading, "_threading_atexits", [])):
            (ending := threading.Thread(target=handler, daemon=True)).start()
            ending.join(POOL_SECONDS)
        for child in children():
            child.kill()
        atexit._run_exitfuncs()  # noqa: SLF001
        c_flusher()()
    flush()
    os._exit(status)


def children() -> list[Any]:
    """The processes of `multiprocessing` that calls have left."""
    module = sys.modules.get("multiprocessing")
    return [child for child in module.active_children() if not child.daemon] if module else []


def without_threads(status: int) -> int:
    """End the process if calls have left threads or processes. Python would wait for them, and the results with it."""
    threading = sys.modules.get("threading")
    if children() or (threading and sum(not thread.daemon for thread in threading.enumerate()) > 1):
        exit_now(status, has_run_calls=True)
    return status


def read_so_far(out: str) -> tuple[list[tuple[Any, ...]], int]:
    """The outcomes of calls that have ended, and the length of their results."""
    outcomes: list[tuple[Any, ...]] = []
    try:
        with open(out + INDEX, "rb") as index:  # noqa: PTH123
            index.seek(HEAD_BYTES)
            while True:
                outcomes.append(_pickle.load(index))
    except (EOFError, FileNotFoundError, _pickle.UnpicklingError):
        return outcomes, sum(outcome[2] for outcome in outcomes)


def hold(out: str) -> int:
    """Wait for the end of the program that runs the calls, and save their results. Returns the exit status."""
    import fcntl  # noqa: PLC0415

    deadline = time.monotonic() + HOLD_SECONDS
    while not os.access(LOCK, os.F_OK):
        if time.monotonic() > deadline:
            return 1
        time.sleep(0.01)
    _signal.signal(_signal.SIGTERM, lambda *_: sys.exit(TERMINATED))
    try:
        with open(LOCK, "rb") as lock:  # noqa: PTH123
            fcntl.flock(lock, fcntl.LOCK_SH)
            has_crashed = lock.read() == IN_CALL
        # The handler must not interrupt the block below.
        _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
    finally:
        _signal.signal(_signal.SIGTERM, _signal.SIG_IGN)
        for descriptor in (1, 2):
            copy(os.open(output_file(descriptor), os.O_RDONLY), descriptor)
    has_only_values = finish_partial(out)
    return CRASHED if has_crashed else int(not has_only_values)


def serve(out: str) -> None:
    """Run the calls that standard input has, until its end."""
    import fcntl  # noqa: PLC0415

    # It has its name when it is locked.
    lock = os.open(f"{LOCK}.new", os.O_RDWR | os.O_CREAT, 0o600)
    fcntl.flock(lock, fcntl.LOCK_EX)
    # A child that outlasts a crash would keep the lock, and the task with it. Its own children must close nothing.
    inherited = [lock]
    os.register_at_fork(after_in_child=lambda: os.close(inherited.pop()) if inherited else None)
    source, sink = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    streams = Streams(2)
    os.rename(f"{LOCK}.new", LOCK)  # noqa: PTH104
    functions: dict[str, SentFunction] = {}
    place, latest = 0, ""
    with open(out + PARTIAL, "wb") as partial, open(out + INDEX, "wb") as index:  # noqa: PTH123
        index.write(bytes(HEAD_BYTES))
        sink.write(bytes(LENGTH_BYTES))
        sink.flush()
        while head := source.read(LENGTH_BYTES):
            request = _pickle.loads(source.read(int.from_bytes(head, "little")))
            name, digest, content, arguments, limit_bytes = request
            started = time.monotonic()
            os.pwrite(lock, IN_CALL, 0)
            if digest not in functions:
                functions[digest] = SentFunction(content)
            if digest != latest:
                functions[digest].resume()
                latest = digest
            result = io.BytesIO()
            length, text = run(functions[digest](), arguments, Calls(name, [], None, []), result, 0)
            value = result.getvalue()
            seconds = time.monotonic() - started
            parts = streams.parts()
            outcome = _pickle.dumps((not text, place, length, seconds, text, parts), PROTOCOL)
            place += length
            # The index is part of the result at the end. Above the limit, the earlier calls would lose their proof.
            if place + sum(streams.written) + 2 * (index.tell() + len(outcome)) > limit_bytes:
                for (_, _, stream), (begin, _) in zip(streams.files, parts, strict=True):
                    os.ftruncate(stream, begin)
                os._exit(CRASHED)
            # The task's result has them, too.
            for file, written in ((partial, value), (index, outcome)):
                file.write(written)
                file.flush()
            os.pwrite(lock, b"0", 0)
            sink.write(len(outcome).to_bytes(LENGTH_BYTES, "little") + outcome + value)
            sink.flush()
    flush()


def results_so_far(out: str, import_seconds: float, *, may_stop: bool) -> int:
    """Write the results so far. Returns the exit status."""
    is_importing = import_seconds > SLOW_SECONDS and not read_so_far(out)[0]
    with open(out + INDEX, "r+b", buffering=0) as index:  # noqa: PTH123
        latest = int.from_bytes(index.read(TIME_BYTES), "little") / 1000
        limit = import_seconds if is_importing else SLOW_SECONDS
        # Before the first call, the head has no time.
        is_stopped = may_stop and latest > 0 and time.monotonic() - latest > limit
        if is_stopped:
            index.write(b"\1")
    outcomes, size = read_so_far(out)
    content = b""
    # Larger results stay in the task until its end.
    if 0 < size <= MAX_SPLIT_BYTES:
        with open(out + PARTIAL, "rb") as partial:  # noqa: PTH123
            content = partial.read(size)
    sys.stdout.buffer.write(content + index_of(outcomes))
    return 0 if is_stopped else CONTINUES
