"""Compares calls with a process pool, joblib's own backend and the command line, on 2 CPUs.

Each measure runs in a new program, inside of a Git work tree, after a first call has started the processes. The sides
alternate, and the best round of each counts. `--earlier DIRECTORY` adds another version of the package.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

PROCESSORS = 2
ONE_WAY_SECONDS = 0.01


def increment(number):
    return number + 1


def write(number):
    Path(f"out-{number}").write_text(str(number))


def solve(number):
    import scipy.optimize

    return scipy.optimize.brentq(lambda x: x - number, -1, 1e12)


def timed(work):
    begun = time.perf_counter()
    work()
    return time.perf_counter() - begun


def pool_of(side, *, is_warm=True, **options):
    if side == "pool":
        from concurrent.futures import ProcessPoolExecutor

        pool = ProcessPoolExecutor(PROCESSORS)
    else:
        import grey

        pool = grey.Executor(max_workers=PROCESSORS, options=grey.Options(**options))
    if is_warm:
        list(pool.map(time.sleep, [0.3] * PROCESSORS))
    return pool


def by_map(side):
    with pool_of(side) as pool:
        return timed(lambda: list(pool.map(increment, range(10_000))))


def by_submit(side):
    with pool_of(side) as pool:
        return timed(lambda: [call.result() for call in [pool.submit(increment, one) for one in range(10_000)]])


def large_argument(side):
    import numpy as np

    array = np.random.default_rng(1).random(25_000_000)
    with pool_of(side) as pool:
        list(pool.map(np.sum, [array[:1]] * 50))
        return timed(lambda: pool.submit(np.sum, array).result())


def serial(side):
    with pool_of(side) as pool:
        return timed(lambda: [pool.submit(increment, one).result() for one in range(2000)])


def files(side):
    with pool_of(side) as pool:
        seconds = timed(lambda: list(pool.map(write, range(1000))))
    for number in range(1000):
        Path(f"out-{number}").unlink()
    return seconds


def by_joblib(side):
    import joblib

    if side == "map":
        return by_map(side)
    if side != "loky":
        import grey  # noqa: F401 - it registers the backend
    with joblib.parallel_config(backend="loky" if side == "loky" else "grey", n_jobs=PROCESSORS):
        joblib.Parallel()(joblib.delayed(time.sleep)(0.3) for _ in range(PROCESSORS))
        return timed(lambda: joblib.Parallel()(joblib.delayed(increment)(one) for one in range(10_000)))


def with_scipy(side, **options):
    numbers = range(start := time.time_ns() % 10**9, start + 40)
    if side == "loky":
        import joblib

        with tempfile.TemporaryDirectory() as directory:
            function = joblib.Memory(directory, verbose=0).cache(solve) if options.get("cache") else solve
            return timed(lambda: joblib.Parallel(PROCESSORS)(joblib.delayed(function)(one) for one in numbers))
    with pool_of(side, is_warm=False, **options) as pool:
        return timed(lambda: list(pool.map(solve, numbers)))


def after_edit(side):
    os.chdir("../large")

    def edits(call):
        call()
        times = []
        for _ in range(5):
            Path("d0/f0").write_text(str(time.time()))
            times.append(timed(call))
        return min(times)

    if side == "command":
        return edits(lambda: subprocess.run([os.environ["GREY_BIN"], "run", "--quiet", "true"], check=True))
    with pool_of(side, is_warm=False, project=".") as pool:
        return edits(lambda: pool.submit(increment, 1).result())


def importing(side):
    statement = {"pool": "import concurrent.futures.process", "executor": "from grey import Executor"}.get(
        side, "import grey"
    )
    program = f"import time; begun = time.perf_counter(); {statement}; print(time.perf_counter() - begun)"
    return min(float(subprocess.check_output([sys.executable, "-c", program])) for _ in range(10))


# Each with the sides beside `grey`.
MEASURES = {
    "map": (by_map, "earlier"),
    "submit": (by_submit, "earlier"),
    "argument": (large_argument, "earlier"),
    "serial": (serial, "earlier"),
    "files": (files, "pool"),
    "joblib": (by_joblib, "loky", "earlier"),
    "joblib-away": (by_joblib, "map"),
    "retries": (lambda side: with_scipy(side, retries=1), "loky", "earlier"),
    "outputs": (lambda side: with_scipy(side, outputs=["*.txt"]), "loky", "earlier"),
    "cache": (lambda side: with_scipy(side, cache=True), "loky", "earlier"),
    "edit": (after_edit, "command", "earlier"),
    "import": (importing, "pool", "executor", "earlier"),
}


async def delayed_copy(reader, writer):
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 20):
            loop.call_later(ONE_WAY_SECONDS, writer.write, data)
    loop.call_later(ONE_WAY_SECONDS, writer.close)


async def relay(listener, port):
    async def serve(reader, writer):
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(delayed_copy(reader, far_writer), delayed_copy(far_reader, writer))

    await (await asyncio.start_server(serve, sock=listener)).serve_forever()


@contextlib.contextmanager
def cluster_away():
    """The variables for a cluster behind a relay that delays each packet."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [os.environ["GREY_BIN"], "dev", "--listen", f"127.0.0.1:{port}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
        token = next(line for line in server.stdout if "GREY_TOKEN=" in line).partition("GREY_TOKEN=")[2].strip()
        listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=asyncio.run, args=[relay(listener, port)], daemon=True).start()
        try:
            yield {"GREY_ADDR": f"http://127.0.0.1:{listener.getsockname()[1]}", "GREY_TOKEN": token}
        finally:
            server.terminate()


def work_tree(directory, count):
    for number in range(count):
        (directory / f"d{number // 100}").mkdir(parents=True, exist_ok=True)
        (directory / f"d{number // 100}/f{number}").write_text(str(number) * 100)
    subprocess.run("git init --quiet && git add .", shell=True, cwd=directory, check=True)


def compare(name, arguments, directory, variables):
    sides = ["grey", *(side for side in MEASURES[name][1:] if side != "earlier" or arguments.earlier)]
    times = {side: [] for side in sides}
    for _ in range(arguments.rounds):
        for side in sides:
            own = variables | ({"PYTHONPATH": arguments.earlier} if side == "earlier" else {})
            command = [sys.executable, Path(__file__).absolute(), name, "--side", side]
            times[side].append(float(subprocess.check_output(command, cwd=directory / "small", env=own)))
    best = {side: min(found) for side, found in times.items()}
    others = (f"{side} {best[side]:.3f} s ({best['grey'] / best[side]:.2f})" for side in sides[1:])
    print(f"{name}: grey {best['grey']:.3f} s", *others, sep=", ", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("measures", nargs="*", default=list(MEASURES))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--earlier")
    parser.add_argument("--side", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.side:
        print(MEASURES[arguments.measures[0]][0](arguments.side))
        return
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        work_tree(directory / "small", 100)
        work_tree(directory / "large", 20_000 if "edit" in arguments.measures else 1)
        variables = os.environ | {"GREY_DATA": str(directory / "data")}
        subprocess.run([os.environ["GREY_BIN"], "run", "--quiet", "true"], cwd=directory, env=variables, check=True)
        try:
            for measure in arguments.measures:
                with cluster_away() if measure == "joblib-away" else contextlib.nullcontext(variables) as own:
                    compare(measure, arguments, directory, os.environ | own)
        finally:
            subprocess.run([os.environ["GREY_BIN"], "down", "--quiet"], env=variables, check=False)


if __name__ == "__main__":
    main()
