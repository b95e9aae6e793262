//! Sets of pods, through `kubectl` with its present context.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::wait_for;
use super::engine::{
    ADMIN, Disk, EDGE, Engine, GREEN_SERVERS, Node, Operator, SERVERS, Set, WORKERS, answer_of, tag_of,
    with_tag,
};
use crate::process::{output_of, temporary_directory, text_of, write};

/// Selects all pods of Grey in a namespace.
pub const ALL: &str = "app.kubernetes.io/name=grey";
/// Separates copies from the set that they were made of.
const INSTANCE: &str = "app.kubernetes.io/instance";
/// How long a call of Kubernetes is repeated, so that one lost request does not end a rollback.
const RETRY_LIMIT: Duration = Duration::from_secs(10);
/// Time for a script of the operator, in seconds.
const SCRIPT_LIMIT_S: &str = "600";
/// `kubectl apply` finds in this annotation what a changed manifest has dropped. Sets that no manifest names keep it
/// under another key, so that `--prune` leaves them alone.
const APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const APPLIED_TO_ORIGINAL: &str = "grey/last-applied-configuration";
/// Metadata that a new object must not have.
const OF_ONE_OBJECT: [&str; 7] =
    ["uid", "resourceVersion", "creationTimestamp", "generation", "managedFields", "annotations", "selfLink"];

pub struct Kubernetes {
    namespace: String,
    /// The program that runs `kubectl`, and its first arguments.
    program: (OsString, Vec<OsString>),
    /// The operator's pod when the nodes were last listed. `kubectl` by itself may choose one that is ending.
    admin: Mutex<Option<String>>,
}

fn kind(set: &str) -> &'static str {
    match set {
        SERVERS | GREEN_SERVERS => "statefulset",
        EDGE => "daemonset",
        _ => "deployment",
    }
}

pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Grey's container in a pod or a template. A service mesh may put its own one first.
fn main_container(pod: &Value) -> &Value {
    let all = &pod["spec"]["containers"];
    items(all)
        .find(|one| matches!(one["name"].as_str(), Some("server" | "worker" | "admin")))
        .unwrap_or(&all[0])
}

fn image(container: &Value) -> &str {
    container["image"].as_str().unwrap_or_default()
}

fn version_of(pod: &Value) -> &str {
    tag_of(image(main_container(pod)))
}

/// Whether a container has an image of Grey. The sidecars of other programs have tags of their own.
fn is_of_grey(container: &Value, pod: &Value) -> bool {
    container["name"] == "join" || tag_of(image(container)) == version_of(pod)
}

/// The ConfigMap that makes the new servers of a set spares while it exists. Its removal restarts no pod.
fn spare_setting(set: &str) -> String {
    format!("{set}-spare")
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
        let (main, status) = (&main_container(pod)["name"], &pod["status"]);
        let own = items(&status["containerStatuses"]).find(|one| one["name"] == *main);
        let with_init = || items(&status["initContainerStatuses"]).chain(own);
        let exit = |state: &str| own?[state]["terminated"]["exitCode"].as_i64();
        let lacks_image = |one: &&Value| {
            let reason = one["state"]["waiting"]["reason"].as_str();
            matches!(reason, Some("ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull"))
        };
        let restarts: u64 = with_init().filter_map(|one| one["restartCount"].as_u64()).sum();
        Some(Node {
            name,
            set: set_of(pod)?,
            version: version_of(pod).to_owned(),
            is_ready: items(&status["conditions"])
                .any(|one| one["type"] == "Ready" && one["status"] == "True"),
            restarts: restarts.try_into().unwrap_or(u32::MAX),
            last_exit: exit("state").or_else(|| exit("lastState")),
            missing_image: with_init().find(lacks_image).map(|one| image(one).to_owned()),
        })
    };
    // An evicted pod stays listed beside its successor.
    let is_over = |pod: &Value| matches!(pod["status"]["phase"].as_str(), Some("Failed" | "Succeeded"));
    pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null() && !is_over(pod))
        .filter_map(node)
        .collect()
}

/// Containers with another tag, by name: a patch changes nothing else of them.
fn retagged(template: &Value, version: &str) -> Value {
    let containers = |kind: &str| {
        let all = items(&template["spec"][kind]).filter(|container| is_of_grey(container, template));
        let changed = all.map(
            |container| json!({"name": container["name"], "image": with_tag(image(container), version)}),
        );
        changed.collect::<Vec<_>>()
    };
    json!({"initContainers": containers("initContainers"), "containers": containers("containers")})
}

