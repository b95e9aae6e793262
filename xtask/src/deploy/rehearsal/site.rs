//! An installation on the test cluster. The real command changes it, as a process of its own, and the checks here read
//! Kubernetes instead of trusting that command.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::test_cluster::TestCluster;
use super::versions::{Fault, Outbreak, Version};
use crate::deploy::SPEED_VARIABLE;
use crate::deploy::cluster::{is_member, members, text, wait_for};
use crate::deploy::engine::{
    ACTIVE, ADMIN, EDGE, Engine, GREEN_SERVERS, GREEN_WORKERS, Node, ROLE, SERVERS, WORKERS, tag_of,
};
use crate::deploy::kubernetes::{ALL, Kubernetes, items};
use crate::process::{run, text_of};

/// The minutes of production are seconds here.
const SPEED: &str = "60";
/// Time for pods to start, on a busy machine.
pub const POD_LIMIT: Duration = Duration::from_secs(240);
/// The specification's limits for a rollback, in seconds.
const SWITCH_BACK_LIMIT_S: u64 = 30;
const ROLLBACK_LIMIT_S: u64 = 120;

pub fn check(is_so: bool, claim: &str) -> Result<(), String> {
    if is_so { Ok(()) } else { Err(format!("expected, but not so: {claim}")) }
}

/// A finished call of `cargo xtask deploy`.
pub struct Call {
    status: Option<i32>,
    output: String,
}

impl Call {
    pub fn exited(&self, status: i32, saying: &str) -> Result<(), String> {
        let last = self.output.lines().last().unwrap_or_default();
        let claim = format!("status {status} and `{saying}`; it has {:?} and `{last}`", self.status);
        check(self.status == Some(status) && self.output.contains(saying), &claim)
    }

    /// Checks the seconds of a rollback, which follow these words.
    fn was_in_time(&self, environment: &str, words: &str) -> Result<(), String> {
        let limit = if environment == "staging" { SWITCH_BACK_LIMIT_S } else { ROLLBACK_LIMIT_S };
        let rest = self.output.split_once(words).map(|(_, rest)| rest);
        let seconds = rest.and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
        check(
            seconds.is_some_and(|seconds| seconds < limit),
            &format!("a rollback within {limit} s; it took {seconds:?}"),
        )
    }
}

pub struct Site<'a> {
    pub cluster: &'a TestCluster,
    pub namespace: String,
    pub engine: Kubernetes,
}

