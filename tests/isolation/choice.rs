//! Demands for the level by tasks, tenants and the cluster, and the messages where no worker enforces it.

use grey_api::ClusterStatus;
use grey_testkit::Home;
use grey_testkit::RunsGrey;

use super::machine::{Who, as_each_user};

#[test]
fn cluster_tenant_and_task_can_demand_the_level() {
    as_each_user(|machine| {
        let user_of =
            |arguments: &[&str]| machine.ok(&[arguments, &["--", "sh", "-c", "id -un 2>&1; true"]].concat());
        assert_ne!(user_of(&["run"]), "task\n");
        assert_eq!(user_of(&["run", "--sandbox", "full"]), "task\n");
        machine.ok(&["tenant", "create", "ada"]);
        // Several tenants share the worker, which the status says until they are separated.
        let unisolated = || {
            let status = machine.ok(&["cluster", "status", "--json"]);
            serde_json::from_str::<ClusterStatus>(&status).unwrap().unisolated_tenants
        };
        assert_eq!(unisolated(), Some(2));
        assert!(machine.ok(&["cluster", "status"]).contains("trusted_submitters"));
        machine.ok(&["tenant", "isolation", "ada", "full"]);
        assert_eq!((user_of(&["run", "-t", "ada"]).as_str(), unisolated()), ("task\n", Some(1)));
        machine.ok(&["cluster", "isolation", "full"]);
        assert_eq!((user_of(&["run"]).as_str(), unisolated()), ("task\n", None));
    });
}

#[test]
fn doctor_says_whether_the_level_can_be_enforced() {
    let text = Home::new().grey(&["doctor"]).text;
    assert!(text.contains("The level `full`"), "{text}");
}

#[test]
fn root_in_the_directory_of_a_user_is_warned_and_named() {
    as_each_user(|machine| {
        if machine.who() == Who::Root || !rustix::process::geteuid().is_root() {
            return;
        }
        machine.ok(&["down"]);
        let started = machine.grey_as_tester(&["run", "true"]);
        assert!(started.errors.contains("now gets files of root"), "{}", started.errors);
        for arguments in [&["run", "true"][..], &["down"]] {
            let refused = machine.grey(arguments);
            assert!(
                refused.status != 0 && refused.errors.contains("another user runs"),
                "{}",
                refused.errors
            );
        }
        assert_eq!(machine.grey_as_tester(&["down"]).status, 0);
    });
}
