"""Functions as tasks of the tests' own cluster."""

from __future__ import annotations

import asyncio
import datetime as dt
import functools
import json
import logging
import os
import signal
import subprocess
import sys
import textwrap
import threading
import time
import traceback
from concurrent import futures

import helper_module
import pytest
from conftest import run
from helper_module import Point, double, fail, square

import grey


def test_future_has_the_value_logs_and_a_valid_proof(executor, tmp_path):
    def talk(name):
        print(f"hello {name}")
        print("careful", file=sys.stderr)
        return name.upper()

    future = executor.submit(talk, name="ada")
    assert future.result(60) == "ADA"
    assert (future.logs(), future.logs("stderr")) == ("hello ada\n", "careful\n")
    proof = tmp_path / "proof.json"
    proof.write_text(json.dumps(future.proof()))
    assert run("verify", str(proof)).returncode == 0


def test_reproducible_call_has_its_own_task_and_equal_files_although_it_logs(client, caplog):
    def work():
        logging.getLogger("work").warning("halfway")
        return 42

    caplog.set_level(logging.INFO)
    with grey.Executor(client, options=grey.Options(reproducible=True)) as executor:
        calls = [executor.submit(work) for _ in range(2)]
        assert [call.result(60) for call in calls] == [42, 42]
    first, second = (client.result(call.task) for call in calls)
    assert first["task"] != second["task"]
    assert first["files"] == second["files"] != []


def test_exception_keeps_its_type_and_the_remote_traceback(executor):
    future = executor.submit(fail, "no luck")
    with pytest.raises(ValueError, match="no luck") as raised:
        future.result(60)
    shown = "".join(traceback.format_exception(raised.value))
    assert f'File "{helper_module.__file__}"' in shown
    assert "raise ValueError(reason)" in shown
    assert future.logs() == "trying\n"
    assert future.logs("stderr").startswith("Traceback")


def test_killed_process_fails_with_the_end_of_stderr(executor):
    def die():
        print("farewell", file=sys.stderr, flush=True)
        os.kill(os.getpid(), signal.SIGKILL)

    with pytest.raises(grey.CallError, match=r"signal 9(.|\n)*farewell") as raised:
        executor.submit(die).result(60)
    assert raised.value.outcome == "signaled"


def test_future_as_argument_stands_for_its_result(executor):
    first = executor.submit(square, 3)
    second = executor.submit(square, 4)
    total = executor.submit(sum, [first, second])
    assert total.result(60) == 25
    failed = executor.submit(fail, "early")
    with pytest.raises(ValueError, match="early"):
        executor.submit(square, failed).result(60)


def test_project_modules_and_their_classes_travel(executor):
    point = executor.submit(lambda: Point(double(21))).result(60)
    assert isinstance(point, Point)
    assert point.x == 42


def test_closures_and_recursion_need_no_cloudpickle_on_the_worker(executor):
    factor = 3

    def power(number, times):
        return 1 if times == 0 else factor * number * power(number, times - 1)

    def imported():
        return power(2, 3), "cloudpickle" in sys.modules

    assert executor.submit(imported).result(60) == (216, False)


def test_map_returns_10000_results_in_order_from_few_tasks(executor):
    calls = executor.map_futures(square, range(10_000))
    assert [call.result(120) for call in calls] == [number * number for number in range(10_000)]
    assert len({call.task for call in calls}) < 200
    assert list(executor.map(pow, [2, 3], [5, 2])) == [32, 9]
    assert [list(executor.map(square, [3], chunksize=size)) for size in (0, -1)] == [[9], [9]]


def test_map_raises_the_exception_of_a_call_when_its_turn_comes(executor):
    results = executor.map(divmod, [7, 1, 1], [2, 0, 1])
    assert next(results) == (3, 1)
    with pytest.raises(ZeroDivisionError) as raised:
        next(results)
    assert isinstance(raised.value.__cause__, grey.RemoteTraceback)


