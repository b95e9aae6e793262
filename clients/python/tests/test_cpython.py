"""CPython's own tests of executors, from Debian's `libpython3.11-testsuite`, against `grey.Executor`."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import require

SUITE = Path("/usr/lib/python3.11/test/test_concurrent_futures.py")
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
}

PROGRAM = """
import os, site, sys, tempfile, time, unittest
# The suite counts as installed. As a package of the project, all its files would travel.
site.USER_SITE = {directory!r}
sys.path.insert(0, site.USER_SITE)
import grey
from test import test_concurrent_futures as suite

class Executor(grey.Executor):
    def __init__(self, max_workers=None, mp_context=None, **given):
        # The tests run 5 calls at once.
        options = grey.Options(cpu="100m", env={{"PYTHONPATH": sys.path[0]}})
        super().__init__(max_workers=max_workers, options=options, **given)

def meet(directory, count):
    from test import test_concurrent_futures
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
            directory, count = tempfile.mkdtemp(dir=site.USER_SITE), self.worker_count
            for call in [self.executor.submit(meet, directory, count) for _ in range(count)]:
                call.result()

tests = unittest.TestSuite()
for name in {names!r}:
    own = getattr(suite, name)
    bases = [own] if issubclass(own, suite.ExecutorMixin) else [suite.ExecutorMixin, own]
    kind = type(name, (Mixin, *bases, suite.BaseTestCase), {{}})
    names = unittest.TestLoader().getTestCaseNames(kind)
    tests.addTests(kind(test) for test in names if f"{{name}}.{{test}}" not in {excluded!r})
sys.exit(not unittest.TextTestRunner(verbosity=2).run(tests).wasSuccessful())
"""


@pytest.mark.timeout(300)
def test_executor_passes_the_tests_of_cpython(client, tmp_path):
    require("cpython-tests", "the run of CPython's tests")
    client.cluster()
    (tmp_path / "test").symlink_to(SUITE.parent)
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
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    assert int(re.search(r"Ran ([0-9]+) tests", ran.stderr)[1]) >= 25
