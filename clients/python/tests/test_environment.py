"""Packages that the workers lack, archives, and other surroundings of calls."""

from __future__ import annotations

import importlib
import importlib.util
import os
import pickle
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest
from conftest import run
from helper_module import seen
from local_files import write

import grey
from grey.scheduling import tasks
from grey.shipping import bundle
from grey.shipping.snapshots import VERSION, Series
from grey.worker.complete_packages import CompletePackages

PROGRAM = """
import grey

def use():
    import greeting, spread.far, spread.near, tool, greeting._lsprof
    return greeting.hello(), spread.far.NAME, spread.near.NAME, tool.NAME, greeting._lsprof.__name__

with grey.Executor(options=grey.Options(environment="local")) as executor:
    calls = [executor.submit(use) for _ in range(5)]
    print(*calls[0].result(), len({call.result() for call in calls}))
    plain = grey.Executor(python=PYTHON)
    print(plain.submit(use).exception())
    plain.shutdown()
"""


def isolates():
    """Whether this machine can show archives to tasks."""
    return "sandbox   full" in run("doctor").stdout


@pytest.fixture
def python(tmp_path):
    """The interpreter of an environment with packages of several kinds."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    site = next((tmp_path / "venv").glob("lib/python*/site-packages"))
    hello = 'from pathlib import Path\n\ndef hello():\n    return (Path(__file__).parent / "text").read_text()\n'
    write(site, {"greeting/__init__.py": hello, "greeting/text": "hello"})
    # Debian and Ubuntu build most other compiled modules into the interpreter.
    compiled = Path(importlib.util.find_spec("_lsprof").origin)
    (site / "greeting" / compiled.name).write_bytes(compiled.read_bytes())
    # One package consists of two directories, and the second one is that of an editable installation.
    write(site, {"spread/far.py": "NAME = 'far'\n"})
    write(tmp_path / "project", {"spread/near.py": "NAME = 'near'\n", "tool.py": "NAME = 'tool'\n"})
    (site / "editable.pth").write_text(f"{tmp_path}/project\n{sysconfig.get_path('purelib')}\n")
    (site / "grey-source.pth").write_text(f"{Path(grey.__file__).parents[1]}\n")
    return tmp_path / "venv/bin/python"


def test_local_environment_reaches_workers_whose_python_lacks_it(client, python, tmp_path):
    if not isolates():
        pytest.skip("this machine has no isolation level `full`")
    client.cluster()
    program = tmp_path / "own" / "program.py"
    program.parent.mkdir()
    program.write_text(PROGRAM.replace("PYTHON", repr(os.path.realpath(sys.executable))))
    ran = subprocess.run([python, program], capture_output=True, text=True, timeout=100, check=False)
    assert ran.returncode == 0, ran.stderr
    first, second = ran.stdout.splitlines()[:2]
    assert first == "hello far near tool greeting._lsprof 1"
    assert second.startswith("the worker has no module `greeting`.")


BELOW_FULL = """
import os, sys, grey

def use():
    import greeting, tool
    return greeting.hello(), tool.NAME, greeting.__file__.startswith(os.environ["GREY_ENVIRONMENT"])

client = grey.Client()
# Without a named interpreter, the calls of a local cluster would use the packages where they are.
with grey.Executor(client, options=grey.Options(environment="local"), python="python") as executor:
    call = executor.submit(use)
print(*call.result(), client.wait_task(call.task)["result"]["sandbox"] != "full")
"""


def test_local_environment_reaches_workers_below_the_level_full(client, python, tmp_path):
    client.cluster()
    write(tmp_path, {"own/program.py": BELOW_FULL})
    ran = subprocess.run([python, tmp_path / "own/program.py"], capture_output=True, text=True, check=False)
    assert ran.stdout == "hello tool True True\n", ran.stderr


EDITABLE = """
import importlib, pathlib, grey, reader

def use():
    import reader._lsprof
    return reader.read(), reader.VERSION, reader._lsprof.__name__

with grey.Executor(options=grey.Options(environment=ENVIRONMENT)) as executor:
    print(*executor.submit(use).result())
    source = pathlib.Path(reader.__file__)
    source.write_text(source.read_text().replace("VERSION = 1", "VERSION = 22"))
    importlib.reload(reader)
    print(*executor.submit(use).result())
