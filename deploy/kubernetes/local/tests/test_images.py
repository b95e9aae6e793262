"""The test cluster's images follow the real Dockerfile."""

import os
import tarfile
import tempfile
import unittest
from pathlib import Path

from testcluster import images
from testcluster.commands import CHECKOUT
from testcluster.system import Failure


class Images(unittest.TestCase):
    def setUp(self) -> None:
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "file"

    def test_dockerfile_of_the_project_is_understood(self) -> None:
        server, worker = images.of_grey(CHECKOUT, self.file, "example.com:5000/team", ["1"])
        self.assertEqual((server.names, server.on_base), (["example.com:5000/team/grey:1"], False))
        self.assertEqual((worker.names, worker.on_base), (["example.com:5000/team/grey-worker:1"], True))
        self.assertIn("/usr/local/bin/grey-join", worker.files)
        for image in (server, worker):
            self.assertEqual(image.files[image.config["Entrypoint"][0]], self.file)

    def test_other_instructions_are_refused(self) -> None:
        for line in ("RUN true", "FROM alpine AS b", "COPY --chmod=700 grey /", "COPY absent /", "ENV A=$B", "CMD a"):
            self.file.write_text(f"FROM scratch AS a\n{line}\n")
            with self.assertRaises(Failure) as raised:
                images.read_stages(self.file, {"grey": self.file})
            self.assertIn(line, str(raised.exception))

    def test_layer_is_reproducible_and_keeps_the_symlinks_into_usr(self) -> None:
        self.file.write_text("#!/bin/sh\n")
        layer, files = self.file.with_name("layer"), {"/bin/tool": self.file}
        first = images.write_layer(layer, files).read_bytes()
        os.utime(self.file, (1, 1))
        self.assertEqual(images.write_layer(layer, files).read_bytes(), first)
        with tarfile.open(layer) as archive:
            self.assertEqual(archive.getmember("bin").linkname, "usr/bin")
            self.assertEqual(archive.getmember("usr/bin/tool").mode, 0o755)
