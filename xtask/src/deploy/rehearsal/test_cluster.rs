//! The Kubernetes of `deploy/kubernetes/local`, and the images that a rehearsal gives it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::versions::{Content, RELEASED, Version};
use crate::deploy::engine::Engine;
use crate::deploy::kubernetes::Kubernetes;
use crate::package::target_directory;
use crate::process::{cargo, results, root, run, temporary_directory, text_of, write};
use crate::upgrade::{build_debug, resolve};

const DIRECTORY_VARIABLE: &str = "TEST_CLUSTER_DIR";

/// Builds `grey` and the example `falsify`, and returns their directory.
pub fn build_this_version() -> Result<PathBuf, String> {
    // The example enables the features of tests, so that the binary is the one that tests have built.
    run(cargo().args(["build", "--profile", "test", "--locked", "--bin", "grey", "--example", "falsify"]))?;
    Ok(target_directory()?.join("debug"))
}

/// The path in a variable, or else another one.
fn named_or(variable: &str, other: impl FnOnce() -> Result<PathBuf, String>) -> Result<PathBuf, String> {
    match std::env::var_os(variable) {
        Some(path) => std::path::absolute(path).map_err(|error| format!("{variable} is no path: {error}")),
        None => other(),
    }
}

pub struct TestCluster {
    directory: PathBuf,
    binary: PathBuf,
}

impl TestCluster {
    /// A cluster that need not be up yet.
    pub fn new() -> Result<TestCluster, String> {
        Ok(TestCluster {
            directory: named_or(DIRECTORY_VARIABLE, || Ok(root().join("target/test-cluster")))?,
            binary: named_or("GREY_REHEARSAL_NEW", || Ok(build_this_version()?.join("grey")))?,
        })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// `grey` of this version.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    pub fn released_binary() -> Result<PathBuf, String> {
        named_or("GREY_REHEARSAL_OLD", || build_debug(RELEASED.tag))
    }

    /// Unpacks the folder `deploy` of the release into a directory.
    pub fn unpack_release(into: &Path) -> Result<(), String> {
        let (archive, commit) = (into.join("deploy.tar"), resolve(RELEASED.tag)?);
        run(Command::new("git")
            .current_dir(root())
            .args(["archive", "--output"])
            .arg(&archive)
            .args([&commit, "deploy"]))?;
        run(Command::new("tar").current_dir(into).arg("-xf").arg(archive))
    }

    /// A call of the cluster's script.
    pub fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(root().join("deploy/kubernetes/local/cluster"));
        command.env(DIRECTORY_VARIABLE, self.directory()).arg("--dir").arg(self.directory()).arg(verb);
        command
    }

    /// A program whose `kubectl` reaches this cluster.
    pub fn run(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = self.command("run");
        command.arg(program);
        command
    }

    pub fn kubernetes(&self, namespace: &str) -> Kubernetes {
        Kubernetes::through(&self.run("kubectl"), namespace)
    }

    /// Gives the cluster both images of a version.
    pub fn import(&self, version: &Version, registry: Option<&str>, tags: &[&str]) -> Result<(), String> {
        let scratch = temporary_directory("image")?;
        let mut image = self.command("image");
        match version.content {
            Content::Missing => return Ok(()),
            Content::Sound => _ = image.arg(self.binary()).args(tags),
            Content::Released => {
                TestCluster::unpack_release(scratch.path())?;
                image.arg(TestCluster::released_binary()?).args(tags).arg("--checkout").arg(scratch.path());
            }
            Content::Broken(fault) => {
                let (scripts, fault_file) =
                    (root().join("deploy/rehearsal/broken"), scratch.path().join("fault"));
                write(&fault_file, format!("{fault}\n").as_bytes())?;
                let falsify =
                    named_or(
                        "GREY_REHEARSAL_FALSIFY",
                        || Ok(build_this_version()?.join("examples/falsify")),
                    )?;
                image.arg(self.binary()).args(tags);
                for (file, place) in [
                    (scripts.join("grey"), "bin/grey"),
                    (scripts.join("true"), "bin/true"),
                    (self.binary.clone(), "libexec/grey"),
                    (PathBuf::from("/bin/sh"), "libexec/sh"),
                    (falsify, "libexec/falsify"),
                    (fault_file, "libexec/fault"),
                ] {
                    image.arg("--add").arg(format!("{}:/usr/local/{place}", file.display()));
                }
            }
        }
        text_of(image.args(registry.into_iter().flat_map(|registry| ["--registry", registry]))).map(drop)
    }

    /// Deletes a namespace, and waits until its pods are gone. Its workers get no time to drain.
    pub fn remove(&self, namespace: &str) -> Result<(), String> {
        let engine = self.kubernetes(namespace);
        engine.run(&["delete", "namespace", namespace, "--ignore-not-found", "--wait=false"])?;
        // The empty namespace can stay for minutes: Kubernetes looks again only after half of its pods' grace period.
        engine.run(&["delete", "pods", "--all", "--grace-period=1", "--timeout=120s"])
    }

    /// Keeps the events and the nodes' logs of all namespaces in `target/ci/logs/rehearsal`.
    pub fn keep_logs(&self, part: &str) -> Result<(), String> {
        let names =
            text_of(self.run("kubectl").args(["get", "namespaces", "--output=jsonpath={..metadata.name}"]))?;
        for namespace in names.split(' ').filter(|name| name.starts_with("grey")) {
            let engine = self.kubernetes(namespace);
            let keep = |name: &str, arguments: &[&str]| {
                let text = text_of(&mut engine.kubectl(arguments)).unwrap_or_else(|error| error);
                write(
                    &results().join(format!("logs/rehearsal/{part}/{namespace}/{name}.log")),
                    text.as_bytes(),
                )
            };
            keep("events", &["events"])?;
            for node in engine.nodes()? {
                keep(&node.name, &["logs", "--all-containers", "--ignore-errors", &node.name])?;
            }
        }
        Ok(())
    }
}