"""


@pytest.mark.parametrize(("kind", "directory"), [(None, "own"), ("local", "own"), ("local", "project")])
def test_imported_editable_package_has_its_data_and_compiled_modules(client, python, tmp_path, kind, directory):
    if kind and not isolates():
        pytest.skip("this machine has no isolation level `full`")
    client.cluster()
    source = (
        "from importlib.resources import files\nVERSION = 1\nread = lambda: (files(__name__) / 'text').read_text()\n"
    )
    write(tmp_path / "project/reader", {"__init__.py": source, "text": "data"})
    # Debian and Ubuntu build most other compiled modules into the interpreter.
    compiled = Path(importlib.util.find_spec("_lsprof").origin)
    (tmp_path / "project/reader" / compiled.name).write_bytes(compiled.read_bytes())
    write(tmp_path / directory, {"program.py": EDITABLE.replace("ENVIRONMENT", repr(kind))})
    program = tmp_path / directory / "program.py"
    ran = subprocess.run([python, program], capture_output=True, text=True, timeout=100, check=False)
    assert ran.stdout.splitlines() == ["data 1 reader._lsprof", "data 22 reader._lsprof"], ran.stderr


LATE_IMPORT = """
import pathlib, grey

with grey.Executor(options=grey.Options(environment="local", project=".")) as executor:
    for name in ("first", "the second"):
        pathlib.Path("project/tool.py").write_text(f"NAME = {name!r}")
        print(executor.submit(lambda: __import__("tool").NAME).result())
"""


def test_editable_package_of_a_local_environment_follows_edits_of_the_project(client, python, tmp_path):
    client.cluster()
    write(tmp_path, {"own/program.py": LATE_IMPORT, ".greyignore": "/*\n!/project\n"})
    command = [python, "own/program.py"]
    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=100, check=False)
    assert ran.stdout.splitlines() == ["first", "the second"], ran.stderr


def test_installed_package_with_other_sources_is_not_preferred(monkeypatch, tmp_path):
    write(tmp_path, {"versioned/__init__.py": "VERSION = 1"})
    monkeypatch.syspath_prepend(tmp_path)
    for source, is_found in ((b"VERSION = 1", True), (b"VERSION = 2", False)):
        finder = CompletePackages({"versioned": {"__init__.py": importlib.util.source_hash(source)}}, "/calls.zip", {})
        assert (finder.find_spec("versioned") is not None) == is_found


FINDER = """
import importlib.util, sys

MAPPING = {{"linked": "{top}/source/linked"}}

class Finder:
    @staticmethod
    def find_spec(name, path=None, target=None):
        if name in MAPPING:
            return importlib.util.spec_from_file_location(name, f"{{MAPPING[name]}}/__init__.py")

def install():
    sys.meta_path.append(Finder)
"""
LINKED = """
import grey

with grey.Executor(options=grey.Options(environment="local", sandbox="full")) as executor:
    print(executor.submit(lambda: (__import__("linked").NAME, __import__("tool").NAME)).result())
