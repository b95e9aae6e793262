//! Faults of containers, one after another, on the development cluster of `deploy/compose`, while a tenant submits jobs.
//! After each fault, every accepted job has succeeded, and all servers have the same state.

use std::process::Command;
use std::time::{Duration, Instant};

use super::cluster::{is_member, leader, members, rows, text, wait_for};
use super::docker::{Machine, NEW};
use super::engine::{Operator, answer_of};
use super::rehearsal::traffic::Tenant;
use crate::process::{results, root, run, text_of, write};

const SERVERS: [&str; 3] = ["server1", "server2", "server3"];
const WORKERS: [&str; 2] = ["worker1", "worker2"];
/// The service in whose container the operator works.
const CLIENT: &str = "client";
/// Duration of a fault that does not end by itself, and one that is longer than the lease of a worker.
const FAULT_DURATION: Duration = Duration::from_secs(3);
const LONG_FAULT_DURATION: Duration = Duration::from_secs(12);
/// Time for the cluster to start, and to be whole after a fault.
const NODE_LIMIT: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The control: a round without a fault.
    Nothing,
    KillLeader,
    KillFollower,
    StopLeader,
    CutOffLeader,
    CutOffFollower,
    KillWorker,
    StopWorkerPastItsLease,
    CutOffWorkerPastItsLease,
    RestartAll,
}

const FAULTS: [Fault; 10] = [
    Fault::Nothing,
    Fault::KillLeader,
    Fault::KillFollower,
    Fault::StopLeader,
    Fault::CutOffLeader,
    Fault::CutOffFollower,
    Fault::KillWorker,
    Fault::StopWorkerPastItsLease,
    Fault::CutOffWorkerPastItsLease,
    Fault::RestartAll,
];

/// The faults with these names, separated by commas; all without names.
fn chosen(names: &str) -> Result<Vec<Fault>, String> {
    let known = |fault: &Fault| format!("{fault:?}");
    if names.is_empty() {
        return Ok(FAULTS.to_vec());
    }
    let find = |name: &str| FAULTS.into_iter().find(|fault| known(fault) == name);
    let all = FAULTS.iter().map(known).collect::<Vec<_>>().join(", ");
    names
        .split(',')
        .map(|name| {
            find(name).ok_or_else(|| format!("no fault of containers is called {name}; there are {all}"))
        })
        .collect()
}

