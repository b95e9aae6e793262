"""The jobs of a network plug-in and a storage driver: enforcing policies, and making volumes."""

import json
import os
import shutil
import sys
import threading
import time
from collections.abc import Callable, Sequence

from . import policies
from .api import Api
from .state import Cluster, Object
from .system import Failure, call, publish, wait_for

RETRY_INTERVAL_S = 1
PROVISIONER = "test-cluster/directories"
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"
VOLUMES = "/api/v1/persistentvolumes"


def follow(api: Api, paths: Sequence[str], reconcile: Callable[..., None]) -> None:
    """Calls `reconcile` with the collections whenever one of them has changed, and again if it fails."""
    latest: dict[str, list[Object]] = {}
    changed = threading.Event()

    def watch(path: str) -> None:
        while True:
            try:
                for items in api.watch(path):
                    latest[path] = items
                    changed.set()
            except Failure as error:
                print(error, file=sys.stderr)
                time.sleep(RETRY_INTERVAL_S)

    for path in paths:
        threading.Thread(target=watch, args=[path], daemon=True).start()
    while changed.wait():
        changed.clear()
        try:
            if len(latest) == len(paths):
                reconcile(*(latest[path] for path in paths))
        except Failure as error:
            print(error, file=sys.stderr)
            time.sleep(RETRY_INTERVAL_S)
            changed.set()


def enforce_policies(cluster: Cluster) -> None:
    applied = cluster / "policies.nft"
    applied.touch()

    def reconcile(*collections: list[Object]) -> None:
        script, refusals = policies.translate(*collections)
        if script != applied.read_text():
            call("nft", "--file", "-", stdin=script)
            publish(applied, script)
            sys.stderr.writelines(f"{refusal}\n" for refusal in refusals)

    follow(Api(cluster), policies.COLLECTIONS, reconcile)


def admit_pod(cluster: Cluster) -> None:
    """A chained CNI plug-in that delays a pod until the rules know it, so that they judge even its first packet."""
    request = json.load(sys.stdin)
    if os.environ["CNI_COMMAND"] != "ADD":
        return
    pod = dict(pair.split("=", 1) for pair in os.environ["CNI_ARGS"].split(";"))
    address = request["prevResult"]["ips"][0]["address"].partition("/")[0]
    patch = {"metadata": {"uid": pod["K8S_POD_UID"], "annotations": {policies.ADDRESS_ANNOTATION: address}}}
    Api(cluster).send("PATCH", f"/api/v1/namespaces/{pod['K8S_POD_NAMESPACE']}/pods/{pod['K8S_POD_NAME']}", patch)
    wait_for(f"rules for {address}", lambda: address in (cluster / "policies.nft").read_text().split(), timeout_s=30)
    json.dump(request["prevResult"], sys.stdout)


def volume_for(claim: Object, name: str, path: str) -> Object:
    any_node = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}
    return {
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: PROVISIONER}},
        "spec": {
            "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
            "storageClassName": claim["spec"]["storageClassName"],
            "accessModes": claim["spec"]["accessModes"],
            "capacity": claim["spec"]["resources"]["requests"],
            "persistentVolumeReclaimPolicy": "Delete",
            # Unlike `hostPath`, this kind honours `fsGroup`, as a disk does.
            "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        },
    }


def provide_volumes(cluster: Cluster) -> None:
    api = Api(cluster)

    def ours(items: list[Object], annotation: str) -> list[Object]:
        return [item for item in items if item["metadata"].get("annotations", {}).get(annotation) == PROVISIONER]

    def reconcile(claims: list[Object], volumes: list[Object]) -> None:
        existing = {volume["metadata"]["name"]: volume for volume in ours(volumes, PROVISIONED_BY)}
        for claim in ours(claims, "volume.kubernetes.io/storage-provisioner"):
            name = f"pvc-{claim['metadata']['uid']}"
            if name not in existing and not claim["spec"].get("volumeName"):
                directory = cluster / f"volumes/{name}"
                directory.mkdir(parents=True, exist_ok=True)
                api.send("POST", VOLUMES, volume_for(claim, name, str(directory)))
        for name, volume in existing.items():
            unwanted = volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
            if unwanted and volume["status"]["phase"] == "Released" and "deletionTimestamp" not in volume["metadata"]:
                shutil.rmtree(cluster / f"volumes/{name}", ignore_errors=True)
                api.send("DELETE", f"{VOLUMES}/{name}")

    follow(api, ["/api/v1/persistentvolumeclaims", VOLUMES], reconcile)
