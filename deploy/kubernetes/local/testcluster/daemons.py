"""The configuration and the command lines of the node's daemons. They run in the cluster's directory."""

import json
import secrets
import shlex
from pathlib import Path

from .state import API_URL, NODE_ADDRESS, POD_RANGE, SERVICE_RANGE, Cluster, Object
from .system import call

PAUSE_IMAGE = "test-cluster/pause:local"
API_SERVICE_ADDRESS = "10.96.0.1"
# manifests/system.yaml gives it to the Service.
DNS_ADDRESS = "10.96.0.10"


def oom_score() -> int:
    """Daemons would lower their score, which needs CAP_SYS_RESOURCE and puts the user's programs at risk instead."""
    return int(Path("/proc/self/oom_score_adj").read_text())


def write_credentials(cluster: Cluster) -> None:
    names = f"subjectAltName=IP:127.0.0.1,IP:{NODE_ADDRESS},IP:{API_SERVICE_ADDRESS},DNS:kubernetes.default.svc"
    for name in ("api", "accounts"):
        call("openssl", "ecparam", "-genkey", "-noout", "-name", "prime256v1", "-out", cluster / f"config/{name}.key")
    subject = ("-subj", "/CN=test-cluster", "-addext", names, "-days", "365")
    call("openssl", "req", "-x509", *subject, "-key", "api.key", "-out", "api.crt", cwd=cluster / "config")
    token = secrets.token_hex()
    (cluster / "config/tokens.csv").write_text(f"{token},tester,tester,system:masters\n")
    entries = {
        "cluster": {"server": API_URL, "certificate-authority": str(cluster / "config/api.crt")},
        "user": {"token": token},
        "context": {"cluster": "test", "user": "test"},
    }
    lists = {f"{kind}s": [{"name": "test", kind: entry}] for kind, entry in entries.items()}
    kubeconfig = {"apiVersion": "v1", "kind": "Config", "current-context": "test", **lists}
    (cluster / "kubeconfig").write_text(json.dumps(kubeconfig))


def write_runtime(cluster: Cluster) -> None:
    cni = cluster / "cni"
    cni.mkdir()
    for name in ("loopback", "ptp", "host-local"):
        (cni / name).symlink_to(cluster.tools / "debian/usr/lib/cni" / name)
    (cni / "admit").write_text(f"#!/bin/sh\nexec {shlex.join(cluster.own_command('_admit'))}\n")
    (cni / "admit").chmod(0o755)
    addresses = {"type": "host-local", "subnet": POD_RANGE, "routes": [{"dst": "0.0.0.0/0"}]}
    plugins = [{"type": "ptp", "ipam": addresses}, {"type": "admit"}]
    (cni / "routed.conflist").write_text(json.dumps({"cniVersion": "1.0.0", "name": "routed", "plugins": plugins}))
    cri = 'plugins."io.containerd.grpc.v1.cri"'
    settings = {
        "version": 2,
        # The first would create /opt/containerd, and the second would load a module.
        "disabled_plugins": ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"],
        f"{cri}.sandbox_image": PAUSE_IMAGE,
        f"{cri}.restrict_oom_score_adj": True,
        # Profiles belong to the whole machine.
        f"{cri}.disable_apparmor": True,
        f"{cri}.cni.bin_dir": str(cni),
        f"{cri}.cni.conf_dir": str(cni),
    }
    lines = [f"{key} = {json.dumps(value)}\n" for key, value in settings.items()]
    (cluster / "config/containerd.toml").write_text("".join(lines))


def kubelet() -> Object:
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        # Only root can enter the node's network, and pods do not reach its loopback.
        "address": "127.0.0.1",
        "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDomain": "cluster.local",
        "clusterDNS": [DNS_ADDRESS],
        "resolvConf": "",
        "maxPods": 250,
        "failSwapOn": False,
        "protectKernelDefaults": True,
        "makeIPTablesUtilChains": False,
        "oomScoreAdj": oom_score(),
        "volumePluginDir": "/var/lib/volume-plugins",
        # No registry could bring back an image that was removed because the machine's disk is nearly full.
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {"nodefs.available": "0%"},
    }


def configure(cluster: Cluster) -> None:
    write_credentials(cluster)
    write_runtime(cluster)
    (cluster / "config/kubelet.json").write_text(json.dumps(kubelet()))


SERVERS = {
    "containerd": ["containerd", "--config=config/containerd.toml"],
    "etcd": ["etcd", "--data-dir=/var/lib/etcd", "--unsafe-no-fsync"],
    "kube-apiserver": [
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={NODE_ADDRESS}",
        f"--service-cluster-ip-range={SERVICE_RANGE}",
        "--tls-cert-file=config/api.crt",
        "--tls-private-key-file=config/api.key",
        "--token-auth-file=config/tokens.csv",
        "--authorization-mode=RBAC",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--service-account-key-file=config/accounts.key",
        "--service-account-signing-key-file=config/accounts.key",
        "--kubelet-preferred-address-types=Hostname",
        "--allow-privileged",
        # For manifests/capacity.yaml.
        "--feature-gates=MutatingAdmissionPolicy=true",
        "--runtime-config=admissionregistration.k8s.io/v1beta1=true",
    ],
}


def clients(cluster: Cluster) -> dict[str, list[str]]:
    """The daemons that need the API server."""
    alone = ["--leader-elect=false", "--secure-port=0"]
    flags = {
        "kube-scheduler": alone,
        "kube-controller-manager": [
            *alone,
            "--root-ca-file=config/api.crt",
            "--service-account-private-key-file=config/accounts.key",
            "--flex-volume-plugin-dir=/var/lib/volume-plugins",
        ],
        "kubelet": ["--config=config/kubelet.json", f"--node-ip={NODE_ADDRESS}", "--housekeeping-interval=30s"],
        # The size of the table of connections belongs to the whole machine.
        "kube-proxy": ["--proxy-mode=nftables", "--conntrack-max-per-core=0", f"--oom-score-adj={oom_score()}"],
    }
    commands = {name: [name, "--kubeconfig=kubeconfig", *rest] for name, rest in flags.items()}
    return commands | {name: cluster.own_command(f"_{name}") for name in ("policies", "volumes")}
