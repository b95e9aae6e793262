//! Defaults for distributed training: the processes that a task starts, and the network between members of a gang.

use std::net::IpAddr;

use grey_core::{DEVICE_MILLI, GPU, Rendezvous, TaskSpec};

use crate::os::interfaces;

const NCCL_INTERFACE: &str = "NCCL_SOCKET_IFNAME";
/// The settings of a site, which variables would override. A sandbox does not have the file.
const NCCL_SETTINGS: &str = "/etc/nccl.conf";

fn gpus(spec: &TaskSpec) -> u64 {
    spec.device_milli(GPU) / DEVICE_MILLI
}

fn own_variable<'a>(spec: &'a TaskSpec, name: &str) -> Option<&'a str> {
    spec.environment.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
}

/// The number of processes that share a task's `cpus`. `torchrun` and Lightning would limit the threads of each, but
/// take Grey's `OMP_NUM_THREADS` for the user's choice.
pub(super) fn processes(spec: &TaskSpec, cpus: u64) -> u64 {
    // The flag may be part of a shell's script.
    let words = spec.command.iter().flat_map(|word| word.split_whitespace()).flat_map(|word| word.split('='));
    let flag = words.skip_while(|word| !["--nproc-per-node", "--nproc_per_node"].contains(word)).nth(1);
    let count = match (flag.or_else(|| own_variable(spec, "PET_NPROC_PER_NODE")), gpus(spec)) {
        (Some("cpu"), _) | (Some("auto"), 0) => cpus,
        (Some(count), gpus) => count.parse().unwrap_or(gpus),
        (None, gpus) if spec.options.gang.is_some() => gpus,
        (None, _) => 1,
    };
    count.max(1)
}

/// The interface on which the other members reach this one.
fn interface(rendezvous: &Rendezvous, rank: u32) -> Option<String> {
    let own = rendezvous.hosts.get(rank as usize)?;
    let address = own.parse::<IpAddr>().ok().filter(|address| !address.is_loopback());
    // A name may mean 127.0.1.1 on its own host, and no interface has an address that a router translates.
    address.and_then(interfaces::with_address).or_else(|| {
        let other = rendezvous.hosts.iter().find(|host| *host != own);
        interfaces::towards(other.map_or("127.0.0.1", String::as_str), rendezvous.port)
    })
}

fn has_nccl_settings(spec: &TaskSpec) -> bool {
    let sets_it = |text: String| text.lines().any(|line| line.starts_with(NCCL_INTERFACE));
    own_variable(spec, "NCCL_CONF_FILE").is_some()
        || (spec.options.full_isolation.is_none()
            && std::fs::read_to_string(NCCL_SETTINGS).is_ok_and(sets_it))
}

/// The variables of a member that depend on its worker and its GPUs.
pub(super) fn variables(spec: &TaskSpec, rendezvous: &Rendezvous, rank: u32) -> Vec<(&'static str, Vec<u8>)> {
    let mut variables = Vec::new();
    // Lightning starts a process for each GPU only if this variable is absent.
    if gpus(spec) < 2 {
        variables.push(("LOCAL_RANK", b"0".to_vec()));
    }
    // By itself, Gloo listens at the address of the host's name, which Debian and Ubuntu set to 127.0.1.1.
    if let Some(name) = interface(rendezvous, rank) {
        variables.extend(
            [grey_variables::GANG_INTERFACE, "GLOO_SOCKET_IFNAME"]
                .map(|key| (key, name.clone().into_bytes())),
        );
        if !has_nccl_settings(spec) {
            // Without `=`, `eth1` would also mean `eth10`.
            variables.push((NCCL_INTERFACE, format!("={name}").into_bytes()));
        }
    }
    variables
}

#[cfg(test)]
mod tests {
    use grey_core::Devices;

    use super::*;

    #[test]
    fn processes_are_those_of_torchrun_or_one_for_each_gpu_of_a_member() {
        let count = |command: &[&str], gang, count| {
            let mut spec = grey_fixtures::task_spec();
            spec.command = command.iter().map(|word| (*word).to_owned()).collect();
            (spec.options.gang, spec.devices) = (gang, vec![Devices { name: GPU.to_owned(), count }]);
            processes(&spec, 64)
        };
        assert_eq!(count(&["torchrun", "--nproc-per-node", "2", "a.py"], Some(4), 8), 2);
        assert_eq!(count(&["sh", "-c", "cd a && torchrun --nproc_per_node=4 a.py"], None, 0), 4);
        assert_eq!(count(&["torchrun", "--nproc-per-node=gpu"], None, 8), 8);
        assert_eq!(count(&["torchrun", "--nproc-per-node=auto"], None, 0), 64);
        assert_eq!(count(&["torchrun", "--nproc-per-node=0"], None, 0), 1);
        assert_eq!(count(&["python", "a.py"], Some(4), 8), 8);
        assert_eq!(count(&["python", "a.py"], None, 8), 1);
    }
}