/// The development cluster, which ends with this value.
struct Composed {
    /// An engine for this cluster alone. Without one, the cluster runs on the engine of the user.
    own_engine: Option<Machine>,
    /// Compose as a part of `docker` or as a program of its own, with its first arguments.
    program: (&'static str, &'static [&'static str]),
    tag: String,
}

/// Whether the engine of the user responds, and has the image of workers with this tag.
fn has_image(tag: &str) -> bool {
    let image = format!("grey-worker:{tag}");
    text_of(Command::new("docker").args(["image", "inspect", "--format", "{{.Id}}", &image])).is_ok()
}

fn compose_program() -> Result<(&'static str, &'static [&'static str]), String> {
    let programs: [(&str, &[&str]); 2] = [("docker", &["compose"]), ("docker-compose", &[])];
    let runs = |(program, words): &(&str, &[&str])| {
        text_of(Command::new(program).args(*words).arg("version")).is_ok()
    };
    programs
        .into_iter()
        .find(runs)
        .ok_or_else(|| "Compose is missing: install Debian's package docker-compose".to_owned())
}

impl Composed {
    /// Uses the image that `GREY_TAG` names. Without that variable, the cluster has the binary of this checkout.
    fn start() -> Result<Composed, String> {
        let program = compose_program()?;
        let composed = match std::env::var("GREY_TAG") {
            Ok(tag) if has_image(&tag) => Composed { own_engine: None, program, tag },
            Ok(tag) => {
                return Err(format!(
                    "no Docker engine has the image grey-worker:{tag}: build it by deploy/image/build, or unset GREY_TAG"
                ));
            }
            Err(_) => {
                let machine = Machine::start()?;
                machine.build_image()?;
                Composed { own_engine: Some(machine), program, tag: NEW.to_owned() }
            }
        };
        composed.up()?;
        Ok(composed)
    }

    fn client(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.envs(self.own_engine.iter().map(|machine| ("DOCKER_HOST", machine.socket())));
        command.env("GREY_TAG", &self.tag);
        command
    }

    fn compose(&self, arguments: &[&str]) -> Command {
        let mut command = self.client(self.program.0);
        command.args(self.program.1).args(["--project-name", "grey-chaos", "--file"]);
        command.arg(root().join("deploy/compose/compose.yaml")).args(arguments);
        command
    }

    fn up(&self) -> Result<(), String> {
        text_of(&mut self.compose(&["up", "--detach"])).map(drop)
    }

    /// The container of a service.
    fn container(&self, service: &str) -> Result<String, String> {
        text_of(&mut self.compose(&["ps", "--quiet", service]))
    }

    fn change_network(&self, action: &[&str], service: &str) -> Result<(), String> {
        let mut docker = self.client("docker");
        docker.arg("network").args(action).args(["grey-chaos_default", &self.container(service)?]);
        text_of(&mut docker).map(drop)
    }

    /// Waits until all nodes work, and all servers have the same state.
    fn settle(&self) -> Result<(), String> {
        wait_for("all nodes work", NODE_LIMIT, || {
            let members = members(self)?;
            Ok(SERVERS.iter().chain(&WORKERS).all(|name| is_member(&members, name)).then_some(()))
        })?;
        wait_for("all servers have the same state", NODE_LIMIT, || {
            let calls = SERVERS.map(|server| {
                format!(
                    "GREY_ADDR=https://{server}:7654 grey-operate --quiet cluster status --here -o jsonl\n"
                )
            });
            let states = rows(&self.operate(&calls.concat())?);
            let indexes: Vec<u64> =
                states.iter().filter_map(|state| state["applied_index"].as_u64()).collect();
            // Only states at the same position of the log can be compared.
            if indexes.len() < SERVERS.len() || indexes.iter().any(|index| Some(index) != indexes.first()) {
                return Ok(None);
            }
            let hashes: Vec<&str> = states.iter().map(|state| text(state, "state_hash")).collect();
            let is_same = hashes.iter().all(|hash| !hash.is_empty() && Some(hash) == hashes.first());
            Ok(Some(if is_same { Ok(()) } else { Err(format!("the servers' states differ: {hashes:?}")) }))
        })?
    }

    fn leader(&self) -> Result<String, String> {
        wait_for("a server leads", NODE_LIMIT, || leader(self))
    }

    fn follower(&self) -> Result<String, String> {
        let leader = self.leader()?;
        let other = SERVERS.iter().find(|name| **name != leader);
        other.map(|name| (*name).to_owned()).ok_or_else(|| "there is no other server".to_owned())
    }

    fn kill(&self, service: &str) -> Result<(), String> {
        text_of(&mut self.compose(&["kill", "-s", "SIGKILL", service]))?;
        std::thread::sleep(FAULT_DURATION);
        self.up()
    }

    fn stop_for(&self, service: &str, time: Duration) -> Result<(), String> {
        text_of(&mut self.compose(&["pause", service]))?;
        std::thread::sleep(time);
        text_of(&mut self.compose(&["unpause", service])).map(drop)
    }

    fn cut_off_for(&self, service: &str, time: Duration) -> Result<(), String> {
        self.change_network(&["disconnect"], service)?;
        std::thread::sleep(time);
        self.change_network(&["connect", "--alias", service], service)
    }

    fn strike(&self, fault: Fault) -> Result<(), String> {
        match fault {
            Fault::Nothing => {
                std::thread::sleep(FAULT_DURATION);
                Ok(())
            }
            Fault::KillLeader => self.kill(&self.leader()?),
            Fault::KillFollower => self.kill(&self.follower()?),
            Fault::StopLeader => self.stop_for(&self.leader()?, FAULT_DURATION),
            Fault::CutOffLeader => self.cut_off_for(&self.leader()?, FAULT_DURATION),
            Fault::CutOffFollower => self.cut_off_for(&self.follower()?, FAULT_DURATION),
            Fault::KillWorker => self.kill(WORKERS[0]),
            Fault::StopWorkerPastItsLease => self.stop_for(WORKERS[1], LONG_FAULT_DURATION),
            Fault::CutOffWorkerPastItsLease => self.cut_off_for(WORKERS[1], LONG_FAULT_DURATION),
            Fault::RestartAll => text_of(self.compose(&["restart"]).args(SERVERS)).map(drop),
        }
    }

    /// Keeps the logs of all nodes in `target/ci/logs`.
    fn keep_logs(&self) -> Result<(), String> {
        let logs = self.compose(&["logs", "--no-color", "--timestamps"]).output();
        let logs = logs.map_err(|error| format!("the logs cannot be read: {error}"))?;
        write(&results().join("logs/chaos-compose.log"), &logs.stdout)
    }
}

impl Operator for Composed {
    fn operate(&self, script: &str) -> Result<String, String> {
        let servers = SERVERS.map(|server| format!("https://{server}:7654")).join(",");
        let mut docker = self.client("docker");
        docker.args(["exec", "--env", "GREY_OPERATOR=/founding", "--env", &format!("GREY_ADDR={servers}")]);
        answer_of(docker.arg(self.container(CLIENT)?).args(["sh", "-c", script]))
    }
}

impl Drop for Composed {
    fn drop(&mut self) {
        let _ = run(&mut self.compose(&["down", "--volumes", "--timeout", "5"]));
    }
}

/// Causes the named faults in turn for so many minutes, and at least once.
pub fn torment(names: &str, minutes: u64) -> Result<(), String> {
    let faults = chosen(names)?;
    let begun = Instant::now();
    let composed = Composed::start()?;
    let worked = composed.settle().and_then(|()| {
        println!("{:>5} s  3 servers and 2 workers work", begun.elapsed().as_secs());
        let limit = Duration::from_secs(60 * minutes);
        let mut is_first = true;
        while is_first || begun.elapsed() < limit {
            for fault in &faults {
                let tenant = Tenant::start(&composed)?;
                composed.strike(*fault)?;
                let jobs = tenant.check()?;
                composed.settle().map_err(|error| format!("after {fault:?}: {error}"))?;
                println!("{:>5} s  {fault:?}: {jobs} jobs succeeded", begun.elapsed().as_secs());
            }
            is_first = false;
        }
        Ok(())
    });
    composed.keep_logs()?;
    worked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_chosen_by_name() {
        assert_eq!(chosen("").unwrap(), FAULTS);
        assert_eq!(chosen("KillWorker,Nothing").unwrap(), [Fault::KillWorker, Fault::Nothing]);
        let error = chosen("KillWorker,FillDisk").unwrap_err();
        assert!(error.contains("FillDisk") && error.contains("RestartAll"), "{error}");
    }
}