def test_map_cancels_its_calls_at_its_timeout(client):
    with grey.Executor(client) as executor:
        results = executor.map(time.sleep, [0, 600, 600], timeout=5)
        assert next(results) is None
        with pytest.raises(futures.TimeoutError):
            next(results)


def test_map_cancels_its_calls_if_a_later_one_cannot_be_pickled(client):
    expected = pytest.raises(grey.PickleError, match="argument 1 of `sleep`, a `lock`")
    # The executor waits for calls that are not cancelled, which would take hours.
    with grey.Executor(client) as executor, expected:
        executor.map(time.sleep, [600] * 5_000 + [threading.Lock()])


def test_calls_that_share_a_task_have_their_own_logs_and_exceptions(executor):
    def talk(number):
        subprocess.run(["echo", f"call {number}"], check=True)
        return 1 // (number - 2)

    calls = executor.map_futures(talk, range(6), chunksize=3)
    assert futures.wait(calls, 60).not_done == set()
    assert [call.logs() for call in calls] == [f"call {number}\n" for number in range(6)]
    assert [type(call.exception()) for call in calls].count(ZeroDivisionError) == 1


def test_call_that_kills_its_process_fails_alone(executor):
    def die_at_two(number):
        if number == 2:
            os._exit(3)
        return number

    calls = executor.map_futures(die_at_two, range(5), chunksize=5)
    errors = [call.exception(60) for call in calls]
    assert [number for number, error in enumerate(errors) if error] == [2]
    assert errors[2].exit_code == 3


def test_call_that_exits_with_0_says_so(executor):
    assert "it exited during the call" in str(executor.submit(os._exit, 0).exception(60))


def test_large_results_and_closures_work_and_stay_in_the_cluster_until_they_are_read(executor):
    table = os.urandom(5_000_000)
    copied = executor.submit(lambda: table)
    assert executor.submit(len, copied).result(60) == len(table)
    assert copied.result() == table


@pytest.mark.parametrize("retries", [0, 1])
def test_cancel_ends_a_running_call(client, retries):
    future = grey.Executor(client, options=grey.Options(retries=retries)).submit(time.sleep, 600)
    while not future.running():
        time.sleep(0.01)
    assert future.cancel()
    assert future.cancelled()
    assert not future.cancel()
    # The end of its process can give the call back before or after this point.
    future.accepted(None)
    assert client.wait_task(future.task, 60)["state"] == "cancelled"
    with pytest.raises(futures.CancelledError):
        future.result()


def test_shutdown_cancels_waiting_calls_and_lets_the_running_one_end(client, tmp_path):
    def wait_for(path):
        while not path.exists():
            time.sleep(0.01)
        return "ended"

    executor = grey.Executor(client, max_workers=1)
    running = executor.submit(wait_for, tmp_path / "go")
    while not running.running():
        time.sleep(0.01)
    waiting = executor.submit(time.sleep, 600)
    executor.shutdown(wait=False, cancel_futures=True)
    (tmp_path / "go").touch()
    assert running.result(60) == "ended"
    assert waiting.cancelled()
    executor.shutdown()


def test_unpicklable_parts_are_named_before_anything_is_sent(executor):
    lock = threading.Lock()
    with pytest.raises(grey.PickleError, match=r"argument 2 of `pow`, a `lock`"):
        executor.submit(pow, 1, lock)
    with pytest.raises(grey.PickleError, match="uses the variable `lock`"):
        executor.submit(lambda: lock)
    with pytest.raises(TypeError, match=r"the result of `iter`, a `list_iterator`|cannot be pickled"):
        executor.submit(threading.Lock).result(60)