/// Sets a variable of a container, or adds it. A variable may only refer to earlier ones, so that a new one comes first.
fn set_variable(container: &mut Value, variable: Value) {
    let Some(variables) = container.get_mut("env").and_then(Value::as_array_mut) else { return };
    match variables.iter_mut().find(|known| known["name"] == variable["name"]) {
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
    if let Some(applied) =
        [APPLIED, APPLIED_TO_ORIGINAL].iter().find_map(|key| like["metadata"]["annotations"].get(key))
    {
        let key = if [SERVERS, WORKERS].contains(&to) { APPLIED } else { APPLIED_TO_ORIGINAL };
        object["metadata"]["annotations"] = json!({key: applied});
    }
    let spare = json!({"configMapKeyRef": {"name": spare_setting(to), "key": "spare", "optional": true}});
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
            if is_of_grey(container, &like["spec"]["template"]) {
                container["image"] = json!(with_tag(image(container), version));
            }
            match container["name"].as_str() {
                Some("server") => set_variable(container, json!({"name": "GREY_SPARE", "valueFrom": spare})),
                Some("worker") => set_variable(container, json!({"name": "GREY_TRACK", "value": track})),
                _ => {}
            }
        }
    }
    object
}

impl Kubernetes {
    pub fn new(namespace: &str) -> Kubernetes {
        Kubernetes::through(&Command::new("kubectl"), namespace)
    }

    /// The same with another command in the place of `kubectl`.
    pub fn through(kubectl: &Command, namespace: &str) -> Kubernetes {
        let program = (kubectl.get_program().to_owned(), kubectl.get_args().map(OsString::from).collect());
        Kubernetes { namespace: namespace.to_owned(), program, admin: Mutex::default() }
    }

    pub fn kubectl(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program.0);
        command
            .args(&self.program.1)
            .args(["--namespace", &self.namespace])
            .args(arguments)
            .stdin(Stdio::null());
        command
    }

    /// The output of a call that may be repeated.
    fn output(&self, arguments: &[&str]) -> Result<Vec<u8>, String> {
        wait_for("Kubernetes accepts a call", RETRY_LIMIT, || {
            output_of(&mut self.kubectl(arguments)).map(Some)
        })
    }

    pub fn run(&self, arguments: &[&str]) -> Result<(), String> {
        self.output(arguments).map(drop)
    }

    pub fn json(&self, arguments: &[&str]) -> Result<Value, String> {
        let output = self.output(arguments)?;
        if output.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&output).map_err(|error| format!("kubectl prints no JSON: {error}"))
    }

    pub fn pods(&self) -> Result<Value, String> {
        self.json(&["get", "pods", "--selector", ALL, "--output", "json"])
    }

    /// A set as Kubernetes has it, or null.
    pub fn object(&self, set: &str) -> Result<Value, String> {
        self.json(&["get", kind(set), set, "--ignore-not-found", "--output", "json"])
    }

    pub fn create(&self, object: &Value) -> Result<(), String> {
        let directory = temporary_directory("object")?;
        let file = directory.path().join("object.json");
        write(&file, object.to_string().as_bytes())?;
        output_of(self.kubectl(&["create", "--filename"]).arg(file)).map(drop)
    }

    /// Gives a set another version, and servers the strategy by which they get it.
    fn retag(&self, set: &str, version: &str, strategy: Value) -> Result<(), String> {
        let containers = retagged(&self.object(set)?["spec"]["template"], version);
        let mut change = json!({"spec": {"template": {"spec": containers}}});
        if kind(set) == "statefulset" {
            change["spec"]["updateStrategy"] = strategy;
        }
        self.run(&["patch", kind(set), set, "--type", "strategic", "--patch", &change.to_string()])
    }

    fn remove(&self, kind: &str, name: &str) -> Result<(), String> {
        self.run(&["delete", kind, name, "--wait=false", "--ignore-not-found"])
    }

    fn admin(&self) -> MutexGuard<'_, Option<String>> {
        self.admin.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Operator for Kubernetes {
    fn operate(&self, script: &str) -> Result<String, String> {
        if self.admin().is_none() {
            self.nodes()?;
        }
        let pod =
            self.admin().clone().ok_or_else(|| format!("{ADMIN} has no ready pod in {}", self.namespace))?;
        answer_of(&mut self.kubectl(&["exec", &pod, "--", "timeout", SCRIPT_LIMIT_S, "sh", "-c", script]))
            .inspect_err(|_| *self.admin() = None)
    }
}

impl Engine for Kubernetes {
    fn nodes(&self) -> Result<Vec<Node>, String> {
        let nodes = nodes_in(&self.pods()?);
        *self.admin() =
            nodes.iter().find(|node| node.set == ADMIN && node.is_ready).map(|node| node.name.clone());
        Ok(nodes)
    }

