//! The names under which a job knows its nodes.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;

use crate::text::{distinct_names, host_name, variable};

/// The name of each node, from the addresses of the gang, and a remark for the log if they are not those of the workers.
pub(super) fn of_job(addresses: &[String]) -> (Vec<String>, Option<String>) {
    // Unlike a name that the worker has joined with, this one resolves, as scripts expect of their only node.
    if addresses.is_empty() {
        return (vec![host_name()], None);
    }
    let Some(workers) = variable(grey_variables::GANG_NAMES) else { return (addresses.to_vec(), None) };
    choose(workers.split(',').map(str::to_owned).collect(), addresses, |name| {
        (name, 0).to_socket_addrs().is_ok()
    })
}

/// Scripts connect to the names in the node list, so addresses stand in for names that do not resolve, as those of pods.
/// No entry may appear twice, though: Open MPI would start too few ranks.
fn choose(
    workers: Vec<String>,
    addresses: &[String],
    resolves: fn(&str) -> bool,
) -> (Vec<String>, Option<String>) {
    let are_distinct = BTreeSet::from_iter(addresses).len() == addresses.len();
    // A machine always knows its own name, so it takes 2 to tell.
    match workers.iter().take(2).find(|name| are_distinct && !resolves(name)) {
        Some(name) => (
            addresses.to_vec(),
            Some(format!(
                "the name of the worker {name} does not resolve, so SLURM_JOB_NODELIST has addresses"
            )),
        ),
        None => (distinct_names(workers), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_distinct_names_or_else_addresses_with_a_remark() {
        let chosen = |workers: [&str; 2], addresses: [&str; 2]| {
            let (names, remark) =
                choose(workers.map(str::to_owned).into(), &addresses.map(str::to_owned), |name| {
                    name != "pod"
                });
            (names.join(","), remark.is_some())
        };
        assert_eq!(chosen(["n1", "n2"], ["a", "b"]), ("n1,n2".into(), false));
        assert_eq!(chosen(["n1.lab", "n1.lab"], ["a", "a"]), ("n1.lab,n1-share2".into(), false));
        assert_eq!(chosen(["n1", "pod"], ["a", "b"]), ("a,b".into(), true));
    }
}
