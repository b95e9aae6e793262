"""The corners of NetworkPolicies that are easy to get wrong. `live_pods` sends real packets."""

import unittest

from testcluster import policies
from testcluster.state import Object

# Letters stand for addresses.
SERVER = policies.Pod("S", "home", {"app": "server"}, {}, [("web", "TCP", 80)])
PODS = [
    SERVER,
    policies.Pod("A", "home", {"app": "client"}, {}, []),
    policies.Pod("B", "away", {"app": "client"}, {"trusted": "yes"}, []),
    policies.Pod("C", "away", {}, {"trusted": "yes"}, []),
]
EGRESS, INGRESS = policies.DIRECTIONS
CLIENTS: Object = {"podSelector": {"matchLabels": {"app": "client"}}}
TRUSTED: Object = {"namespaceSelector": {"matchLabels": {"trusted": "yes"}}}


def policy(*rules: Object) -> Object:
    spec = {"podSelector": {"matchLabels": SERVER.labels}, "policyTypes": ["Ingress"], "ingress": rules}
    return {"metadata": {"namespace": "home", "name": "test"}, "spec": spec}


def allowed(rule: Object) -> list[str]:
    return [match.removeprefix("ip daddr { S }").strip() for match in policies.effect(policy(rule), INGRESS, PODS)[1]]


class Translation(unittest.TestCase):
    def test_policy_isolates_only_in_its_directions(self) -> None:
        self.assertEqual(policies.effect(policy(), INGRESS, PODS), ([SERVER], []))
        self.assertEqual(policies.effect(policy(), EGRESS, PODS), ([], []))

    def test_selectors_of_one_peer_intersect_and_peers_add_up(self) -> None:
        self.assertEqual(allowed({"from": [CLIENTS | TRUSTED]}), ["ip saddr { B }"])
        self.assertEqual(allowed({"from": [CLIENTS, TRUSTED]}), ["ip saddr { A }", "ip saddr { B, C }"])

    def test_empty_list_allows_all_but_entry_without_match_allows_nothing(self) -> None:
        self.assertEqual(allowed({"from": [], "ports": []}), [""])
        self.assertEqual(allowed({"from": [{"podSelector": {"matchLabels": {"app": "none"}}}]}), [])
        self.assertEqual(allowed({"from": [{"ipBlock": {"cidr": "::/0"}}]}), [])
        self.assertEqual(allowed({"ports": [{"port": "web", "protocol": "UDP"}]}), [])

    def test_operators_treat_a_missing_label_as_kubernetes_does(self) -> None:
        for operator, pods in {"In": "A, B", "NotIn": "C, S", "Exists": "A, B, S", "DoesNotExist": "C"}.items():
            selector = {"matchExpressions": [{"key": "app", "operator": operator, "values": ["client"]}]}
            peer = {"namespaceSelector": {}, "podSelector": selector}
            self.assertEqual(allowed({"from": [peer]}), [f"ip saddr {{ {pods} }}"])

    def test_unknown_field_is_refused_and_allows_nothing(self) -> None:
        metadata = {"namespace": "home", "annotations": {policies.ADDRESS_ANNOTATION: "S"}}
        cluster = [{"metadata": {"name": "home"}}], [{"metadata": metadata, "spec": {"containers": []}}]
        self.assertIn("ip daddr { S } return", policies.translate(*cluster, [])[0])
        script, [refusal] = policies.translate(*cluster, [policy({"from": [{"nodeSelector": {}}]})])
        self.assertRegex(refusal, "home/test .* nodeSelector is not supported")
        self.assertNotIn("ip daddr { S } return", script)
