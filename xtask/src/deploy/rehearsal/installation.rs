//! An installation by the manifests and the manual of the release, and its way to today's manifests.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::site::{POD_LIMIT, Site};
use super::test_cluster::TestCluster;
use super::versions::RELEASED;
use crate::deploy::cluster::{confirm, wait_for};
use crate::deploy::engine::{ADMIN, EDGE, Operator, WORKERS, answer_of};
use crate::deploy::kubernetes::Kubernetes;
use crate::process::{root, run, temporary_directory, text_of, write};

const LOAD: &str = "load";

/// Writes an overlay on top of an environment's, in a copy of `deploy/kubernetes`.
fn overlay(site: &Site<'_>, manifests: &Path, environment: &str, tag: &str) -> Result<PathBuf, String> {
    let removed = json!({"$patch": "delete", "apiVersion": "v1", "kind": "Any", "metadata": {"name": "any"}});
    let request = json!([{"op": "add", "path": "/spec/template/spec/containers/0/resources/requests/cpu", "value": "1"}]);
    let overlay = json!({
        "namespace": site.namespace,
        "resources": [format!("../{environment}")],
        "images": [{"name": "grey", "newTag": tag}, {"name": "grey-worker", "newTag": tag}],
        // With fewer workers, 10 % and 50 % of them would be the same.
        "replicas": [{"name": WORKERS, "count": if environment == "production" { 3 } else { 2 }}],
        "patches": [
            // The test cluster has no Prometheus operator.
            {"target": {"group": "monitoring.coreos.com"}, "patch": removed.to_string()},
            // Its node promises more CPUs than it has, so that a pod with a tiny request would starve.
            {"target": {"kind": "Deployment", "name": ADMIN}, "patch": request.to_string()},
        ],
    });
    let directory = manifests.join("overlays/rehearsal");
    write(&directory.join("kustomization.yaml"), overlay.to_string().as_bytes())?;
    Ok(directory)
}

fn wait_for_workers(site: &Site<'_>, environment: &str, tag: &str) -> Result<(), String> {
    let sets: &[&str] = if environment == "production" { &[WORKERS, EDGE] } else { &[WORKERS] };
    confirm(&site.engine, sets, tag, POD_LIMIT)?;
    wait_for("the installation is whole", POD_LIMIT, || site.runs(environment, tag).map(Some))
}

/// Installs the release with its own script, manifests and binary.
pub fn install_release(site: &Site<'_>, environment: &str) -> Result<(), String> {
    let directory = temporary_directory("installation")?;
    let place = directory.path();
    TestCluster::unpack_release(place)?;
    let manifests = place.join("deploy/kubernetes");
    let overlay = overlay(site, &manifests, environment, RELEASED.tag)?;
    // The script founds the cluster with the `grey` of its PATH.
    run(Command::new("ln").arg("-s").arg(TestCluster::released_binary()?).arg(place.join("grey")))?;
    let mut install = site.cluster.run("sh");
    install.args(["-c", r#"PATH="$0:$PATH" exec "$@""#]).arg(place);
    text_of(install.arg(manifests.join("install")).arg(overlay).arg(place.join("keys")))?;
    wait_for_workers(site, environment, RELEASED.tag)
}

/// Applies the manifests of this checkout, with the tag that runs.
pub fn apply_manifests(site: &Site<'_>, environment: &str, tag: &str) -> Result<(), String> {
    let directory = temporary_directory("installation")?;
    let manifests = directory.path().join("kubernetes");
    run(Command::new("cp").arg("-R").arg(root().join("deploy/kubernetes")).arg(&manifests))?;
    let overlay = overlay(site, &manifests, environment, tag)?;
    text_of(site.cluster.run(manifests.join("install")).arg(overlay).arg(directory.path().join("keys")))?;
    wait_for_workers(site, environment, tag)
}

/// A pod like `grey-admin` that no deployment replaces, so that it keeps the client of the release.
pub struct Client<'a>(&'a Kubernetes);

impl<'a> Client<'a> {
    pub fn start(engine: &'a Kubernetes) -> Result<Client<'a>, String> {
        engine.run(&["delete", "pod", LOAD, "--ignore-not-found"])?;
        let spec = engine.object(ADMIN)?["spec"]["template"]["spec"].take();
        engine
            .create(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": LOAD}, "spec": spec}))?;
        engine.run(&["wait", "--for=condition=Ready", "--timeout=120s", "pod", LOAD])?;
        Ok(Client(engine))
    }
}

impl Operator for Client<'_> {
    fn operate(&self, script: &str) -> Result<String, String> {
        answer_of(&mut self.0.kubectl(&["exec", LOAD, "--", "sh", "-c", script]))
    }
}
