"""The rule that tells whether a file has changed."""

from __future__ import annotations

import importlib
import io
import mmap
import os
import sys
import time
import zipfile

import pytest
from local_files import settle, write, write_in_disguise

from grey.files import stamps
from grey.files.evidence import Evidence, hashed
from grey.files.switches import switch
from grey.shipping.bundle import Bundle


def is_reliable(path):
    return Evidence().read(os.fsencode(path), hashed)[2]


def test_stamp_is_reliable_only_after_its_tick_and_without_a_writer(tmp_path, monkeypatch):
    path = tmp_path / "file"
    path.write_text("1")
    with path.open("r+b") as file:
        mapped = mmap.mmap(file.fileno(), 1)
    settle(tmp_path)
    assert not is_reliable(path)
    mapped.close()
    assert is_reliable(path)
    monkeypatch.setattr(time, "time_ns", lambda: path.stat().st_ctime_ns + stamps.FINE_TICK_NS)
    assert not is_reliable(path)


def test_stamp_is_not_reliable_after_a_change_while_the_file_is_read(tmp_path):
    write(tmp_path, {"file": "1"})
    settle(tmp_path)
    assert not Evidence().read(os.fsencode(tmp_path / "file"), lambda _: (write(tmp_path, {"file": "2"}), ""))[2]


@pytest.mark.parametrize(
    ("kind", "age_s", "expected"), [("other", 59, False), ("other", 61, True), ("unstamped", 10**6, False)]
)
def test_stamp_on_a_file_server_needs_a_minute_and_one_in_memory_never_counts(monkeypatch, kind, age_s, expected):
    with open(os.memfd_create("file"), "rb") as file:
        assert stamps.file_system_of(file.fileno()) == "unstamped"
        status = os.fstat(file.fileno())
        monkeypatch.setattr(time, "time_ns", lambda: status.st_ctime_ns + age_s * stamps.SECOND_NS)
        assert stamps.is_reliable(file.fileno(), status, kind) == expected


def test_evidence_sees_each_write_through_a_memory_map(tmp_path):
    (path := tmp_path / "file").write_text("0")
    with path.open("r+b") as file, mmap.mmap(file.fileno(), 1) as mapped:
        for letter in b"ABC":
            settle(tmp_path)
            (evidence := Evidence()).read(os.fsencode(path), hashed)
            assert evidence.holds()
            mapped[0] = letter
            assert not evidence.holds()


def test_switch_is_on_unless_it_says_no(monkeypatch):
    for value, expected in {"": False, "0": False, "False": False, "no": False, "OFF": False, "1": True}.items():
        monkeypatch.setenv("SWITCH", value)
        assert (switch(None, "SWITCH"), switch(not expected, "SWITCH")) == (expected, not expected)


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
