"""Changes that the size and the time of a file do not show. The crate `grey-files` tests the rule for stamps."""

from __future__ import annotations

import importlib
import io
import os
import sys
import zipfile

import pytest
from local_files import read, settle, write, write_in_disguise

import grey
from grey.shipping.bundle import Bundle


@pytest.mark.parametrize("is_settled", [False, True])
def test_call_gets_the_edit_of_a_file_that_keeps_its_size_and_time(client, tmp_path, is_settled):
    with grey.Executor(client, options=grey.Options(project=tmp_path)) as executor:
        calls = []
        for text in "123":
            write_in_disguise(tmp_path / "c", text)
            if is_settled:
                settle(tmp_path)
            calls.append(executor.submit(read, "c"))
        assert [call.result(60) for call in calls] == list("123")


def test_call_gets_each_write_to_a_file_that_stays_open(client, tmp_path):
    options = grey.Options(project=tmp_path)
    with grey.Executor(client, options=options) as executor, (tmp_path / "c").open("wb", buffering=0) as file:
        calls = []
        for text in "123":
            os.pwrite(file.fileno(), text.encode(), 0)
            settle(tmp_path)
            calls += [executor.submit(read, "c") for _ in range(2)]
        assert [call.result(60) for call in calls] == list("112233")


def test_bundle_has_the_edit_of_a_module_that_keeps_its_size_and_time(tmp_path, monkeypatch):
    write(tmp_path, {"disguised/__init__.py": ""})
    monkeypatch.syspath_prepend(tmp_path)
    importlib.import_module("disguised")
    bundle = Bundle()
    try:
        for source in ("K = 1", "K = 2"):
            write_in_disguise(tmp_path / "disguised/late.py", source)
            settle(tmp_path)
            assert zipfile.ZipFile(io.BytesIO(bundle.files()[1].content)).read("disguised/late.py") == source.encode()
        assert bundle.files() is bundle.files()
    finally:
        del sys.modules["disguised"]
