"""The `grey` process that is the client of a program: its life, its replacement, and who may use it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import signal
import subprocess
import sys
import textwrap
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import conftest
import pytest
from fake_server import serving, silent_server

import grey
from grey import binary, sidecar

pytestmark = pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")

ANSWER = 200, {}, {"ended": True}
WITHOUT_UNIX = """
import os, select, signal, socket, sys

for name in ("fcntl", "resource", "pwd", "grp", "termios", "tty", "pty", "syslog"):
    sys.modules[name] = None
ABSENT = {
    os: "fork register_at_fork getuid geteuid getgid getpgid killpg setsid sched_getaffinity sysconf uname mkfifo "
    "pread pwrite readv writev memfd_create pipe2 nice wait4 fchdir statvfs "
    "O_PATH O_NOFOLLOW O_DIRECTORY O_CLOEXEC O_NONBLOCK O_TMPFILE",
    select: "poll epoll POLLIN POLLOUT POLLHUP PIPE_BUF",
    signal: "SIGKILL SIGHUP SIGCHLD SIGALRM SIGUSR1 SIGQUIT pthread_sigmask setitimer alarm",
    socket: "SCM_RIGHTS AF_UNIX send_fds recv_fds MSG_DONTWAIT MSG_NOSIGNAL",
}
for module, names in ABSENT.items():
    for name in names.split():
        vars(module).pop(name, None)
"""


@pytest.fixture(params=["passed", "loopback"])
def mode(request, monkeypatch):
    """A new sidecar, in each way in which it takes connections. Returns the code that chooses it in a program."""
    is_on_loopback = request.param == "loopback"
    monkeypatch.setattr(sidecar, "IS_ON_LOOPBACK", is_on_loopback)
    kill_sidecar()
    yield f"import grey.sidecar\ngrey.sidecar.IS_ON_LOOPBACK = {is_on_loopback}\n"
    kill_sidecar()


@pytest.fixture
def server():
    with serving() as server:
        yield server


def kill_sidecar():
    if running := sidecar.current.sidecar:
        running.process.kill()
        running.process.wait()


def wait_until(condition):
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def has_ended(pid):
    """Also true for a process that nobody has waited for."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].startswith("Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


def wait_until_closed(connection):
    connection.settimeout(30)
    with connection, contextlib.suppress(ConnectionResetError):
        while connection.recv(4096):
            pass


