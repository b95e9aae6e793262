//! Sets of pods, through `kubectl` with its present context.

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::wait_for;
use super::engine::{
    EDGE, Engine, GREEN_SERVERS, Node, Operator, PREVIOUS_VERSION, SERVERS, Set, answer_of, tag_of, with_tag,
};
use crate::process::{output_of, text_of};

/// Selects all pods of Grey in a namespace.
const ALL: &str = "app.kubernetes.io/name=grey,app.kubernetes.io/component!=admin";
/// Separates copies from the set that they were made of.
const INSTANCE: &str = "app.kubernetes.io/instance";
/// Time for a server's pod to start again.
const POD_LIMIT: Duration = Duration::from_secs(60);
/// Metadata that a new object must not have.
const OF_ONE_OBJECT: [&str; 7] =
    ["uid", "resourceVersion", "creationTimestamp", "generation", "managedFields", "annotations", "selfLink"];

pub struct Kubernetes {
    namespace: String,
}

fn kind(set: &str) -> &'static str {
    match set {
        SERVERS | GREEN_SERVERS => "statefulset",
        EDGE => "daemonset",
        _ => "deployment",
    }
}

fn image(template: &Value) -> &str {
    template["spec"]["containers"][0]["image"].as_str().unwrap_or_default()
}

/// The set of a pod, from its owner. A Deployment owns pods through a ReplicaSet, whose name ends with a hash.
fn set_of(pod: &Value) -> Option<String> {
    let owner = pod["metadata"]["ownerReferences"][0]["name"].as_str()?;
    let hash = pod["metadata"]["labels"]["pod-template-hash"].as_str();
    Some(
        hash.and_then(|hash| owner.strip_suffix(hash))
            .map_or(owner, |name| name.trim_end_matches('-'))
            .to_owned(),
    )
}

fn nodes_in(pods: &Value) -> Vec<Node> {
    let pods = pods["items"].as_array().into_iter().flatten();
    let node = |pod: &Value| {
        let name = pod["metadata"]["name"].as_str()?.to_owned();
        let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let main = pod["spec"]["containers"][0]["name"].as_str()?;
        let mut containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
        let status = containers.find(|status| status["name"] == main).cloned().unwrap_or_default();
        Some(Node {
            name,
            set: set_of(pod)?,
            version: tag_of(pod["spec"]["containers"][0]["image"].as_str()?).to_owned(),
            is_ready: conditions.into_iter().any(|one| one["type"] == "Ready" && one["status"] == "True"),
            restarts: status["restartCount"].as_u64().and_then(|count| count.try_into().ok()).unwrap_or(0),
            last_exit: status["lastState"]["terminated"]["exitCode"].as_i64(),
        })
    };
    pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()).filter_map(node).collect()
}

/// Containers with another tag, by name: a patch changes nothing else of them.
fn retagged(template: &Value, version: &str) -> Value {
    let containers = |kind: &str| {
        let all = template["spec"][kind].as_array().into_iter().flatten();
        let changed = all.map(|container| {
            let image = with_tag(container["image"].as_str().unwrap_or_default(), version);
            json!({"name": container["name"], "image": image})
        });
        changed.collect::<Vec<_>>()
    };
    json!({"initContainers": containers("initContainers"), "containers": containers("containers")})
}

/// Sets a variable of a container, or adds it. A variable may only refer to earlier ones, so that a new one comes first.
fn set_variable(container: &mut Value, name: &str, value: &str) {
    let Some(variables) = container.get_mut("env").and_then(Value::as_array_mut) else { return };
    let variable = json!({"name": name, "value": value});
    match variables.iter_mut().find(|known| known["name"] == name) {
        Some(known) => *known = variable,
        None => variables.insert(0, variable),
    }
}

/// A new set like another one.
fn copied(like: &Value, to: &str, version: &str, size: u32, track: &str) -> Value {
    let mut object = like.clone();
    if let Some(whole) = object.as_object_mut() {
        whole.remove("status");
    }
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|key, _| !OF_ONE_OBJECT.contains(&key.as_str()));
    }
    object["metadata"]["name"] = json!(to);
    let spec = &mut object["spec"];
    spec["replicas"] = json!(size);
    spec["selector"]["matchLabels"][INSTANCE] = json!(to);
    spec["template"]["metadata"]["labels"][INSTANCE] = json!(to);
    if !spec["updateStrategy"]["rollingUpdate"].is_null() {
        spec["updateStrategy"]["rollingUpdate"]["partition"] = json!(0);
    }
    for claim in spec.get_mut("volumeClaimTemplates").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(claim) = claim.as_object_mut() {
            claim.remove("status");
        }
    }
    for kind in ["initContainers", "containers"] {
        for container in
            spec["template"]["spec"].get_mut(kind).and_then(Value::as_array_mut).into_iter().flatten()
        {
            let image = with_tag(container["image"].as_str().unwrap_or_default(), version);
            container["image"] = json!(image);
            match container["name"].as_str() {
                Some("server") => set_variable(container, "GREY_SPARE", "true"),
                Some("worker") => set_variable(container, "GREY_TRACK", track),
                _ => {}
            }
        }
    }
    object
}