"""


def test_local_environment_has_what_setuptools_has_connected_despite_a_loop_of_links(client, python, tmp_path):
    if not isolates():
        pytest.skip("this machine has no isolation level `full`")
    client.cluster()
    site = next((tmp_path / "venv").glob("lib/python*/site-packages"))
    finder = "__editable___linked_1_finder"
    write(site, {f"{finder}.py": FINDER.format(top=tmp_path), "linked.pth": f"import {finder}; {finder}.install()\n"})
    write(tmp_path, {"source/linked/__init__.py": "NAME = 'linked'", "own/program.py": LINKED})
    for package in (site / "greeting", tmp_path / "source/linked"):
        (package / "own").symlink_to(".")
    ran = subprocess.run([python, tmp_path / "own/program.py"], capture_output=True, text=True, check=False)
    assert ran.stdout == "('linked', 'tool')\n", ran.stderr


def test_calls_see_archives_and_secrets(client, tmp_path):
    if not isolates():
        pytest.skip("this machine has no isolation level `full`")
    (tmp_path / "set/empty").mkdir(parents=True)
    (tmp_path / "set/one.txt").write_text("1")
    subprocess.run(["tar", "-C", tmp_path / "set", "-czf", tmp_path / "packed.tar.gz", "."], check=True)
    links = {"here": ".", "above": str(tmp_path), "in-task": "/opt/set/one.txt"}
    for name, target in links.items():
        (tmp_path / "set" / name).symlink_to(target)
    assert run("secret", "set", "WORD", input="open sesame").returncode == 0
    options = grey.Options(
        environment="local",
        trees={"/opt/set": tmp_path / "set", "/opt/packed": tmp_path / "packed.tar.gz"},
        secrets=["WORD"],
        processes=50,
    )
    with grey.Executor(client, options=options) as executor:
        found = executor.submit(seen, ["/opt/set/one.txt", "/opt/packed/one.txt", str(tmp_path)], "WORD").result(60)
        assert executor.submit(os.listdir, "/opt/set/empty").result(60) == []
        assert {name: executor.submit(os.readlink, f"/opt/set/{name}").result(60) for name in links} == links
        for name in ("python", "python3"):
            child = [name, "-c", "import sys, pytest; print(sys.version)"]
            assert executor.submit(subprocess.check_output, child, text=True).result(60).strip() == sys.version
    assert found == (["1", "1", None], "open sesame")


def test_large_values_travel_where_python_lacks_mmap(client, tmp_path):
    python = tmp_path / "python"
    (tmp_path / "mmap.py").write_text("raise ImportError")
    python.write_text(f'#!/bin/sh\nPYTHONPATH={tmp_path} exec {sys.executable} "$@"\n')
    python.chmod(0o755)
    with grey.Executor(client, python=python) as executor:
        if executor.submit(importlib.import_module, "mmap").exception(60).__class__ is not ImportError:
            pytest.skip("this Python has the module built in")
        calls = executor.map_futures(bytes, [1, 300_000, 2], chunksize=3)
        assert [len(call.result(60)) for call in calls] == [1, 300_000, 2]
        assert executor.submit(lambda view: bytes(view[-1:]), pickle.PickleBuffer(b"ab" * 200_000)).result(60) == b"b"


def test_wrong_surroundings_are_refused_where_they_are_written(tmp_path):
    for options, reason in (
        ({"secrets": "WORD"}, "write a list"),
        ({"trees": ["set"]}, "write a dictionary"),
        ({"environment": "remote"}, 'write "local"'),
        ({"environment": "local", "extras": ["gpu"]}, "`extras` needs an environment from a lock file"),
        ({"image": tmp_path / "missing.tar"}, "`image`: there is no file"),
        ({"trees": {"/opt/set": tmp_path / "missing"}}, "`trees`: there is no file"),
    ):
        with pytest.raises(grey.ConfigurationError, match=reason):
            grey.function(**options)


def test_calls_find_the_commands_of_their_python(client, python):
    with grey.Executor(client, python=python) as executor:
        assert executor.submit(shutil.which, "python").result(60) == str(python)


def test_missing_python_gets_advice_that_fits_the_options(client, tmp_path):
    if not isolates():
        pytest.skip("this machine has no isolation level `full`")
    write(tmp_path, {"root/file": "", "text": "no archive"})
    for options, python, end in (
        ({"image": tmp_path / "root"}, "missing", "the Python of the image, which is now `missing`"),
        ({"environment": "local"}, "/opt/missing", "the environment has no `/opt/missing`; leave out `python`"),
    ):
        with grey.Executor(client, options=grey.Options(**options), python=python) as executor:
            assert f"{end} (hint" in str(executor.submit(abs, 1).exception(60))
    with grey.Executor(client, options=grey.Options(image=tmp_path / "text")) as executor:
        assert "python=" not in str(executor.submit(abs, 1).exception(60))


def test_isolated_call_does_not_take_a_python_that_it_cannot_see(client, monkeypatch):
    builder = tasks.TaskBuilder(client, None, bundle.Bundle())
    setup = Series(client.transport, [grey.Options(network="none")], builder.interpreter).take().setup
    for program, expected in (("/tmp/venv/bin/python", f"python{VERSION}"), ("/usr/bin/python3", "/usr/bin/python3")):
        monkeypatch.setattr(sys, "executable", program)
        assert builder.python_of(setup) == expected
    assert "calls see only system directories" in builder.advice(setup)
