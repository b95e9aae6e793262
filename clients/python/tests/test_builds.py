"""Environments that the cluster builds, with uv and a package index on loopback."""

from __future__ import annotations

import functools
import importlib.metadata
import os
import sys
import threading
import zipfile
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import joblib
import pytest

import grey

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def publish(tmp_path, monkeypatch):
    """Enters a project that requires `tiny`. Yields a function that adds a version of it to the index."""
    index, project = tmp_path / "index", tmp_path / "project"
    (index / "tiny").mkdir(parents=True)
    project.mkdir()
    # A build takes no tool from a virtual environment.
    (tmp_path / "uv").symlink_to(Path(sys.executable).with_name("uv"))
    (project / "requirements.txt").write_text("tiny\n")
    (project / ".python-version").write_text("{}.{}\n".format(*sys.version_info))

    def add(version):
        with zipfile.ZipFile(index / f"tiny/tiny-{version}-py3-none-any.whl", "w") as wheel:
            info = f"tiny-{version}.dist-info"
            wheel.writestr("tiny.py", f"print({version})")
            wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: tiny\nVersion: {version}\n")
            wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
            wheel.writestr(f"{info}/RECORD", "")

    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(SimpleHTTPRequestHandler, directory=index)) as server:
        threading.Thread(target=server.serve_forever).start()
        monkeypatch.chdir(project)
        monkeypatch.setenv("UV_DEFAULT_INDEX", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("PATH", f"{tmp_path}:{sys.base_prefix}/bin", prepend=os.pathsep)
        yield add
        server.shutdown()


def test_calls_and_tasks_keep_their_packages_until_a_refresh_or_an_edit(client, publish):
    def version(executor):
        return executor.submit(importlib.metadata.version, "tiny").result(60)

    publish(1)
    with grey.Executor(client, options=grey.Options(environment="auto")) as executor:
        assert version(executor) == "1"
    publish(2)
    members = client.build_environment(grey.Options(environment="requirements.txt"))
    task = client.submit({"command": ["python", "-m", "tiny"], **members})["first_task"]
    client.wait_task(task, 60)
    assert client.logs(task) == b"1\n"
    with grey.Executor(client, options=grey.Options(environment="auto", refresh_environment=True)) as executor:
        assert version(executor) == "2"
        Path("requirements.txt").write_text("tiny==1\n")
        assert version(executor) == "1"


@pytest.mark.usefixtures("publish")
def test_failed_build_raises_the_error_of_the_tool_also_through_joblib():
    config = joblib.parallel_config(backend="grey", options=grey.Options(environment="auto"))
    with config, pytest.raises(grey.GreyError, match=r"(?s)No solution found.*tiny"):
        joblib.Parallel()([joblib.delayed(abs)(1)])


def test_calls_get_packages_for_their_own_python_whichever_the_project_prefers(client, publish):
    publish(1)
    Path(".python-version").write_text(f"3.{sys.version_info.minor - 1}\n")
    with grey.Executor(client, options=grey.Options(environment="auto")) as executor:
        found = executor.submit(lambda: (sys.version_info[:2], importlib.metadata.version("tiny"))).result(60)
    assert found == (sys.version_info[:2], "1")