impl Kubernetes {
    pub fn new(namespace: &str) -> Kubernetes {
        Kubernetes { namespace: namespace.to_owned() }
    }

    fn kubectl(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(["--namespace", &self.namespace]).args(arguments).stdin(Stdio::null());
        command
    }

    fn run(&self, arguments: &[&str]) -> Result<(), String> {
        output_of(&mut self.kubectl(arguments)).map(drop)
    }

    fn json(&self, arguments: &[&str]) -> Result<Value, String> {
        let output = output_of(&mut self.kubectl(arguments))?;
        if output.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&output).map_err(|error| format!("kubectl prints no JSON: {error}"))
    }

    /// A set as Kubernetes has it, or null.
    fn object(&self, set: &str) -> Result<Value, String> {
        self.json(&["get", kind(set), set, "--ignore-not-found", "--output", "json"])
    }

    fn patch(&self, set: &str, change: &Value) -> Result<(), String> {
        self.run(&["patch", kind(set), set, "--type", "strategic", "--patch", &change.to_string()])
    }

    fn hold(&self, set: &str, from: u32) -> Result<(), String> {
        let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": from}});
        self.patch(set, &json!({"spec": {"updateStrategy": strategy}}))
    }

    /// Starts a server's pod again, with an empty disk if its state is wrong, and waits until it is ready.
    fn restart(&self, server: &str, wrong: bool) -> Result<(), String> {
        if wrong {
            self.run(&["delete", "pvc", &format!("data-{server}"), "--wait=false"])?;
        }
        self.run(&["delete", "pod", server])?;
        wait_for(&format!("{server} is ready"), POD_LIMIT, || {
            Ok(self.nodes()?.iter().any(|node| node.name == server && node.is_ready).then_some(()))
        })
    }
}

impl Operator for Kubernetes {
    fn operate(&self, script: &str) -> Result<String, String> {
        answer_of(&mut self.kubectl(&["exec", "deploy/grey-admin", "--", "sh", "-c", script]))
    }
}

impl Engine for Kubernetes {
    fn nodes(&self) -> Result<Vec<Node>, String> {
        self.json(&["get", "pods", "--selector", ALL, "--output", "json"]).map(|pods| nodes_in(&pods))
    }

    fn set(&self, set: &str) -> Result<Option<Set>, String> {
        let object = self.object(set)?;
        if object.is_null() {
            return Ok(None);
        }
        // A DaemonSet has as many pods as there are nodes for it.
        let size =
            object["spec"]["replicas"].as_u64().or(object["status"]["desiredNumberScheduled"].as_u64());
        let size = size.and_then(|size| size.try_into().ok()).unwrap_or(0);
        Ok(Some(Set { version: tag_of(image(&object["spec"]["template"])).to_owned(), size }))
    }

    fn copy(&self, from: &str, to: &str, version: &str, size: u32, track: &str) -> Result<(), String> {
        let object = copied(&self.object(from)?, to, version, size, track);
        let file = std::env::temp_dir().join(format!("{to}-{}.json", std::process::id()));
        crate::process::write(&file, object.to_string().as_bytes())?;
        let created = self.run(&["create", "--filename", &file.to_string_lossy()]);
        // It has no secret, and the next call replaces it.
        let _ = std::fs::remove_file(&file);
        created
    }

    fn resize(&self, set: &str, size: u32) -> Result<(), String> {
        self.run(&["scale", kind(set), set, &format!("--replicas={size}")])
    }

    fn update(&self, set: &str, version: &str, from: u32) -> Result<(), String> {
        let object = self.object(set)?;
        let mut change =
            json!({"spec": {"template": {"spec": retagged(&object["spec"]["template"], version)}}});
        if kind(set) == "statefulset" {
            let strategy = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": from}});
            change["spec"]["updateStrategy"] = strategy;
        }
        self.patch(set, &change)
    }

