"""Calls the `cluster` command as a user does."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from testcluster.state import Cluster
from testcluster.system import HOME, Argument, call


class ClusterCase(unittest.TestCase):
    state: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        scratch = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="test-cluster-"))
        cls.state = Cluster(Path(scratch).resolve() / "cluster")
        cls.addClassCleanup(cls.cluster, "down")

    @classmethod
    def command(cls, *arguments: Argument) -> list[Argument]:
        return [HOME / "cluster", "--dir", cls.state.directory, *arguments]

    @classmethod
    def cluster(cls, *arguments: Argument) -> str:
        return call(*cls.command(*arguments)).strip()

    def assert_fails(self, message: str, *arguments: Argument, status: int = 1) -> None:
        done = subprocess.run(self.command(*arguments), capture_output=True, text=True, check=False)
        self.assertIn(message, done.stderr)
        self.assertEqual(done.returncode, status)
