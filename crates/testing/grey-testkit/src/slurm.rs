//! A real Slurm of 1 node on the loopback interface.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::RunsGrey;
use crate::{Home, Ran, free_port, require, wait_until};

pub struct Slurm {
    home: Home,
    daemons: Vec<Child>,
}

impl Slurm {
    /// Starts its daemons; `None` on a machine without Slurm.
    pub fn start() -> Option<Slurm> {
        require("slurmctld").then_some(())?;
        let mut slurm = Slurm { home: Home::new(), daemons: Vec::new() };
        let [controller, node] = [free_port(), free_port()];
        let said = |program: &str, option: &str| {
            Ran::of(Command::new(program).arg(option).output().unwrap()).text.trim().to_owned()
        };
        let (user, host, directory) =
            (said("id", "-un"), said("hostname", "-s"), slurm.home.path("").display().to_string());
        let configuration = format!(
            "ClusterName=test\nSlurmctldHost={host}(127.0.0.1)\nSlurmctldPort={controller}\nSlurmdPort={node}\n\
             CommunicationParameters=NoInAddrAny,NoCtldInAddrAny\nSlurmUser={user}\nSlurmdUser={user}\n\
             AuthType=auth/none\nCredType=cred/none\nProctrackType=proctrack/linuxproc\nTaskPlugin=task/none\n\
             EnforcePartLimits=ALL\nSchedulerParameters=batch_sched_delay=0\n\
             MpiDefault=none\nMailProg=/bin/true\nSelectType=select/cons_tres\nSelectTypeParameters=CR_CPU_Memory\n\
             SlurmdParameters=config_overrides\nStateSaveLocation={directory}\nSlurmdSpoolDir={directory}\n\
             SlurmctldPidFile={directory}/slurmctld.pid\nSlurmdPidFile={directory}/slurmd.pid\n\
             NodeName={host} NodeAddr=127.0.0.1 CPUs=4 RealMemory=8192\n\
             PartitionName=batch Nodes=ALL Default=YES State=UP\n"
        );
        std::fs::write(slurm.configuration(), configuration).unwrap();
        for daemon in ["slurmctld", "slurmd"] {
            let log = std::fs::File::create(slurm.home.path(&format!("{daemon}.log"))).unwrap();
            let mut command = Command::new(Path::new("/usr/sbin").join(daemon));
            command.arg("-D").env("SLURM_CONF", slurm.configuration()).stdout(Stdio::null()).stderr(log);
            slurm.daemons.push(command.spawn().unwrap());
        }
        wait_until("the node of Slurm is idle", || {
            slurm.run(&["sinfo", "--noheader", "--format=%t"]).text == "idle\n"
        });
        Some(slurm)
    }

    /// The file for the variable `SLURM_CONF`.
    pub fn configuration(&self) -> PathBuf {
        self.home.path("slurm.conf")
    }

    pub fn run(&self, words: &[&str]) -> Ran {
        Ran::of(
            Command::new(words[0])
                .args(&words[1..])
                .env("SLURM_CONF", self.configuration())
                .output()
                .unwrap(),
        )
    }
}

impl Drop for Slurm {
    fn drop(&mut self) {
        self.run(&["scancel", "--partition=batch"]);
        for daemon in &mut self.daemons {
            drop(daemon.kill());
            drop(daemon.wait());
        }
    }
}