    fn undo(&self, set: &str, wrong_server: Option<&str>) -> Result<(), String> {
        // The revision before may have the same version, for example after `kubectl rollout restart`.
        let before = self.noted(set, PREVIOUS_VERSION)?.ok_or_else(|| format!("{set} was not updated"))?;
        if kind(set) != "statefulset" {
            return self.update(set, &before, 0);
        }
        // Kubernetes would first stop the last server, which may work. So it stops none until the broken ones are back.
        let size = self.set(set)?.map_or(0, |set| set.size);
        self.update(set, &before, size)?;
        for server in self.nodes()?.into_iter().filter(|node| node.set == set) {
            let is_wrong = wrong_server == Some(server.name.as_str());
            if is_wrong || !server.is_ready {
                self.restart(&server.name, is_wrong)?;
            }
        }
        self.hold(set, 0)
    }

    fn delete(&self, set: &str) -> Result<(), String> {
        let has_disk = |node: &Node| node.set == set && kind(set) == "statefulset";
        let servers: Vec<Node> = self.nodes()?.into_iter().filter(has_disk).collect();
        // The next set of this name needs new disks. They go first, because only the set tells their names; Kubernetes
        // keeps each until its pod has ended.
        for server in &servers {
            self.run(&[
                "delete",
                "pvc",
                &format!("data-{}", server.name),
                "--wait=false",
                "--ignore-not-found",
            ])?;
        }
        self.run(&["delete", kind(set), set, "--wait=false"])?;
        for server in &servers {
            self.run(&["wait", "--for=delete", &format!("pod/{}", server.name), "--timeout=120s"])?;
        }
        Ok(())
    }

    fn note(&self, set: &str, key: &str, value: &str) -> Result<(), String> {
        let change = if value.is_empty() { format!("{key}-") } else { format!("{key}={value}") };
        self.run(&["annotate", "--overwrite", kind(set), set, &change])
    }

    fn noted(&self, set: &str, key: &str) -> Result<Option<String>, String> {
        Ok(self.object(set)?["metadata"]["annotations"][key].as_str().map(str::to_owned))
    }

