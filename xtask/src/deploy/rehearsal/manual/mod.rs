//! `cargo xtask deploy rehearse manual`: installs production by the manual, and uses it as tenants and operators do.

mod blocks;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use blocks::Blocks;

use super::site::Site;
use super::test_cluster::TestCluster;
use super::versions::{FAILING, NEW};
use crate::pipeline::Pipeline;
use crate::process::{self, read_text, results, root, run_logged, write};

/// The registry and the namespace of the manual's examples.
const REGISTRY: &str = "registry.example.com/team";
const NAMESPACE: &str = "grey-production";
/// The longest that one script may take, on a busy machine.
const SCRIPT_LIMIT: Duration = Duration::from_secs(600);
/// Each step builds on those before it. Most are scripts in `deploy/rehearsal/manual/steps`.
const STEPS: [&str; 16] = [
    "images",
    "install",
    "overlays",
    "tenants",
    "policies",
    "separation",
    "gang",
    "load",
    "outside",
    "tokens",
    "deletions",
    "replacement",
    "version",
    "rollout",
    "rollback",
    "outputs",
];

struct Trial<'a> {
    cluster: &'a TestCluster,
    blocks: Blocks,
    /// Stands in for the reader's checkout, in which the manual edits overlays and creates keys.
    scratch: PathBuf,
}

impl Trial<'_> {
    /// Imports this version under every tag that the manual names, and gives the reader a checkout and `grey`.
    fn images(&self) -> Result<(), String> {
        let image = format!("{REGISTRY}/grey:");
        let words = self.blocks.values().flat_map(|commands| commands.split_whitespace());
        let tags: BTreeSet<&str> = words.filter_map(|word| Some(word.split_once(&image)?.1)).collect();
        self.cluster.import(&NEW, Some(REGISTRY), &Vec::from_iter(tags))?;
        let (bin, deploy) = (self.scratch.join("bin"), self.scratch.join("deploy"));
        process::run(Command::new("mkdir").arg("-p").args([&bin, &deploy]))?;
        process::run(Command::new("cp").arg(self.cluster.binary()).arg(bin.join("grey")))?;
        process::run(Command::new("cp").arg("-r").arg(root().join("deploy/kubernetes")).arg(deploy))
    }

    fn step(&self, name: &str) -> Result<(), String> {
        match name {
            "images" => self.images(),
            "rollout" => {
                // With a fixed tag, a repetition of this step would have nothing to do.
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                let tag = format!("good-{}", now.as_secs());
                self.cluster.import(&NEW, Some(REGISTRY), &[&tag])?;
                Site::new(self.cluster, NAMESPACE).ship("production", &tag)
            }
            "rollback" => {
                self.cluster.import(&FAILING, Some(REGISTRY), &[FAILING.tag])?;
                Site::new(self.cluster, NAMESPACE).refuse("production", &FAILING)
            }
            _ => {
                let mut script = self.cluster.run(root().join("deploy/rehearsal/manual/steps").join(name));
                let log = results().join(format!("logs/rehearsal/manual-step-{name}.log"));
                run_logged(script.current_dir(&self.scratch), &log, SCRIPT_LIMIT)
            }
        }
    }
}

/// Runs the chosen steps, or else all, until one fails.
pub fn run(cluster: &TestCluster, chosen: &[String]) -> Result<(), String> {
    if let Some(unknown) = chosen.iter().find(|name| !STEPS.contains(&name.as_str())) {
        return Err(format!("there is no step `{unknown}`; there are {}", STEPS.join(", ")));
    }
    let trial = Trial { cluster, blocks: blocks::read()?, scratch: cluster.directory().join("manual") };
    for (name, commands) in &trial.blocks {
        write(&trial.scratch.join("blocks").join(name), commands.as_bytes())?;
    }
    let mut pipeline = Pipeline::new("manual");
    for name in STEPS.into_iter().filter(|name| chosen.is_empty() || chosen.iter().any(|one| one == name)) {
        pipeline.stage(name, || trial.step(name));
        if pipeline.has_failed() {
            break;
        }
    }
    pipeline.finish()?;
    if !chosen.is_empty() {
        return Ok(());
    }
    blocks::account_for(&trial.blocks, &read_text(&trial.scratch.join("blocks-run"))?.lines().collect())
}