def test_worker_with_another_python_or_without_one_is_explained(client, tmp_path):
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nexec {sys.executable} -c "{OTHER_VERSION}" "$@"\n')
    python.chmod(0o755)
    with grey.Executor(client, python=str(python)) as executor:
        calls = executor.map_futures(square, range(3), chunksize=3)
        errors = [str(call.exception(60)) for call in calls]
    version = "{}.{}".format(*sys.version_info)
    assert all(f"the calls need Python {version}" in error and "Python 3.1." in error for error in errors)
    with (
        grey.Executor(client, python="python9.99") as executor,
        pytest.raises(grey.CallError, match=r"`python9\.99`"),
    ):
        executor.submit(square, 1).result(60)


def test_functions_and_properties_with_a_cache_travel(executor):
    @functools.lru_cache(maxsize=99)
    def fibonacci(n):
        return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

    class Shape:
        @functools.cached_property
        def area(self):
            return fibonacci(7)

    assert executor.submit(fibonacci, 20).result(60) == 6765
    assert executor.submit(lambda: (Shape().area, fibonacci.cache_info().maxsize)).result(60) == (13, 99)


def test_functions_with_an_implementation_for_each_type_travel(executor):
    @functools.singledispatch
    def size(_value):
        return 1

    @size.register
    def _(value: list):
        return sum(map(size, value))

    assert executor.submit(size, [1, [2, 3], "four"]).result(60) == 4


def test_executor_logs_why_its_calls_wait(client, caplog, monkeypatch):
    monkeypatch.setattr("grey.scheduling.waits.LOG_WAIT_SECONDS", 0.1)
    with grey.Executor(client, options=grey.Options(devices={"gpu": 9})) as executor:
        call = executor.submit(square, 1)
        deadline = time.monotonic() + 60
        while " of `square` waits: " not in caplog.text and time.monotonic() < deadline:
            time.sleep(0.05)
        assert call.cancel()
    assert caplog.text.count("waits: ") == 1
    assert "gpu" in caplog.text


OTHER_VERSION = "import runpy, sys; sys.version_info = (3, 1, 0); sys.argv.pop(0); runpy.run_path(sys.argv[0])"


def test_decorated_function_runs_here_and_on_the_cluster_with_its_options(client):
    @grey.function(cpu="500m", memory="100MiB", timeout="1m", env={"COLOUR": "red"})
    def colour(suffix):
        return os.environ.get("COLOUR", "none") + suffix

    assert colour("!") == "none!"
    with grey.Executor(client) as executor:
        future = executor.submit(colour, "!")
        assert future.result(60) == "red!"
        assert list(executor.map(colour, "ab")) == ["reda", "redb"]
    with pytest.raises(grey.ConfigurationError, match="needs a number and a unit"):
        grey.function(memory="2 gigs")
    for seconds in (0, float("inf")):
        with pytest.raises(grey.ConfigurationError, match="`timeout`"):
            grey.function(timeout=seconds)


def test_arguments_of_the_wrong_type_are_refused_where_they_are_written(client):
    for wrong in ({"retries": "two"}, {"priority": "high"}, {"devices": {"gpu": "one"}}):
        with pytest.raises(grey.ConfigurationError, match="whole number"):
            grey.Options(**wrong)
    for name, number in {"timeout": -1, "retries": -1, "memory": -1, "priority": 300}.items():
        with pytest.raises(grey.ConfigurationError, match=f"`{name}"):
            grey.Options(**{name: number})
    for wrong, advice in (
        ({"modules": "helpers"}, r"modules=\['helpers'\]"),
        ({"options": {"timeout": "5s"}}, "grey.Options"),
        ({"max_workers": "4"}, "a whole number"),
    ):
        with pytest.raises(TypeError, match=advice):
            grey.Executor(client, **wrong)
    with grey.Executor(client, options=grey.Options(env={"LEVEL": 9}, timeout=dt.timedelta(minutes=1))) as executor:
        assert executor.submit(os.getenv, "LEVEL").result(60) == "9"
    with pytest.raises(TypeError, match="write a number of seconds"):
        client.wait_job("j1", timeout="10s")
    with pytest.raises(TypeError, match=r"`chunksize` is 25\.0; write a whole number"):
        grey.Executor(client).map(abs, range(100), chunksize=25.0)