impl<'a> Site<'a> {
    pub fn new(cluster: &'a TestCluster, namespace: &str) -> Site<'a> {
        Site { cluster, namespace: namespace.to_owned(), engine: cluster.kubernetes(namespace) }
    }

    pub fn say(&self, line: &str) {
        println!("{:<16} {line}", self.namespace);
    }

    /// Runs `cargo xtask deploy` with a version or `--rollback`, and shows each line to `watch`.
    pub fn call(
        &self,
        environment: &str,
        word: &str,
        mut watch: impl FnMut(&str, &mut Child) -> Result<(), String>,
    ) -> Result<Call, String> {
        let failed = |error: std::io::Error| format!("`cargo xtask deploy` does not run: {error}");
        let (reader, writer) = std::io::pipe().map_err(failed)?;
        let mut command = self.cluster.run(std::env::current_exe().map_err(failed)?);
        command.args(["deploy", environment, word]);
        if word != "--rollback" {
            command.args(["--approve", "--urgent"]);
        }
        command.env("GREY_NAMESPACE", &self.namespace).env(SPEED_VARIABLE, SPEED);
        command.env_remove("GREY_DEPLOYS_WEBHOOK");
        command.stdin(Stdio::null()).stdout(writer.try_clone().map_err(failed)?).stderr(writer);
        let mut child = command.spawn().map_err(failed)?;
        // The command keeps its ends of the pipe, which would never close.
        drop(command);
        let mut output = String::new();
        let watched = BufReader::new(reader).lines().map_while(Result::ok).try_for_each(|line| {
            self.say(&line);
            output.extend([line.as_str(), "\n"]);
            watch(&line, &mut child)
        });
        if watched.is_err() {
            child.kill().map_err(failed)?;
        }
        let status = child.wait().map_err(failed)?.code();
        watched.map(|()| Call { status, output })
    }

    /// Kills a call when it prints these words, as the end of a runner would.
    pub fn interrupt(&self, environment: &str, word: &str, at: &str) -> Result<(), String> {
        let call = self.call(environment, word, |line, child| match line.contains(at) {
            true => child.kill().map_err(|error| format!("the deployment cannot be killed: {error}")),
            false => Ok(()),
        })?;
        check(call.status.is_none(), &format!("the call gets as far as `{at}`"))
    }

    /// Deploys a version that must then run.
    pub fn ship(&self, environment: &str, tag: &str) -> Result<(), String> {
        self.call(environment, tag, |_, _| Ok(()))?.exited(0, &format!("{tag} is there"))?;
        self.runs(environment, tag)
    }

    /// Rolls back by hand, which must lead to this version in time.
    pub fn roll_back(&self, environment: &str, to: &str) -> Result<(), String> {
        let call = self.call(environment, "--rollback", |_, _| Ok(()))?;
        call.exited(0, "is back")?;
        self.runs(environment, to)?;
        call.was_in_time(environment, "is back after ")
    }

    /// Deploys a broken version, which must go back in time, for the right reason, and leave every set as it was.
    pub fn refuse(&self, environment: &str, version: &Version) -> Result<(), String> {
        let (before, tag) = (self.sets()?, self.engine.existing(ADMIN)?.version);
        let mut outbreak = version.outbreak;
        let call = self.call(environment, version.tag, |line, child| {
            let Some(outbreak) = outbreak.take_if(|outbreak| line.ends_with(&outbreak.after.name())) else {
                return Ok(());
            };
            // The shortened watch could be over before the fault shows, so the deployment stands still meanwhile.
            let signal = |name: &str| run(Command::new("kill").args([name, &child.id().to_string()]));
            signal("-STOP")?;
            self.break_out(&outbreak)?;
            signal("-CONT")
        })?;
        call.exited(1, version.reason)?;
        call.exited(1, "was rolled back in ")?;
        check(outbreak.is_none(), "the version is sound until its fault breaks out")?;
        let now = self.sets()?;
        let changed =
            Vec::from_iter(now.keys().chain(before.keys()).filter(|set| now.get(*set) != before.get(*set)));
        check(changed.is_empty(), &format!("every set is as before; these differ: {changed:?}"))?;
        self.runs(environment, &tag)?;
        call.was_in_time(environment, "was rolled back in ")
    }

    fn break_out(&self, outbreak: &Outbreak) -> Result<(), String> {
        let Outbreak { fault, place, .. } = *outbreak;
        let struck = || {
            let nodes = self.engine.nodes()?.into_iter();
            Ok::<Vec<Node>, String>(nodes.filter(|node| node.name == place || node.set == place).collect())
        };
        let script = format!("echo {} >/dev/shm/fault && kill -USR1 1", fault.name());
        for node in struck()? {
            let told = text_of(&mut self.engine.kubectl(&[
                "exec",
                &node.name,
                "--",
                "/usr/local/libexec/sh",
                "-c",
                &script,
            ]));
            // A crash may take the shell with it. The restarts show whether it has happened.
            if fault != Fault::Crashes {
                told?;
            }
        }
        wait_for(&format!("the fault of {place} shows"), POD_LIMIT, || {
            let nodes = struck()?;
            let restarts: u32 = nodes.iter().map(|node| node.restarts).sum();
            let shows = match fault {
                Fault::Fails | Fault::Slow => true,
                Fault::Crashes => restarts > 1,
                Fault::Diverges => {
                    restarts > 0 && nodes.iter().all(|node| node.is_ready || node.refuses_its_state())
                }
            };
            Ok(shows.then_some(()))
        })
    }

    /// The wanted state of each set.
    pub fn sets(&self) -> Result<BTreeMap<String, Value>, String> {
        let sets = self.engine.json(&[
            "get",
            "statefulsets,deployments,daemonsets",
            "--selector",
            ALL,
            "--output=json",
        ])?;
        Ok(items(&sets["items"])
            .map(|set| (text(&set["metadata"], "name").to_owned(), set["spec"].clone()))
            .collect())
    }

    /// Checks that the working sets have their size, and a tag in every container, and that their nodes do their work.
    pub fn runs(&self, environment: &str, tag: &str) -> Result<(), String> {
        let sets: &[&str] = match environment {
            "edge" => &[EDGE],
            "production" => &[SERVERS, WORKERS, EDGE, ADMIN],
            _ if self.engine.noted(GREEN_SERVERS, ROLE)?.as_deref() == Some(ACTIVE) => {
                &[GREEN_SERVERS, GREEN_WORKERS, ADMIN]
            }
            _ => &[SERVERS, WORKERS, ADMIN],
        };
        let (wanted, nodes, members) = (self.sets()?, self.engine.nodes()?, members(&self.engine)?);
        let pods = self.engine.pods()?;
        for set in sets {
            let spec = wanted.get(*set).ok_or_else(|| format!("there is no {set}"))?;
            // The edge has the only node of the test cluster.
            let size = spec["replicas"].as_u64().unwrap_or(1);
            check(
                nodes.iter().filter(|node| node.set == *set).count() as u64 == size,
                &format!("{set} has {size} pods"),
            )?;
            let is_free = spec["updateStrategy"]["rollingUpdate"]["partition"] == 0;
            check(is_free || !set.starts_with(SERVERS), &format!("a later change reaches all of {set}"))?;
        }
        let has_two_colours = wanted.contains_key(SERVERS) && wanted.contains_key(GREEN_SERVERS);
        for node in &nodes {
            let name = node.name.as_str();
            let member = members.iter().find(|member| member["name"] == name).unwrap_or(&Value::Null);
            let gets_tasks = node.is_worker() && is_member(&members, name) && member["cordoned"] != true;
            if !sets.contains(&node.set.as_str()) {
                check(environment == "edge" || !gets_tasks, &format!("{name} gets no tasks"))?;
                continue;
            }
            let pod = items(&pods["items"])
                .find(|pod| pod["metadata"]["name"] == name)
                .ok_or(format!("{name} is gone"))?;
            let mut containers =
                items(&pod["spec"]["initContainers"]).chain(items(&pod["spec"]["containers"]));
            check(
                node.is_ready && containers.all(|one| tag_of(text(one, "image")) == tag),
                &format!("{name} runs {tag}"),
            )?;
            check(gets_tasks || !node.is_worker(), &format!("{name} gets tasks"))?;
            if node.is_server() && !has_two_colours {
                check(member["replication"]["votes"] == true, &format!("{name} votes"))?;
            }
        }
        Ok(())
    }
}