    fn metrics(&self, worker: &str) -> Result<String, String> {
        text_of(&mut self.kubectl(&["exec", worker, "--", "grey-metrics"]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parts of the production's manifests, as `kubectl get` prints them.
    fn workers() -> Value {
        json!({
            "kind": "Deployment",
            "metadata": {"name": "grey-worker", "namespace": "grey-production", "uid": "1", "resourceVersion": "9",
                "labels": {"app.kubernetes.io/name": "grey"}, "annotations": {"grey/previous-version": "0"}},
            "spec": {
                "replicas": 10,
                "selector": {"matchLabels": {"app.kubernetes.io/component": "worker"}},
                "template": {
                    "metadata": {"labels": {"app.kubernetes.io/component": "worker"}},
                    "spec": {
                        "initContainers": [{"name": "join", "image": "r.example.com:5000/grey-worker:1", "env": []}],
                        "containers": [
                            {"name": "worker", "image": "r.example.com:5000/grey-worker:1", "env": [
                                {"name": "GREY_TRACK", "value": "stable"},
                                {"name": "GREY_WORKER_LABELS", "value": "track=$(GREY_TRACK)"},
                            ]},
                            {"name": "sidecar", "image": "r.example.com:5000/grey-worker:1"},
                        ],
                    },
                },
            },
            "status": {"replicas": 10},
        })
    }

    #[test]
    fn canary_differs_from_workers_in_name_size_version_and_track() {
        let canary = copied(&workers(), "grey-worker-canary", "2", 1, "canary");
        let mut expected = workers();
        expected.as_object_mut().unwrap().remove("status");
        expected["metadata"] = json!({"name": "grey-worker-canary", "namespace": "grey-production",
            "labels": {"app.kubernetes.io/name": "grey"}});
        let spec = &mut expected["spec"];
        spec["replicas"] = json!(1);
        spec["selector"]["matchLabels"][INSTANCE] = json!("grey-worker-canary");
        spec["template"]["metadata"]["labels"][INSTANCE] = json!("grey-worker-canary");
        let image = json!("r.example.com:5000/grey-worker:2");
        spec["template"]["spec"]["initContainers"][0]["image"] = image.clone();
        spec["template"]["spec"]["containers"][0]["image"] = image.clone();
        spec["template"]["spec"]["containers"][0]["env"][0]["value"] = json!("canary");
        spec["template"]["spec"]["containers"][1]["image"] = image;
        assert_eq!(canary, expected);
    }

    #[test]
    fn green_servers_are_spares_with_disks_of_their_own() {
        let like = json!({
            "metadata": {"name": "grey-server"},
            "spec": {
                "serviceName": "grey-server", "replicas": 3, "selector": {"matchLabels": {}},
                "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}},
                "template": {"metadata": {"labels": {}}, "spec": {"containers": [
                    {"name": "server", "image": "grey:1", "env": [{"name": "GREY_DATA", "value": "/d"}]},
                ]}},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}, "status": {"phase": "Pending"}}],
            },
        });
        let green = copied(&like, GREEN_SERVERS, "2", 3, "green");
        let container = &green["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(container["env"][0], json!({"name": "GREY_SPARE", "value": "true"}));
        assert_eq!(green["spec"]["serviceName"], "grey-server");
        assert_eq!(green["spec"]["updateStrategy"]["rollingUpdate"]["partition"], 0);
        assert!(green["spec"]["volumeClaimTemplates"][0]["status"].is_null());
    }

    #[test]
    fn update_patches_the_images_of_all_containers() {
        let patch = retagged(&workers()["spec"]["template"], "2");
        let image = "r.example.com:5000/grey-worker:2";
        let expected = json!({
            "initContainers": [{"name": "join", "image": image}],
            "containers": [{"name": "worker", "image": image}, {"name": "sidecar", "image": image}],
        });
        assert_eq!(patch, expected);
    }

    /// A set of an environment's manifests after a patch by `kubectl`, which needs no cluster for that.
    fn patched(manifests: &str, kind: &str, change: &Value) -> Value {
        let kind = format!("\nkind: {kind}\n");
        let mut of_nodes = manifests.split("\n---\n").filter(|object| !object.contains("name: grey-admin"));
        let object = of_nodes.find(|object| object.contains(&kind)).unwrap();
        let file =
            std::env::temp_dir().join(format!("grey-patched-{}-{}.yaml", kind.trim(), std::process::id()));
        std::fs::write(&file, object).unwrap();
        let mut patch = Command::new("kubectl");
        patch.args(["patch", "--local", "--type", "strategic", "--output", "json"]);
        let patched = output_of(patch.arg("--filename").arg(&file).arg("--patch").arg(change.to_string()));
        std::fs::remove_file(file).unwrap();
        serde_json::from_slice(&patched.unwrap()).unwrap()
    }

    #[test]
    fn manifests_of_production_take_new_versions() {
        let overlay = crate::process::root().join("deploy/kubernetes/overlays/production");
        if !grey_testkit::require("kubectl") {
            return;
        }
        let manifests = text_of(Command::new("kubectl").arg("kustomize").arg(overlay)).unwrap();
        for (kind, containers) in [("Deployment", 1), ("StatefulSet", 2), ("DaemonSet", 1)] {
            let template = &patched(&manifests, kind, &json!({}))["spec"]["template"];
            let change = json!({"spec": {"template": {"spec": retagged(template, "9.9")}}});
            let text = patched(&manifests, kind, &change).to_string();
            let images = text.matches("\"image\":").count();
            assert!(images == containers && text.matches(":9.9\"").count() == images, "{kind}: {text}");
        }
        let canary =
            copied(&patched(&manifests, "Deployment", &json!({})), "grey-worker-canary", "9.9", 1, "canary");
        let variables = canary["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
        let position = |name: &str| variables.iter().position(|variable| variable["name"] == name).unwrap();
        let track = position("GREY_TRACK");
        // Kubernetes expands only earlier variables.
        assert!(variables[track]["value"] == "canary" && track < position("GREY_WORKER_LABELS"));
    }

    #[test]
    fn pods_are_nodes_of_the_set_that_owns_them() {
        let pod = |name: &str, owner: &str, hash: Option<&str>| {
            json!({
                "metadata": {"name": name, "ownerReferences": [{"name": owner}], "labels": {"pod-template-hash": hash}},
                "spec": {"containers": [{"name": "server", "image": "grey:2"}, {"name": "sidecar", "image": "grey:2"}]},
                "status": {
                    "conditions": [{"type": "Ready", "status": "False"}],
                    "containerStatuses": [
                        {"name": "sidecar", "restartCount": 0},
                        {"name": "server", "restartCount": 4, "lastState": {"terminated": {"exitCode": 3}}},
                    ],
                },
            })
        };
        let mut ending = pod("c", "grey-edge", None);
        ending["metadata"]["deletionTimestamp"] = json!("2026-12-21T00:00:00Z");
        let pods = [
            pod("grey-server-0", "grey-server", None),
            pod("b", "grey-worker-canary-5d4f8c7b9", Some("5d4f8c7b9")),
            ending,
        ];
        let nodes = nodes_in(&json!({"items": pods}));
        let sets: Vec<&str> = nodes.iter().map(|node| node.set.as_str()).collect();
        assert_eq!(sets, ["grey-server", "grey-worker-canary"]);
        let node = &nodes[0];
        assert_eq!(
            (node.version.as_str(), node.is_ready, node.restarts, node.last_exit),
            ("2", false, 4, Some(3))
        );
    }
}