    fn ending(&self) -> Result<Vec<String>, String> {
        let pods = self.pods()?;
        let ending = items(&pods["items"]).filter(|pod| !pod["metadata"]["deletionTimestamp"].is_null());
        Ok(ending.filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned)).collect())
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
        Ok(Some(Set { version: version_of(&object["spec"]["template"]).to_owned(), size }))
    }

    fn copy(&self, from: &str, to: &str, version: &str, size: u32, track: &str) -> Result<(), String> {
        if kind(to) == "statefulset" {
            // The disks of an earlier set of this name may still be on their way out.
            let disks: Vec<String> = (0..size).map(|number| format!("pvc/data-{to}-{number}")).collect();
            output_of(self.kubectl(&["wait", "--for=delete", "--timeout=120s"]).args(disks))
                .map_err(|error| format!("an earlier {to} has left its disks; delete them: {error}"))?;
            self.remove("configmap", &spare_setting(to))?;
            self.run(&["create", "configmap", &spare_setting(to), "--from-literal=spare=true"])?;
        }
        self.create(&copied(&self.object(from)?, to, version, size, track))
    }

    fn join_as_voters(&self, set: &str) -> Result<(), String> {
        self.remove("configmap", &spare_setting(set))
    }

    fn resize(&self, set: &str, size: u32) -> Result<(), String> {
        self.run(&["scale", kind(set), set, &format!("--replicas={size}")])
    }

    fn update(&self, set: &str, version: &str, from: u32) -> Result<(), String> {
        self.retag(set, version, json!({"type": "RollingUpdate", "rollingUpdate": {"partition": from}}))
    }

    fn prepare(&self, set: &str, version: &str) -> Result<(), String> {
        // A partition would not do: pods below it start with the last version that all of them have had.
        self.retag(set, version, json!({"type": "OnDelete", "rollingUpdate": null}))?;
        wait_for(&format!("Kubernetes notices the change of {set}"), RETRY_LIMIT * 6, || {
            let object = self.object(set)?;
            Ok((object["status"]["observedGeneration"] == object["metadata"]["generation"]).then_some(()))
        })
    }

    fn restart(&self, server: &str, disk: Disk) -> Result<(), String> {
        if disk == Disk::Empty {
            self.remove("pvc", &format!("data-{server}"))?;
        }
        // A server that hangs must not use up the time of the rollback. It loses nothing when it is killed.
        self.run(&["delete", "pod", server, "--grace-period=15", "--wait=false", "--ignore-not-found"])
    }

    fn delete(&self, set: &str) -> Result<(), String> {
        if kind(set) == "statefulset" {
            // The disks go first, because only the set tells their names. Kubernetes keeps each until its pod has ended.
            self.servers_of(set)?
                .iter()
                .try_for_each(|server| self.remove("pvc", &format!("data-{server}")))?;
            self.remove("configmap", &spare_setting(set))?;
        }
        self.remove(kind(set), set)
    }

    fn note(&self, set: &str, key: &str, value: &str) -> Result<(), String> {
        let change = if value.is_empty() { format!("{key}-") } else { format!("{key}={value}") };
        self.run(&["annotate", "--overwrite", kind(set), set, &change])
    }

    fn noted(&self, set: &str, key: &str) -> Result<Option<String>, String> {
        Ok(self.object(set)?["metadata"]["annotations"][key].as_str().map(str::to_owned))
    }

    fn metrics(&self, worker: &str) -> Result<String, String> {
        text_of(&mut self.kubectl(&["exec", worker, "--", "timeout", "5", "grey-metrics"]))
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
        let setting = json!({"name": "grey-server-green-spare", "key": "spare", "optional": true});
        assert_eq!(
            container["env"][0],
            json!({"name": "GREY_SPARE", "valueFrom": {"configMapKeyRef": setting}})
        );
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

    #[test]
    fn sidecar_of_another_program_keeps_its_tag() {
        let mut set = workers();
        let proxy = json!({"name": "proxy", "image": "envoy:7"});
        set["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap().insert(0, proxy.clone());
        assert!(!retagged(&set["spec"]["template"], "2").to_string().contains("envoy"));
        let copy = &copied(&set, "copy", "2", 1, "canary")["spec"]["template"];
        assert_eq!((&copy["spec"]["containers"][0], version_of(copy)), (&proxy, "2"));
    }

    #[test]
    fn applied_manifest_returns_to_blue_through_green() {
        let mut blue = workers();
        blue["metadata"]["annotations"] = json!({APPLIED: "{}"});
        let green = copied(&blue, "grey-worker-green", "2", 1, "green");
        assert!(green["metadata"]["annotations"][APPLIED].is_null());
        assert_eq!(
            copied(&green, WORKERS, "3", 1, "stable")["metadata"]["annotations"],
            json!({APPLIED: "{}"})
        );
    }

    #[test]
    fn faults_of_init_containers_count_and_evicted_pods_do_not() {
        let pod = |phase: &str| {
            json!({
                "metadata": {"name": "a", "ownerReferences": [{"name": SERVERS}]},
                "spec": {"containers": [{"name": "server", "image": "grey:2"}]},
                "status": {"phase": phase, "initContainerStatuses": [
                    {"image": "grey-worker:2", "restartCount": 3, "state": {"waiting": {"reason": "ErrImagePull"}}},
                ]},
            })
        };
        let nodes = nodes_in(&json!({"items": [pod("Pending"), pod("Failed")]}));
        assert_eq!(
            (nodes.len(), nodes[0].restarts, nodes[0].missing_image.as_deref()),
            (1, 3, Some("grey-worker:2"))
        );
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
