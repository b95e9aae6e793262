"""The backend that runs the node in Docker, with kind. It follows kind's documentation, and has never been run."""

import json
from pathlib import Path

from . import images, tools
from .state import API_URL, POD_RANGE, SERVICE_RANGE, Cluster
from .system import call, require

# The digest decides, so change it together with the version.
NODE_IMAGE = f"kindest/node:v{tools.KUBERNETES}@sha256:08497ee19eace7b4b5348db5c6a1591d7752b164530a36f855cb0f2bdcbadd48"
CONFIG = {
    "apiVersion": "kind.x-k8s.io/v1alpha4",
    "kind": "Cluster",
    "networking": {"podSubnet": POD_RANGE, "serviceSubnet": SERVICE_RANGE},
    # For manifests/capacity.yaml.
    "featureGates": {"MutatingAdmissionPolicy": True},
    "runtimeConfig": {"admissionregistration.k8s.io/v1beta1": "true"},
}


def install() -> Path:
    require("docker", "kind")

    def fill(directory: Path) -> None:
        tools.from_conda(directory, [])
        container = call("docker", "create", images.BASE).strip()
        try:
            call("docker", "export", "--output", directory / "base.tar", container)
        finally:
            call("docker", "rm", container)

    return tools.provide([images.BASE], fill)


def selection(cluster: Cluster) -> list[str]:
    return [f"--name={cluster.setting('name')}", f"--kubeconfig={cluster / 'kubeconfig'}"]


def start(cluster: Cluster, memory: str) -> None:
    name = cluster.setting("name")
    options = (f"--image={NODE_IMAGE}", "--wait=5m", "--config=-")
    call("kind", "create", "cluster", *selection(cluster), *options, stdin=json.dumps(CONFIG))
    container = f"{name}-control-plane"
    call("docker", "update", f"--memory={memory}", f"--memory-swap={memory}", container)
    cluster.record("node", int(call("docker", "inspect", "--format={{.State.Pid}}", container)))
    # Commands run in the node's network, and so do not use the port that Docker publishes.
    cluster.kubectl("config", "set-cluster", f"kind-{name}", f"--server={API_URL}")
    # The node's image contains the images of its own pods, so that it needs no registry.
    call(*cluster.enter(), "ip", "route", "add", SERVICE_RANGE, "dev", "eth0")
    for family in ("-4", "-6"):
        if call(*cluster.enter(), "ip", family, "route", "show", "default"):
            call(*cluster.enter(), "ip", family, "route", "delete", "default")


def load(cluster: Cluster, archive: Path) -> None:
    call("kind", "load", "image-archive", archive, f"--name={cluster.setting('name')}")


def check(cluster: Cluster) -> str:
    cluster.kubectl("rollout", "status", "--namespace=kube-system", "daemonset/kindnet", "--timeout=1m")
    return "kind's network plug-in runs. The machine's settings were NOT checked, because Docker changes some."


def stop(cluster: Cluster) -> None:
    call("kind", "delete", "cluster", *selection(cluster))
