"""Translates NetworkPolicies to nftables. Pods are routed, so each of their packets passes the node's hooks."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_network

from .state import POD_RANGE, Object
from .system import Failure

TABLE = "ip policies"
# A pod's status gets its address only after its first container has started, which is too late.
ADDRESS_ANNOTATION = "test-cluster/address"
COLLECTIONS = ("/api/v1/namespaces", "/api/v1/pods", "/apis/networking.k8s.io/v1/networkpolicies")


@dataclass(frozen=True)
class Direction:
    name: str
    peers_key: str
    own: str
    other: str


DIRECTIONS = (Direction("egress", "to", "saddr", "daddr"), Direction("ingress", "from", "daddr", "saddr"))


@dataclass(frozen=True)
class Pod:
    address: str
    namespace: str
    labels: dict[str, str]
    namespace_labels: dict[str, str]
    ports: list[tuple[str, str, int]]


def connected(namespaces: Sequence[Object], pods: Sequence[Object]) -> Iterator[Pod]:
    labels = {item["metadata"]["name"]: item["metadata"].get("labels", {}) for item in namespaces}
    for pod in pods:
        meta, spec = pod["metadata"], pod["spec"]
        address = meta.get("annotations", {}).get(ADDRESS_ANNOTATION)
        if address and meta["namespace"] in labels:
            ports = [
                (port.get("name", ""), port.get("protocol", "TCP"), port["containerPort"])
                for container in spec["containers"] + spec.get("initContainers", [])
                for port in container.get("ports", [])
            ]
            yield Pod(address, meta["namespace"], meta.get("labels", {}), labels[meta["namespace"]], ports)


def only(kind: str, found: Iterable[str], *known: str) -> None:
    if unknown := sorted(set(found) - set(known)):
        raise Failure(f"the {kind} {', '.join(unknown)} is not supported, only {', '.join(known)}")


def selects(selector: Object, labels: dict[str, str]) -> bool:
    only("field", selector, "matchLabels", "matchExpressions")
    results = [labels.get(key) == value for key, value in selector.get("matchLabels", {}).items()]
    for term in selector.get("matchExpressions", []):
        exists, listed = term["key"] in labels, labels.get(term["key"]) in term.get("values", [])
        outcomes = {"In": listed, "NotIn": not listed, "Exists": exists, "DoesNotExist": not exists}
        only("operator", [term["operator"]], *outcomes)
        results.append(outcomes[term["operator"]])
    return all(results)


def among(side: str, pods: Iterable[Pod]) -> list[str]:
    """One match for the pods, or none without pods: nftables has no empty set."""
    addresses = sorted({pod.address for pod in pods})
    return [f"ip {side} {{ {', '.join(addresses)} }}"] if addresses else []


def peer_matches(peer: Object, side: str, namespace: str, pods: Sequence[Pod]) -> list[str]:
    only("field", peer, "ipBlock", "namespaceSelector", "podSelector")
    if block := peer.get("ipBlock"):
        only("field", block, "cidr", "except")
        inside, *outside = (ip_network(cidr, strict=False) for cidr in [block["cidr"], *block.get("except", [])])
        terms = [f"ip {side} {inside}", *(f"ip {side} != {cidr}" for cidr in outside)]
        # The cluster routes no IPv6.
        return [" ".join(terms)] if inside.version == 4 else []
    if "namespaceSelector" in peer:
        scope = [pod for pod in pods if selects(peer["namespaceSelector"], pod.namespace_labels)]
    else:
        scope = [pod for pod in pods if pod.namespace == namespace]
    return among(side, (pod for pod in scope if selects(peer.get("podSelector", {}), pod.labels)))


def port_matches(entry: Object, pods: Sequence[Pod]) -> list[str]:
    only("field", entry, "protocol", "port", "endPort")
    protocol, port = entry.get("protocol", "TCP"), entry.get("port")
    only("protocol", [protocol], "TCP", "UDP")
    if port is None:
        return [f"ip protocol {protocol.lower()}"]
    if isinstance(port, int):
        last = entry.get("endPort", port)
        return [f"{protocol.lower()} dport {port}" + (f"-{last}" if last > port else "")]
    # The receiving pod gives a name its number.
    return [
        f"ip daddr {pod.address} {protocol.lower()} dport {number}"
        for pod in pods
        for name, carrier, number in pod.ports
        if (name, carrier) == (port, protocol)
    ]


def effect(policy: Object, direction: Direction, pods: Sequence[Pod]) -> tuple[list[Pod], list[str]]:
    """The pods that a policy isolates in one direction, and the packets that it allows them."""
    spec, namespace = policy["spec"], policy["metadata"]["namespace"]
    only("field", spec, "podSelector", "policyTypes", "ingress", "egress")
    if direction.name.capitalize() not in spec["policyTypes"]:
        return [], []
    subjects = [pod for pod in pods if pod.namespace == namespace and selects(spec.get("podSelector", {}), pod.labels)]
    allowed = []
    for rule in spec.get(direction.name, []):
        only("field", rule, direction.peers_key, "ports")
        # An empty list allows everything, unlike a list whose entries match nothing.
        peers, ports = [""], [""]
        if entries := rule.get(direction.peers_key):
            peers = [found for entry in entries for found in peer_matches(entry, direction.other, namespace, pods)]
        if entries := rule.get("ports"):
            ports = [found for entry in entries for found in port_matches(entry, pods)]
        for own in among(direction.own, subjects):
            allowed += [" ".join(filter(None, (own, peer, port))) for peer in peers for port in ports]
    return subjects, allowed


def translate(
    namespaces: Sequence[Object], pod_objects: Sequence[Object], policies: Sequence[Object]
) -> tuple[str, list[str]]:
    """Returns a script that replaces the table atomically, and a message for each refused policy."""
    pods = list(connected(namespaces, pod_objects))
    refusals = set()
    chains = {}
    for direction in DIRECTIONS:
        isolated, allowed = [], []
        for policy in policies:
            namespace, name = policy["metadata"]["namespace"], policy["metadata"]["name"]
            try:
                subjects, matches = effect(policy, direction, pods)
            except (Failure, ValueError) as error:
                refusals.add(f"the NetworkPolicy {namespace}/{name} isolates its whole namespace, because {error}")
                subjects, matches = [pod for pod in pods if pod.namespace == namespace], []
            isolated += subjects
            allowed += matches
        allowed += among(direction.own, (pod for pod in pods if pod not in isolated))
        # A pod always reaches itself, also through a Service.
        allowed += [f"ip saddr {pod.address} ip daddr {pod.address}" for pod in pods]
        rules = [f"{match} return" for match in sorted(set(allowed))]
        chains[f"pod_{direction.name}"] = [*rules, f"ip {direction.own} {POD_RANGE} drop"]
    # The hook `output` has no rules, because a node always reaches its pods.
    common = ["ct state established,related accept", "jump pod_egress"]
    chains["to_node"] = ["type filter hook input priority 0", "iif lo accept", *common]
    chains["through_node"] = ["type filter hook forward priority 0", *common, "jump pod_ingress"]
    lines = [f"add table {TABLE}", f"delete table {TABLE}", f"table {TABLE} {{"]
    for name, rules in chains.items():
        lines += [f"  chain {name} {{", *(f"    {rule};" for rule in rules), "  }"]
    return "\n".join([*lines, "}\n"]), sorted(refusals)