@contextlib.contextmanager
def program(prelude, code, *arguments, **variables):
    """A Python program in a session of its own, as in a terminal. It ends with its input."""
    command = [sys.executable, "-c", prelude + textwrap.dedent(code), *map(str, arguments)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    variables = os.environ | {"PYTHONUNBUFFERED": "1", **variables}
    with subprocess.Popen(command, env=variables, start_new_session=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize("is_killed", [False, True], ids=["exit", "kill"])
def test_sidecar_ends_with_its_program_and_leaves_no_files(mode, client, tmp_path, is_killed):
    client.cluster()
    code = """
        with grey.Executor() as executor:
            assert executor.submit(len, bytes(4 << 20)).result() == 4 << 20
        print(grey.sidecar.current.sidecar.process.pid)
        input()
    """
    with program(mode, code, TMPDIR=str(tmp_path)) as process:
        pid = int(process.stdout.readline())
        assert list(tmp_path.iterdir())
        if is_killed:
            process.kill()
        else:
            process.communicate("\n")
        assert process.wait() == (-signal.SIGKILL if is_killed else 0)
        wait_until(lambda: has_ended(pid))
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("child", ["os.fork() or sys.stdin.read()", "subprocess.Popen(['cat'], close_fds=False)"])
def test_sidecar_ends_with_its_program_although_a_child_lives_on(mode, server, child):
    server.answers = [ANSWER]
    code = f"""
        import os, subprocess, sys
        grey.Client(sys.argv[1]).cluster()
        print(grey.sidecar.current.sidecar.process.pid)
        {child}
        os._exit(0)
    """
    with program(mode, code, server.address) as process:
        pid = int(process.stdout.readline())
        wait_until(lambda: has_ended(pid))


def test_program_ends_although_a_daemon_thread_waits(mode, tmp_path):
    code = """
        import sys, threading
        threading.Thread(target=grey.Client(sys.argv[1]).wait_job, args=["j1"], daemon=True).start()
        input()
    """
    with silent_server() as (address, listener), program(mode, code, address, TMPDIR=str(tmp_path)) as process:
        connection, _ = listener.accept()
        process.communicate("\n")
        assert process.returncode == 0
        wait_until_closed(connection)
    assert not list(tmp_path.iterdir())


def test_local_cluster_outlives_the_program_that_has_started_it(tmp_path):
    code = "print(grey.Client(data_dir=sys.argv[1]).submit({'command': ['sleep', '600']})['job'])"
    with program("import grey, sys\n", code, tmp_path) as process:
        # The cluster must not hold this pipe.
        job = process.communicate()[0].strip()
    client = grey.Client(f"unix:{tmp_path}/grey.sock")
    try:
        assert client.cancel_job(job)["cancelled"] == 1
    finally:
        client.request("POST", "/v1/cluster/shutdown")


@pytest.mark.usefixtures("mode")
def test_killed_sidecar_is_replaced_before_the_next_request(server):
    client, server.answers = grey.Client(server.address), [ANSWER] * 2
    client.cluster()
    kill_sidecar()
    assert client.create_token("ci", "viewer") == ANSWER[2]


def kill_sidecar_without_waiting():
    sidecar.current.sidecar.process.kill()


@pytest.mark.usefixtures("mode")
def test_wait_and_submission_go_on_if_the_sidecar_is_killed(server):
    client, server.answers = grey.Client(server.address), [kill_sidecar_without_waiting, ANSWER] * 2
    assert client.wait_job("j1") == client.submit({"command": ["true"]}) == ANSWER[2]
    assert len({headers["Idempotency-Key"] for _, _, headers, _ in server.requests[2:]}) == 1


@pytest.mark.usefixtures("mode")
def test_write_without_a_key_is_not_repeated_if_the_sidecar_is_killed(server):
    client, server.answers = grey.Client(server.address), [kill_sidecar_without_waiting, ANSWER]
    with pytest.raises(grey.BrokenConnectionError):
        client.create_token("ci", "viewer")
    assert len(server.requests) == 1
    assert client.cluster() == ANSWER[2]


def test_request_fails_if_it_loses_one_sidecar_after_another(server):
    server.answers = [kill_sidecar_without_waiting] * sidecar.MAX_TRIES
    with pytest.raises(grey.BrokenConnectionError, match="`grey` process"):
        grey.Client(server.address).cluster()
    assert not server.answers


@pytest.mark.usefixtures("mode")
def test_followed_log_continues_after_the_sidecar_is_killed(client, tmp_path):
    script = f"echo begin; while [ ! -e {tmp_path}/go ]; do sleep 0.05; done; echo end"
    pieces = client.follow_logs(client.submit({"command": ["sh", "-c", script]})["first_task"], offset=2)
    assert next(pieces) == b"gin\n"
    kill_sidecar()
    (tmp_path / "go").touch()
    assert b"".join(pieces) == b"end\n"


def test_followed_attempts_continue_in_a_later_attempt_after_the_sidecar_is_killed(client, tmp_path):
    first = "test -e tried || { touch tried; echo first; exit 1; }"
    script = f"cd {tmp_path}; {first}; echo second; while [ ! -e go ]; do sleep 0.05; done; echo end"
    task = client.submit({"command": ["sh", "-c", script], "retries": {"failure": 1}})["first_task"]
    pieces = client.follow_attempts(task)
    assert b"second\n" in pieces
    kill_sidecar()
    (tmp_path / "go").touch()
    assert b"".join(pieces) == b"end\n"


def test_events_continue_after_the_sidecar_is_killed(client):
    job = client.submit({"command": ["sleep", "600"]})["job"]
    events = client.events(job, after="1.1")
    assert "attempt_started" in (event["kind"] for event in events)
    kill_sidecar()
    client.cancel_job(job)
    assert [event["kind"] for event in events][-1] == "job_ended"


@pytest.mark.parametrize("options", [{}, {"at_most_once": True}], ids=["in_processes", "in_tasks"])
@pytest.mark.usefixtures("mode")
def test_calls_return_their_results_if_the_sidecar_is_killed(client, tmp_path, options):
    def square_when_told(number):
        (tmp_path / "begun").touch()
        while not (tmp_path / "go").exists():
            time.sleep(0.01)
        return number**2

    with grey.Executor(client, max_workers=2, options=grey.Options(**options)) as executor:
        calls = executor.map_futures(square_when_told, range(5))
        wait_until((tmp_path / "begun").exists)
        kill_sidecar()
        (tmp_path / "go").touch()
        assert [call.result(50) for call in calls] == [0, 1, 4, 9, 16]
        assert executor.submit(abs, -1).result(50) == 1


@pytest.mark.usefixtures("mode")
def test_interrupted_start_of_a_sidecar_leaves_the_files_of_the_program(monkeypatch):
    (kept := Path(sidecar.current.new_path("value"))).touch()
    kill_sidecar()
    started, start, read_frame = [], binary.start, sidecar.read_frame

    def interrupt(file):
        read_frame(file)
        raise KeyboardInterrupt

    def noted_start(*arguments, **options):
        started.append(start(*arguments, **options))
        return started[-1]

    monkeypatch.setattr(binary, "start", noted_start)
    monkeypatch.setattr(sidecar, "read_frame", interrupt)
    with pytest.raises(KeyboardInterrupt):
        sidecar.current.running()
    started[0].wait()
    assert kept.exists()


def test_child_of_a_fork_has_its_own_sidecar_and_leaves_that_of_its_parent(mode, server):
    server.answers = [ANSWER] * 3
    code = """
        import os, sys
        client = grey.Client(sys.argv[1])

        def report():
            client.cluster()
            print(grey.sidecar.current.sidecar.process.pid, os.path.isdir(grey.sidecar.current.directory))

        report()
        if child := os.fork():
            assert os.waitpid(child, 0)[1] == 0
        report()
    """
    with program(mode, code, server.address) as process:
        before, of_child, after = process.communicate()[0].splitlines()
    assert before == after != of_child
    assert after.endswith("True")
    assert len(server.connections) == 2


@pytest.mark.usefixtures("mode")
def test_fork_leaves_the_request_of_another_thread_alone(server):
    client, is_held, has_forked = grey.Client(server.address), threading.Event(), threading.Event()

    def hold():
        is_held.set()
        has_forked.wait(30)
        return ANSWER

    server.answers = [hold, ANSWER]
    with ThreadPoolExecutor() as threads:
        # Nothing would repeat this request.
        held = threads.submit(client.create_token, "ci", "viewer")
        assert is_held.wait(30)
        if (child := os.fork()) == 0:
            try:
                os._exit(client.cluster() != ANSWER[2])
            finally:
                os._exit(1)
        status = os.waitpid(child, 0)[1]
        has_forked.set()
        assert (status, held.result()) == (0, ANSWER[2])


@pytest.mark.parametrize("is_killed", [False, True], ids=["steady", "killed"])
@pytest.mark.usefixtures("mode")
def test_each_of_many_threads_gets_its_own_answers(client, is_killed):
    def ask(number):
        if is_killed and number == 500:
            kill_sidecar_without_waiting()
        return client.missing_blobs([f"{number:064}"])

    with ThreadPoolExecutor(50) as threads:
        assert list(threads.map(ask, range(1000))) == [[f"{number:064}"] for number in range(1000)]


@pytest.mark.usefixtures("mode")
def test_threads_that_start_at_once_share_one_sidecar():
    with ThreadPoolExecutor(20) as threads:
        assert len(set(threads.map(lambda _: sidecar.current.running(), range(20)))) == 1


@pytest.mark.parametrize("kind", ["wait", "events", "logs", "upload"])
@pytest.mark.usefixtures("mode")
def test_cancelled_coroutine_ends_its_request_and_its_thread_but_not_the_sidecar(kind):
    async def cancel(address, listener):
        client, before = grey.AsyncClient(address), set(threading.enumerate())
        begin = {
            "wait": lambda: client.wait_job("j1"),
            "events": lambda: anext(client.events("j1")),
            "logs": lambda: anext(client.follow_logs("t1")),
            "upload": lambda: client.upload(bytes(4 << 20)),
        }
        waiting = asyncio.ensure_future(begin[kind]())
        connection, _ = await asyncio.to_thread(listener.accept)
        threads = [thread for thread in set(threading.enumerate()) - before if thread.name == "grey-async"]
        waiting.cancel()
        await asyncio.wait([waiting])
        return connection, threads

    running = sidecar.current.running()
    with silent_server() as (address, listener):
        connection, threads = asyncio.run(cancel(address, listener))
        wait_until_closed(connection)
        assert threads
        wait_until(lambda: not any(thread.is_alive() for thread in threads))
        assert not select.select([listener], [], [], 0)[0]
    assert sidecar.current.running() is running


def test_cancelled_coroutine_leaves_the_others_alone(client):
    async def main(cancelled, other):
        own = grey.AsyncClient()
        waiting = asyncio.ensure_future(own.wait_job(other))
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(own.wait_job(cancelled), 0.1)
        await asyncio.gather(own.cancel_job(cancelled), own.cancel_job(other))
        return await waiting

    jobs = [client.submit({"command": ["sleep", "600"]})["job"] for _ in range(2)]
    assert asyncio.run(main(*jobs))["id"] == jobs[1]


def test_ctrl_c_ends_the_request_and_the_program_goes_on_with_its_sidecar(mode, server):
    server.answers = [ANSWER]
    code = """
        import signal, sys
        signal.signal(signal.SIGINT, signal.default_int_handler)
        running = grey.sidecar.current.running()
        try:
            grey.Client(sys.argv[1]).wait_job("j1")
        except KeyboardInterrupt:
            input()
        print(grey.Client(sys.argv[2]).cluster(), grey.sidecar.current.running() is running)
    """
    with silent_server() as (address, listener), program(mode, code, address, server.address) as process:
        connection, _ = listener.accept()
        os.killpg(process.pid, signal.SIGINT)
        wait_until_closed(connection)
        assert process.communicate("\n")[0] == f"{ANSWER[2]} True\n"


@pytest.mark.usefixtures("mode")
def test_client_and_executor_work_in_each_mode(client):
    content = os.urandom(3 << 20)
    with grey.Executor(client) as executor:
        assert executor.submit(bytes, content).result(50) == content
    task = client.submit({"command": ["sleep", "600"]})["first_task"]
    wait_until(lambda: client.task(task)["state"] == "running")
    assert client.exec(task, ["cat"], stdin=b"hi") == (0, b"hi", b"")
    client.cancel_task(task)


def test_sidecar_on_loopback_answers_nobody_without_its_key(monkeypatch, server):
    monkeypatch.setattr(sidecar, "IS_ON_LOOPBACK", True)
    kill_sidecar()
    address = sidecar.current.running()._address
    address["key"] = "x" * len(address["key"])
    try:
        with pytest.raises(grey.BrokenConnectionError):
            grey.Client(server.address).create_token("ci", "viewer")
    finally:
        kill_sidecar()
    assert not server.requests


def test_package_works_without_the_modules_and_names_of_unix(server):
    server.answers = [ANSWER] * 2
    code = """
        import asyncio, grey.sidecar

        print(grey.sidecar.IS_ON_LOOPBACK, grey.Options(cpu=1).cpu, grey.Client(sys.argv[1]).cluster())
        # The event loop of this system needs it.
        socket.AF_UNIX = socket.AddressFamily.AF_UNIX
        print(asyncio.run(grey.AsyncClient(sys.argv[1]).cluster()))
    """
    with program(WITHOUT_UNIX, code, server.address) as process:
        assert process.communicate()[0] == f"True 1 {ANSWER[2]}\n{ANSWER[2]}\n"


def test_executor_works_without_the_modules_and_names_of_unix(client):
    client.cluster()
    code = """
        import grey

        with grey.Executor() as executor:
            print(sum(executor.map(lambda number: number**2, range(4))), len(executor.submit(bytes, 4 << 20).result()))
    """
    with program(WITHOUT_UNIX, code) as process:
        assert process.communicate()[0] == f"14 {4 << 20}\n"


def script(directory, text):
    (path := directory / "grey").write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


@pytest.fixture(params=["step", "sidecar"])
def first_use(request):
    """A use of the package that starts the binary in each of its roles."""
    kill_sidecar()
    return grey.Client if request.param == "step" else lambda: grey.Options(cpu=1)


def test_binary_of_another_protocol_says_so(first_use, monkeypatch):
    monkeypatch.setattr(binary, "PROTOCOL", "0")
    with pytest.raises(grey.ConfigurationError, match=r"is grey \d.*does not fit this package.*install the package"):
        first_use()


def test_binary_of_an_earlier_release_is_named_with_its_version(first_use, monkeypatch, tmp_path):
    earlier = 'test "$1" = --version && exec echo grey 0.5.0; echo "error: unrecognized subcommand" >&2; exit 2'
    monkeypatch.setenv("GREY_BIN", script(tmp_path, earlier))
    with pytest.raises(grey.ConfigurationError, match=rf"{tmp_path}/grey is grey 0\.5\.0, which does not fit"):
        first_use()


def test_other_program_of_that_name_is_refused_although_it_waits_for_input(first_use, monkeypatch, tmp_path):
    monkeypatch.setenv("GREY_BIN", script(tmp_path, "echo another grey; exec cat >/dev/null"))
    with pytest.raises(grey.ConfigurationError, match="is another grey, which does not fit"):
        first_use()


def test_missing_binary_is_named(first_use, monkeypatch, tmp_path):
    monkeypatch.setenv("GREY_BIN", str(tmp_path / "none"))
    with pytest.raises(grey.ConfigurationError, match=f"cannot run {tmp_path}/none.*GREY_BIN"):
        first_use()
    monkeypatch.delenv("GREY_BIN")
    monkeypatch.setattr(binary.shutil, "which", lambda *_, **__: None)
    with pytest.raises(grey.ConfigurationError, match="needs the `grey` binary, and cannot find it"):
        first_use()


def test_client_works_in_a_directory_that_is_gone(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    tmp_path.rmdir()
    kill_sidecar()
    server.answers = [ANSWER]
    assert grey.Client(server.address).cluster() == ANSWER[2]


def check_client_inside_of_calls(client):
    def submit_a_job():
        with grey.Client() as own:
            return own.submit({"command": ["true"]}, name="inner")["job"]

    with grey.Executor(client, options=grey.Options(api_access=True)) as executor:
        jobs = [executor.submit(submit_a_job).result(50) for _ in range(2)]
    assert [client.wait_job(job)["name"] for job in jobs] == ["inner"] * 2


def test_client_inside_of_a_call_reaches_the_local_cluster(client):
    check_client_inside_of_calls(client)


def test_client_inside_of_a_call_finds_its_cluster_and_a_binary_on_a_separate_worker(tmp_path, monkeypatch):
    # The worker and its calls do not hear of the binary of this program.
    found = binary.find_binary()
    for module in (binary, conftest):
        monkeypatch.setattr(module, "find_binary", lambda: found)
    monkeypatch.delenv("GREY_BIN", raising=False)
    with conftest.founded(tmp_path) as operator:
        client = grey.Client(operator["GREY_ADDR"], token=operator["GREY_TOKEN"], ca=operator["GREY_CA"])
        check_client_inside_of_calls(client)
