"""CPython's own tests of executors, as Debian and Ubuntu package them, against `grey.Executor`."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import cloudpickle
import pytest
from conftest import require

import grey
from grey.binary import find_binary

# The suite works only with the version of Python that it came with, which need not be the one that runs this file.
SYSTEM_PYTHON = "/usr/bin/python3"
SHUTDOWN, DEADLOCK = "ExecutorShutdownTest", "ExecutorDeadlockTest"
OF_CRASHES = "only the call that ends its process fails, with `CallError`; the executor stays usable"
OF_PICKLING = "`submit` refuses what cannot be pickled, so that the error names the line"
OF_LOADING = "a value that cannot be loaded fails only its own call"
OF_NAMES = "the test starts a program that imports its pool from `concurrent.futures`"

# The tests that cannot pass, each with the reason. The suite's classes for one kind of pool read its private members.
EXCLUDED = {
    "FailingInitializerMixin.test_initializer": "it reads `_broken`; `test_processes.py` has the public behaviour",
    f"{SHUTDOWN}.test_interpreter_shutdown": OF_NAMES,
    f"{SHUTDOWN}.test_submit_after_interpreter_shutdown": OF_NAMES,
    f"{SHUTDOWN}.test_hang_gh83386": OF_NAMES,
    f"{SHUTDOWN}.test_cancel_futures": "the first calls are cancelled, too, while their process has not started",
    f"{DEADLOCK}.test_error_at_task_pickle": OF_PICKLING,
    f"{DEADLOCK}.test_shutdown_deadlock_pickle": OF_PICKLING,
    f"{DEADLOCK}.test_error_during_result_pickle_on_worker": "the error is a `TypeError` that names the function",
    f"{DEADLOCK}.test_exit_at_task_unpickle": OF_LOADING,
    f"{DEADLOCK}.test_error_at_task_unpickle": OF_LOADING,
    f"{DEADLOCK}.test_error_during_result_unpickle_in_result_handler": OF_LOADING,
    f"{DEADLOCK}.test_exit_during_result_unpickle_in_result_handler": OF_LOADING,
    f"{DEADLOCK}.test_crash_at_task_unpickle": OF_CRASHES,
    f"{DEADLOCK}.test_crash_during_func_exec_on_worker": OF_CRASHES,
    f"{DEADLOCK}.test_crash_during_result_pickle_on_worker": OF_CRASHES,
    f"{DEADLOCK}.test_shutdown_deadlock": OF_CRASHES,
    f"{DEADLOCK}.test_crash_big_data": OF_CRASHES,
    f"{DEADLOCK}.test_gh105829_should_not_deadlock_if_wakeup_pipe_full": "it patches the threads of CPython's own pool",
}

PROGRAM = """
import importlib, os, pkgutil, sys, tempfile, time, unittest
import grey
from test import test_concurrent_futures as whole

# The suite is one module in older versions, and a package in newer ones.
parts = pkgutil.iter_modules(getattr(whole, "__path__", []), whole.__name__ + ".")
modules = [whole.__name__, *(part.name for part in parts)]
suite = {{name: value for module in modules for name, value in vars(importlib.import_module(module)).items()}}

class Executor(grey.Executor):
    def __init__(self, max_workers=None, mp_context=None, **given):
        # The tests run 5 calls at once.
        super().__init__(max_workers=max_workers, options=grey.Options(cpu="100m"), **given)

def meet(directory, count):
    for module in modules:
        importlib.import_module(module)
    tempfile.mkdtemp(dir=directory)
    while len(os.listdir(directory)) < count:
        time.sleep(0.01)

class Mixin:
    executor_type = Executor
    def get_context(self): return None

    def setUp(self):
        is_race = self._testMethodName.startswith("test_first_")
        self.worker_count = 3 if is_race else self.worker_count
        super().setUp()
        # These tests race calls of the suite against `time.sleep`. A forked pool has the suite from the start, while a
        # new process can take longer to import it than the other call sleeps.
        if is_race:
            directory, count = tempfile.mkdtemp(dir={directory!r}), self.worker_count
            for call in [self.executor.submit(meet, directory, count) for _ in range(count)]:
                call.result()

tests = unittest.TestSuite()
for name in {names!r}:
    own = suite[name]
    bases = [own] if issubclass(own, suite["ExecutorMixin"]) else [suite["ExecutorMixin"], own]
    kind = type(name, (Mixin, *bases, suite["BaseTestCase"]), {{}})
    names = unittest.TestLoader().getTestCaseNames(kind)
    tests.addTests(kind(test) for test in names if f"{{name}}.{{test}}" not in {excluded!r})
sys.exit(not unittest.TextTestRunner(verbosity=2).run(tests).wasSuccessful())
"""


@pytest.mark.timeout(300)
def test_executor_passes_the_tests_of_cpython(client, tmp_path):
    require("cpython-tests", "the run of CPython's tests")
    client.cluster()
    subprocess.run([SYSTEM_PYTHON, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    [packages] = tmp_path.glob("venv/lib/*/site-packages")
    for package in (grey, cloudpickle):
        shutil.copytree(Path(package.__file__).parent, packages / package.__name__)
    names = [
        "ExecutorTest",
        "WaitTests",
        "AsCompletedTests",
        "InitializerMixin",
        "FailingInitializerMixin",
        SHUTDOWN,
        DEADLOCK,
    ]
    program = PROGRAM.format(directory=str(tmp_path), names=names, excluded=set(EXCLUDED))
    command, variables = [tmp_path / "venv/bin/python", "-c", program], os.environ | {"GREY_BIN": str(find_binary())}
    ran = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    assert int(re.search(r"Ran ([0-9]+) tests", ran.stderr)[1]) >= 25
