"""What a call has of the program around it: generators, logging, files and variables."""

from __future__ import annotations

import asyncio
import importlib
import json
import linecache
import logging
import os
import subprocess
import sys
import traceback
from pathlib import Path

import numpy as np
import pytest
from conftest import run_like_a_call
from helper_module import nap
from scipy.stats import gamma, norm

import grey


def test_global_generator_stays_that_of_the_worker(executor):
    frozen = gamma(2.0)

    def draw(seed):
        np.random.seed(seed)  # noqa: NPY002
        return norm.rvs(), frozen.rvs()

    assert list(executor.map(draw, range(3))) == [draw(seed) for seed in range(3)]
    assert len(set(executor.map(lambda _: frozen.rvs(), range(200)))) == 200


def test_function_with_a_generator_of_its_own_gets_a_warning_with_the_variable(executor):
    source = np.random.default_rng()
    with pytest.warns(UserWarning, match="random generator in `source`.*pass a seed") as caught:
        executor.submit(lambda: source.random()).result(60)  # noqa: PLW0108
    assert caught[0].filename == __file__


@pytest.mark.parametrize("retries", [0, 1])
def test_records_of_logging_reach_the_handlers_of_the_program(client, caplog, retries):
    def work():
        log = logging.getLogger("own")
        log.debug("hidden")
        log.info("step %d", 1)
        log.error("failed", exc_info=ValueError("why"))

    with caplog.at_level(logging.INFO, "own"), grey.Executor(client, options=grey.Options(retries=retries)) as executor:
        call = executor.submit(work)
        call.result(60)
    assert [record.getMessage() for record in caplog.records if record.name == "own"] == ["step 1", "failed"]
    assert "ValueError: why" in caplog.text
    assert call.logs("stderr").startswith("failed")


def test_coroutine_is_awaited_and_generator_is_refused_with_the_way_out(executor):
    async def later(value):
        await asyncio.sleep(0)
        return value

    assert executor.submit(later, 3).result(60) == 3
    with pytest.raises(grey.PickleError, match=r"yields.*return a list"):
        executor.submit(lambda: (yield))


def test_exception_within_a_result_loads_whatever_its_constructor_takes(executor):
    class StatusError(Exception):
        def __init__(self, *, status):
            super().__init__(f"status {status}")

    item, error = executor.submit(lambda: (1, StatusError(status=3))).result(60)
    assert (item, type(error), str(error)) == (1, StatusError, "status 3")


def test_missed_file_or_variable_gets_a_hint_and_arrives_on_request(client, tmp_path, monkeypatch):
    def shown(executor, function):
        return "".join(traceback.format_exception(executor.submit(function).exception(60)))

    def read():
        return Path("table.csv").read_text()

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("APP_MODE", "fast")
    (tmp_path / ".greyignore").write_text("$APP_MODE\n")
    Path("table.csv").write_text("1")
    with grey.Executor(client) as executor:
        assert "grey.Options(inputs=['table.csv'])" in shown(executor, read)
        assert "grey.Options(env={'APP_MODE'" in shown(executor, lambda: os.environ["APP_MODE"])
        for other in (lambda: Path("other.csv").read_text(), lambda: {}["APP_MODE"]):
            assert "hint:" not in shown(executor, other)
    with grey.Executor(client, options=grey.Options(inputs=["table.csv"])) as executor:
        assert executor.submit(read).result(60) == "1"
        Path("table.csv").write_text("22")
        assert executor.submit(read).result(60) == "22"


def test_files_of_the_output_directory_come_back_with_the_others(client, project, tmp_path):
    def plot():
        Path("plot.txt").write_text("x")
        Path(os.environ["GREY_OUT"], "more.txt").write_text("y")

    with grey.Executor(client, options=grey.Options(outputs=["**"])) as executor:
        saved = executor.submit(plot).save_files(tmp_path)
    assert {path.name: path.read_text() for path in saved} == {"plot.txt": "x", "more.txt": "y"}
    with grey.Executor(client) as executor:
        executor.submit(plot).result(60)
    assert {path.name: path.read_text() for path in project.glob("*.txt")} == {"plot.txt": "x", "more.txt": "y"}


def test_project_is_the_directory_that_the_command_line_sends(client, tmp_path, monkeypatch):
    monkeypatch.setenv("GREY_IGNORED", "leave")
    files = {".gitignore": "*.log\ndata/\n", ".greyignore": "!data/\n", ".git/HEAD": "", "a.log": "", "data/x": "1"}
    files |= {"calls.py": "VALUE = 7", "sub/.gitignore": "secret", "sub/secret": "", "sub.txt": "x" * 600_000}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "link").symlink_to("data/x")
    (tmp_path / "calls.py").chmod(0o755)
    options = grey.Options(project=tmp_path, inputs={"in/set": tmp_path / "data"})
    with grey.Executor(client, options=options) as executor:
        call = executor.submit(
            lambda: (__import__("calls").VALUE, Path("in/set/x").read_text(), Path("a.log").exists())
        )
        assert call.result(60) == (7, "1", False)
        [own] = executor._series_for(None).take().files["directories"]
    assert run_like_a_call("--project", str(tmp_path), "--", "true").returncode == 0
    inputs = client.request("GET", f"/v1/tasks/{next(client.jobs())['first_task']}/provenance")["inputs"]
    assert own["digest"] in json.dumps(inputs)


def test_cached_call_of_another_program_runs_only_if_something_has_changed(client, tmp_path):
    client.cluster()
    (tmp_path / "program.py").write_text(
        "import grey, sys, uuid\n"
        "@grey.function(cache=True)\n"
        "def work(table): return uuid.uuid4().hex\n"
        "other = grey.Executor().put(bytes(300_000 * int(sys.argv[2])))\n"
        "print(work.submit(sys.argv[1] * 300_000).result())"
    )
    first, again, other = (
        subprocess.check_output([sys.executable, tmp_path / "program.py", *arguments], timeout=50)
        for arguments in ("a0", "a1", "b0")
    )
    assert first == again != other


def test_module_that_was_edited_after_its_import_gets_a_warning(client, tmp_path, monkeypatch):
    (tmp_path / "tariff.py").write_text("def rate(): return 'old'\n")
    monkeypatch.syspath_prepend(tmp_path)
    tariff = importlib.import_module("tariff")
    (tmp_path / "tariff.py").write_text("def rate(): return 'newer'\n")
    try:
        with pytest.warns(UserWarning, match="tariff.py has changed since"), grey.Executor(client) as executor:
            executor.submit(tariff.rate).result(60)
    finally:
        del sys.modules["tariff"]


@pytest.mark.parametrize("is_alone", [False, True])
def test_notebook_shows_output_progress_and_the_lines_of_its_cells(client, capsys, monkeypatch, is_alone):
    monkeypatch.setitem(sys.modules, "ipykernel", os)
    source, variables = "def cell():\n    return 1 / 0\n", {"__name__": "__main__"}
    monkeypatch.setitem(linecache.cache, "<cell-1>", (len(source), None, source.splitlines(keepends=True), "<cell-1>"))
    exec(compile(source, "<cell-1>", "exec"), variables)
    with grey.Executor(client, options=grey.Options(at_most_once=is_alone)) as executor:
        assert list(executor.map(nap, [0.3, 0.3], progress=True)) == [0.3, 0.3]
        shown = capsys.readouterr()
        assert shown.out == "nap of 0.3 s\n" * 2
        assert "\rnap: 0 of 2 calls" in shown.err
        assert "\rnap: 2 of 2 calls" in shown.err
        assert "    return 1 / 0\n" in str(executor.submit(variables["cell"]).exception(60).__cause__)
