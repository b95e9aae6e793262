//! The Unix users of tenants.

use grey_core::{
    Abilities, Ability, Command, DeclaredMount, Outcome, SetTenantUser, TaskLimits, TaskOptions, TenantId,
    UnixUser,
};
use grey_proof::Digest;

use super::{Cluster, task, with};
use crate::identity::assert_rows_are_all;
use crate::support::{founded, mounting, register, spec};

/// Returns the refusal, or an empty text.
fn choose(cluster: &mut Cluster, tenant: u32, uid: Option<u32>, reassigns: bool) -> String {
    let body = SetTenantUser { tenant: TenantId(tenant), uid, gid: None, reassigns };
    cluster.apply(Command::SetTenantUser(body)).err().map(|refusal| refusal.to_string()).unwrap_or_default()
}

fn add_worker(cluster: &mut Cluster, node: u8, switches_users: bool) {
    let Command::RegisterWorker(mut body) = register(node, 1, 64, Vec::new()) else { panic!() };
    body.labels = DeclaredMount { name: "data".to_owned(), writable: true, tenants: None }.labels();
    body.abilities =
        Abilities::for_all_options().iter().filter(|one| switches_users || *one != Ability::User).collect();
    cluster.apply(Command::RegisterWorker(body)).unwrap();
    cluster.settle();
}

#[test]
fn user_of_the_system_or_of_another_tenant_is_refused() {
    let mut cluster = Cluster::new(&[(1, 0)]);
    let automatic = cluster.state.user_of(TenantId(1)).unwrap();
    for id in [0, 999, 61_184, 65_534, 65_535, 0x7000_0000, automatic.uid, u32::MAX] {
        assert!(choose(&mut cluster, 2, Some(id), true).contains("belongs to the system"), "{id}");
        let group = SetTenantUser { tenant: TenantId(2), uid: None, gid: Some(id), reassigns: false };
        assert!(cluster.apply(Command::SetTenantUser(group)).is_err(), "{id}");
    }
    assert_eq!(choose(&mut cluster, 1, Some(1_500), false), "");
    assert_eq!(cluster.state.user_of(TenantId(1)), Some(UnixUser { uid: 1_500, ..automatic }));
    assert!(choose(&mut cluster, 2, Some(1_500), true).contains("is the user of"));
    let running = cluster.submit(1, task(1), 1);
    assert_eq!(choose(&mut cluster, 1, None, false), "");
    assert_eq!(cluster.state.user_of(TenantId(1)), Some(automatic));
    assert!(choose(&mut cluster, 2, Some(1_500), true).contains("may still have it"));
    cluster.end(running, Outcome::Exited(0));
    assert!(choose(&mut cluster, 2, Some(1_500), false).contains("--reassign"));
    assert_eq!(choose(&mut cluster, 2, Some(1_500), true), "");
    assert!(choose(&mut cluster, 1, Some(1_500), true).contains("is the user of"));
    assert_rows_are_all(&cluster.state);
}

#[test]
fn worker_gets_the_person_only_of_tasks_that_may_reuse_files() {
    fn full(options: &mut TaskOptions) {
        options.limits = Some(TaskLimits::default());
        options.full_isolation = Some(());
    }
    let mut cluster = Cluster::new(&[]);
    add_worker(&mut cluster, 1, true);
    let mut gets_person = |change: fn(&mut TaskOptions)| {
        let own = with(spec("a"), |options| options.person = Some(Digest([1; 32]).into()));
        let task = cluster.submit(1, with(own, change), 1);
        cluster.assignment(task).spec.options.person.is_some()
    };
    assert!(gets_person(|_| {}) && gets_person(full));
    assert!(gets_person(|options| options.separated = Some(())));
    assert!(!gets_person(|options| options.reproducible = Some(())));
    assert!(!gets_person(|options| options.reexecutions = Some(1)));
    assert!(!gets_person(|options| {
        full(options);
        options.separated = Some(());
    }));
}

#[test]
fn only_a_chosen_user_keeps_tasks_with_mounts_from_workers_that_cannot_switch() {
    let (mut cluster, mounted) = (Cluster::new(&[]), mounting(spec("a"), "data", true));
    add_worker(&mut cluster, 1, false);
    let first = cluster.submit(1, mounted.clone(), 1);
    assert_eq!(cluster.assignment(first).spec.options.user, None);
    assert_eq!(choose(&mut cluster, 1, Some(1_500), false), "");
    let (second, plain) = (cluster.submit(1, mounted, 1), cluster.submit(1, spec("b"), 1));
    assert!(!cluster.runs(second) && cluster.runs(plain));
    add_worker(&mut cluster, 2, true);
    assert_eq!(cluster.assignment(second).spec.options.user.unwrap().uid, 1_500);
}

#[test]
fn no_submission_names_a_user_and_released_levels_have_none() {
    let user = Some(UnixUser::with_own_group(1_500));
    assert!(Cluster::new(&[]).try_submit(1, with(task(1), |options| options.user = user), 1).is_err());
    assert_eq!(founded().0.user_of(TenantId(1)), None);
}