def test_error_while_tasks_are_made_ends_the_calls(client, monkeypatch):
    monkeypatch.setattr("grey.scheduling.pool.Pool._grow", lambda *_: 1 / 0)
    with grey.Executor(client) as executor:
        assert isinstance(executor.submit(abs, 1).exception(60), ZeroDivisionError)


def test_failed_calls_are_retried_as_often_as_asked(client, tmp_path):
    @grey.function(retries=2)
    def third_time(path):
        with open(path, "a+") as file:
            file.write("x")
            file.seek(0)
            if len(file.read()) < 3:
                raise RuntimeError

    with grey.Executor(client) as executor:
        executor.submit(third_time, str(tmp_path / "tries")).result(60)


def test_refused_options_fail_only_their_own_calls(client):
    @grey.function(cpu=100_000)
    def huge():
        pass

    with grey.Executor(client) as executor:
        refused, accepted = executor.submit(huge), executor.submit(square, 2)
        assert accepted.result(60) == 4
        assert refused.exception(60).code == "out_of_bounds"


def test_futures_work_with_asyncio(executor):
    async def main():
        return await asyncio.gather(*(asyncio.wrap_future(executor.submit(square, number)) for number in range(3)))

    assert asyncio.run(main()) == [0, 1, 4]


def program(tmp_path, body):
    """Start a program of a user."""
    path = tmp_path / "program.py"
    # A shell starts programs in the background with this signal ignored, and they pass that on.
    interruptible = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n"
    path.write_text("import grey, time\n" + interruptible + textwrap.dedent(body))
    return subprocess.Popen([sys.executable, path], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def test_ctrl_c_cancels_the_calls_of_a_program(client, tmp_path):
    process = program(
        tmp_path,
        """
        with grey.Executor(name="interrupted") as executor:
            calls = [executor.submit(time.sleep, 600) for _ in range(3)]
            while not calls[0].running():
                time.sleep(0.01)
            print("sent", flush=True)
            calls[0].result()
        """,
    )
    assert process.stdout.readline() == "sent\n", process.stderr.read()
    process.send_signal(signal.SIGINT)
    assert "KeyboardInterrupt" in process.communicate(timeout=60)[1]
    assert {client.wait_job(job["id"], 60)["state"] for job in client.jobs(name="interrupted")} == {"cancelled"}


def test_ctrl_c_at_the_end_of_with_cancels_the_calls_of_a_program_that_goes_on(tmp_path):
    process = program(
        tmp_path,
        """
        import os, signal, threading
        def interrupt():
            while not executor._scheduler.state.is_shut:
                time.sleep(0.01)
            os.kill(os.getpid(), signal.SIGINT)

        try:
            with grey.Executor() as executor:
                call = executor.submit(time.sleep, 600)
                threading.Thread(target=interrupt).start()
        except KeyboardInterrupt:
            print(call.cancelled())
        """,
    )
    assert process.communicate(timeout=60)[0] == "True\n"


def test_map_takes_each_item_as_its_generator_yields_it(executor):
    def refilled():
        buffer = [0]
        for buffer[0] in range(4):
            yield buffer

    assert list(executor.map(sum, refilled())) == [0, 1, 2, 3]


@pytest.mark.parametrize(
    ("method", "owner", "step"),
    [
        ("map", "executor", "forget"),
        ("map", "executor.client", "cancel"),
        ("map_futures", "futures.Future", "cancel"),
        ("map_futures", "executor.client", "cancel"),
    ],
)
@pytest.mark.parametrize("is_alone", [False, True])
def test_second_ctrl_c_at_any_step_of_a_cancel_leaves_no_task(client, tmp_path, method, owner, step, *, is_alone):
    name = f"twice-{method}-{step}-{is_alone}"
    if owner == "executor.client":
        step = "cancel_job" if is_alone else "cancel_task"
    process = program(
        tmp_path,
        f"""
        import threading
        from concurrent import futures
        def interrupt(owner, name):
            original = getattr(owner, name)
            def once(*arguments):
                if threading.current_thread() is not threading.main_thread():
                    return original(*arguments)
                setattr(owner, name, original)
                raise KeyboardInterrupt
            setattr(owner, name, once)

        with grey.Executor(name="{name}", options=grey.Options(at_most_once={is_alone})) as executor:
            results = executor.{method}(time.sleep, [600] * 2)
            while not all(map(executor.is_running, executor._scheduler.state.open)):
                time.sleep(0.01)
            interrupt(grey.futures.mapped.MappedCall, "result")
            interrupt({owner}, "{step}")
            list(results)
            raise KeyboardInterrupt
        """,
    )
    try:
        assert process.communicate(timeout=30)[1].count("\nKeyboardInterrupt") == 2
        assert {client.wait_job(job["id"], 20)["state"] for job in client.jobs(name=name)} == {"cancelled"}
    finally:
        process.kill()
        for job in client.jobs(name=name):
            client.cancel_job(job["id"])


def test_second_ctrl_c_ends_a_program_whose_cluster_hangs(client, tmp_path):
    process = program(
        tmp_path,
        """
        with grey.Executor(name="hanging") as executor:
            call = executor.submit(time.sleep, 600)
            while not call.running():
                time.sleep(0.01)
            # Two threads may cancel at once, so the line is written in one piece.
            executor.client.cancel_task = lambda task: (print("hangs\\n", end="", flush=True), time.sleep(600))
            raise KeyboardInterrupt
        """,
    )
    try:
        assert process.stdout.readline() == "hangs\n", process.stderr.read()
        process.send_signal(signal.SIGINT)
        assert "has not confirmed the cancel" in process.communicate(timeout=60)[1]
    finally:
        process.kill()
        for job in client.jobs(name="hanging"):
            client.cancel_job(job["id"])


def test_end_of_a_program_cancels_calls_that_nobody_waits_for(client, tmp_path):
    process = program(
        tmp_path,
        """
        @grey.function()
        def forgotten():
            time.sleep(600)
        call = forgotten.submit()
        while not call.task:
            time.sleep(0.01)
        """,
    )
    _, errors = process.communicate(timeout=60)
    assert process.returncode == 0, errors
    assert [client.wait_job(job["id"], 60)["state"] for job in client.jobs(name="forgotten")] == ["cancelled"]


def test_calls_survive_a_restart_of_the_cluster(tmp_path):
    started = tmp_path / "started"

    def wait(path):
        with open(path, "a+") as file:
            file.write("x")
            file.seek(0)
            tries = len(file.read())
        time.sleep(600 if tries == 1 else 0)
        return tries

    with grey.Client(data_dir=tmp_path / "data") as client, grey.Executor(client) as executor:
        call = executor.submit(wait, str(started))
        while not started.exists() or not started.read_text():
            time.sleep(0.01)
        assert run("--data-dir", str(tmp_path / "data"), "down").returncode == 0
        assert call.result(60) == 2
        client.request("POST", "/v1/cluster/shutdown")


def test_job_that_is_cancelled_during_its_submission_takes_one_request(client, monkeypatch):
    submit, single = client.submit, []

    def cancelling(*arguments, **options):
        executor.abort(wait=False)
        return submit(*arguments, **options)

    monkeypatch.setattr(client, "submit", cancelling)
    monkeypatch.setattr(client, "cancel_task", single.append)
    with grey.Executor(client, name="cancelled-early", options=grey.Options(at_most_once=True)) as executor:
        executor.map(time.sleep, [600] * 6)
    assert not single
    assert [client.wait_job(job["id"], 60)["state"] for job in client.jobs(name="cancelled-early")] == ["cancelled"]
