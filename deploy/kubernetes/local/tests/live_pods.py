"""The promises of both backends, checked with pods that answer each connection with their name."""

import json

from testcluster.state import Object
from testcluster.system import call, wait_for

from .support import ClusterCase

REGISTRY = "registry.example.com/team"
LISTEN = """use IO::Socket::INET;
my $socket = IO::Socket::INET->new(LocalPort => fork() ? 8000 : 9000, Listen => 16) or die;
while (my $peer = $socket->accept) { print $peer $ENV{HOSTNAME} }"""
CONNECT = """use IO::Socket::INET;
print join " ", map { my $s = IO::Socket::INET->new(PeerAddr => $_, Timeout => 2); $s && <$s> || "-" } @ARGV"""


class Pods(ClusterCase):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.cluster("up")
        cls.cluster("image", "/usr/bin/printenv", "1", "--registry", REGISTRY, "--env", "WORD=hello")

    def setUp(self) -> None:
        self.namespace = self.id().rpartition(".")[2].replace("_", "-")
        self.kubectl("create", "namespace", self.namespace)
        self.wait("serviceaccount/default", "create")

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.state.kubectl("--namespace", self.namespace, *arguments, stdin=stdin).strip()

    def wait(self, subject: str, condition: str) -> None:
        self.kubectl("wait", subject, f"--for={condition}", "--timeout=3m")

    def apply(self, kind: str, name: str, spec: Object, version: str = "v1") -> None:
        metadata = {"name": name, "labels": {"app": name.partition("-")[0]}}
        manifest = {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}
        self.kubectl("apply", "--filename=-", stdin=json.dumps(manifest))

    def policy(self, spec: Object) -> None:
        self.apply("NetworkPolicy", "policy", spec, "networking.k8s.io/v1")
        self.cluster("check")

    def pod(self, name: str, container: Object, **spec: object) -> None:
        containers = [{"name": "main", "image": f"{REGISTRY}/grey-worker:1"} | container]
        self.apply("Pod", name, {"containers": containers, "terminationGracePeriodSeconds": 1} | spec)

    def output(self, name: str, container: Object, **spec: object) -> str:
        self.pod(name, container, restartPolicy="Never", **spec)
        self.wait(f"pod/{name}", "jsonpath={.status.containerStatuses[0].state.terminated.reason}")
        return self.kubectl("logs", name)

    def listener(self, name: str) -> str:
        probe = {"tcpSocket": {"port": 8000}, "periodSeconds": 1}
        ports = [{"name": "web", "containerPort": 8000}]
        self.pod(name, {"command": ["perl", "-e", LISTEN], "ports": ports, "readinessProbe": probe})
        self.wait(f"pod/{name}", "condition=Ready")
        return self.kubectl("get", "pod", name, "--output=jsonpath={.status.podIP}")

    def answers(self, pod: str, *addresses: str) -> str:
        return self.kubectl("exec", pod, "--", "perl", "-e", CONNECT, *addresses)

    def test_server_image_runs_with_large_requests(self) -> None:
        resources = {"requests": {"cpu": "100", "memory": "500Gi"}}
        container = {"image": f"{REGISTRY}/grey:1", "args": ["WORD"], "resources": resources}
        self.assertEqual(self.output("large", container, nodeSelector={"grey-edge": "true"}), "hello")

    def test_volume_lives_as_long_as_its_claim(self) -> None:
        def append() -> str:
            claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
            self.apply("PersistentVolumeClaim", "data", claim)
            container = {
                "command": ["sh", "-c", "printf x >>/data/file && cat /data/file"],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }
            volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
            text = self.output("writer", container, volumes=volumes, securityContext={"fsGroup": 65532})
            self.kubectl("delete", "pod/writer")
            return text

        self.assertEqual([append(), append()], ["x", "xx"])
        self.kubectl("delete", "pvc/data")
        wait_for("the volume's removal", lambda: not self.kubectl("get", "pv", "--output=name"))
        self.assertEqual(append(), "x")

    def test_ingress_follows_pods_and_labels(self) -> None:
        server = self.listener("server")
        both = (f"{server}:8000", f"{server}:9000")
        self.listener("stranger")
        self.assertEqual(self.answers("stranger", *both), "server server")
        rule = {"from": [{"podSelector": {"matchLabels": {"app": "friend"}}}], "ports": [{"port": "web"}]}
        self.policy({"podSelector": {}, "ingress": [rule]})
        self.assertEqual(self.answers("stranger", *both), "- -")
        self.assertEqual(self.output("friend", {"command": ["perl", "-e", CONNECT, *both]}), "server -")
        self.kubectl("label", "--overwrite", "pod/stranger", "app=friend")
        self.cluster("check")
        self.assertEqual(self.answers("stranger", *both), "server -")

    def test_egress_applies_to_dns_and_services(self) -> None:
        ports = [{"name": f"p{port}", "port": port} for port in (8000, 9000)]
        self.apply("Service", "server", {"selector": {"app": "server"}, "ports": ports})
        self.listener("server")
        self.listener("client")
        both = ("server:8000", "server:9000")
        wait_for("the Service", lambda: self.answers("client", *both) == "server server")
        local = {"to": [{"podSelector": {}}], "ports": [{"port": 8500, "endPort": 9500}]}
        dns = {"to": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}}]}
        self.policy({"podSelector": {}, "policyTypes": ["Egress"], "egress": [local, dns]})
        self.assertEqual(self.answers("client", *both), "- server")
        self.policy({"podSelector": {}, "policyTypes": ["Egress"], "egress": [local]})
        impatient = {"options": [{"name": name, "value": "1"} for name in ("timeout", "attempts")]}
        self.assertEqual(self.output("late", {"command": ["perl", "-e", CONNECT, both[1]]}, dnsConfig=impatient), "-")

    def test_outside_reaches_only_the_proxy(self) -> None:
        def answers(*addresses: str) -> set[str]:
            return set(self.cluster("outside", "perl", "-e", CONNECT, *addresses).split())

        self.apply("Service", "web", {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "web"}]})
        pod = self.listener("web-a")
        self.listener("web-b")
        proxy = self.cluster("expose", f"{self.namespace}/web:80", "--name", "web.test")
        wait_for("both pods", lambda: answers(*["web.test:80"] * 16) == {"web-a", "web-b"})
        self.assertEqual(answers(f"{pod}:8000", f"web.{self.namespace}.svc.cluster.local:80"), {"-"})
        self.kubectl("delete", "pod/web-a")
        wait_for("the remaining pod", lambda: answers(*[proxy] * 16) == {"web-b"})
        for excepted, expected in (("192.0.2.0/25", "-"), ("192.0.2.128/25", "web-b")):
            block = {"cidr": "192.0.2.0/24", "except": [excepted]}
            self.policy({"podSelector": {}, "ingress": [{"from": [{"ipBlock": block}]}]})
            self.assertEqual(answers(proxy), {expected})
        self.assert_fails("has no TCP port 81", "expose", f"{self.namespace}/web:81")
        self.assert_fails("already leads to another Service", "expose", "kube-system/kube-dns:53", "--port=80")

    def test_check_finds_a_default_route(self) -> None:
        self.cluster("run", "ip", "route", "add", "default", "dev", "lo")
        self.addCleanup(self.cluster, "run", "ip", "route", "delete", "default")
        self.assert_fails("has a route out", "check")

    def test_run_behaves_like_the_command(self) -> None:
        self.assertEqual(call(*self.command("run", "cat"), stdin="input"), "input")
        self.assert_fails("v5.", "run", "sh", "-c", "kustomize version >&2 && kubectl get nodes && exit 7", status=7)

    def test_second_up_leaves_the_cluster_alone(self) -> None:
        self.assert_fails("already has a cluster", "up")
        self.assertIn("no route out", self.cluster("run", *self.command("check")))
