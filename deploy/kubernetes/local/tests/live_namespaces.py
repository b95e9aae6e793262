"""The backend `namespaces` reports its own faults, and leaves nothing behind."""

import json
import os
import signal
import subprocess

from testcluster import cgroups, containment, namespaces
from testcluster.state import identity
from testcluster.system import wait_for

from .support import ClusterCase


class Namespaces(ClusterCase):
    def setUp(self) -> None:
        self.addCleanup(self.cluster, "down")
        self.settings = containment.settings(self.state)

    def members(self) -> list[int]:
        files = [file for group in namespaces.groups(self.state) for file in group.rglob("cgroup.procs")]
        return sorted({int(pid) for file in files for pid in file.read_text().split()})

    def daemon(self, word: str) -> int:
        [pid] = subprocess.check_output(["pgrep", "--parent", str(self.state.pid("node")), "--full", word]).split()
        return int(pid)

    def assert_nothing_left(self, name: str, pids: list[int]) -> None:
        self.assertEqual([path for path in [*cgroups.plan(name), self.state.directory] if path.exists()], [])
        self.assertEqual([pid for pid in pids if identity(pid)], [])
        self.assertEqual(containment.settings(self.state), self.settings)

    def begin_up(self) -> subprocess.Popen[str]:
        up = self.enterContext(subprocess.Popen(self.command("up"), stderr=subprocess.PIPE, text=True))
        wait_for("the daemons", (self.state / "logs/kube-apiserver.log").exists)
        return up

    def test_down_cleans_up_after_a_killed_up(self) -> None:
        up = self.begin_up()
        up.kill()
        up.wait()
        name, pids = self.state.setting("name"), self.members()
        self.assertGreater(len(pids), 2)
        self.cluster("down")
        self.assert_nothing_left(name, pids)

    def test_failed_up_names_the_daemon_and_cleans_up(self) -> None:
        up = self.begin_up()
        name, pids = self.state.setting("name"), self.members()
        os.kill(self.daemon("^etcd"), signal.SIGKILL)
        self.assertIn("`etcd` has exited", up.communicate()[1])
        self.assertEqual(up.returncode, 1)
        self.assert_nothing_left(name, pids)

    def test_foreign_directory_is_kept(self) -> None:
        self.state.directory.mkdir()
        file = self.state / "thesis"
        file.touch()
        self.addCleanup(file.unlink)
        self.assert_fails("has other files", "up")
        self.cluster("down")
        self.assertTrue(file.exists())

    def test_check_reports_each_fault(self) -> None:
        self.cluster("up")
        self.cluster("expose", "kube-system/kube-dns:53")
        name = self.state.setting("name")
        pids = self.members() + [self.state.pid(file.name) for file in (self.state / "processes").iterdir()]
        policy = {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": "rare"},
            "spec": {"podSelector": {}, "ingress": [{"ports": [{"protocol": "SCTP"}]}]},
        }
        self.state.kubectl("create", "--filename=-", stdin=json.dumps(policy))
        self.assert_fails("NetworkPolicy default/rare", "check")
        # The test changes the record, because it must not change the machine.
        record = self.state / "machine.json"
        self.assertIn("/proc/sys/vm/overcommit_memory", record.read_text())
        record.write_text(json.dumps({"/proc/sys/vm/overcommit_memory": "other"}))
        self.assert_fails("overcommit_memory: 'other' became", "check")
        node = self.state.pid("node")
        os.kill(self.daemon("_policies$"), signal.SIGKILL)
        wait_for("the node to exit", lambda: not identity(node))
        self.assert_fails("`policies` has exited", "check")
        self.cluster("down")
        self.assert_nothing_left(name, pids)
