//! The Unix users of people.

use grey_core::{
    Abilities, Command, CreateLoginToken, CreateToken, DueRun, Entry, LoginFields, MapUser, Overlap, Person,
    RegisterWorker, RequireUsers, RevokeToken, RunAs, RunFields, SandboxLevel, SetSchedule, SetTenantUser,
    StartScheduledRun, TaskId, TaskSpec, TokenRole, UnmapUser,
};

use super::{Cluster, with};
use crate::identity::{NOW, assert_rows_are_all, token};
use crate::schedules::definition;
use crate::support::{TENANT, register, spec, submit};

fn user(name: &str, uid: u32) -> RunAs {
    RunAs { name: name.to_owned(), uid }
}

fn ada() -> RunAs {
    user("ada", 1_501)
}

fn login(name: &str) -> Person {
    Person::Login(name.to_owned())
}

fn task_of(user: Option<RunAs>) -> TaskSpec {
    with(spec("a"), |options| options.run_as = user)
}

fn map(user: RunAs, person: Person) -> Command {
    Command::MapUser(MapUser { user, person })
}

fn unmap(person: Option<Person>) -> Command {
    Command::UnmapUser(UnmapUser { name: "ada".to_owned(), person })
}

fn with_ada() -> Cluster {
    let mut cluster = Cluster::new(&[]);
    cluster.apply(map(ada(), login("lab:ada"))).unwrap();
    cluster
}

fn refusal(cluster: &mut Cluster, command: Command) -> String {
    cluster.apply(command).unwrap_err().to_string()
}

#[test]
fn user_of_the_system_of_a_tenant_or_with_2_meanings_is_refused() {
    let mut cluster = with_ada();
    let choose =
        |uid| Command::SetTenantUser(SetTenantUser { tenant: TENANT, uid, gid: None, reassigns: true });
    assert!(refusal(&mut cluster, choose(Some(1_501))).contains("the mapped user `ada`"));
    cluster.apply(choose(Some(1_600))).unwrap();
    for (name, uid, person, reason) in [
        ("root", 1_502, "b", "is root"),
        ("toor", 0, "b", "belongs to the system"),
        ("daemon", 999, "b", "belongs to the system"),
        ("nobody", 65_534, "b", "belongs to the system"),
        ("grey", 0x7000_0000, "b", "belongs to the system"),
        ("bob+entered", 1_502, "b", "not the name"),
        ("ada", 1_502, "b", "is mapped"),
        ("bob", 1_501, "b", "is mapped"),
        ("bob", 1_502, "lab:ada", "unmap that first"),
        ("bob", 1_600, "b", "the user of the tenant"),
    ] {
        let refusal = refusal(&mut cluster, map(user(name, uid), login(person)));
        assert!(refusal.contains(reason), "{name} {uid}: {refusal}");
    }
    cluster.apply(choose(None)).unwrap();
    cluster.apply(map(user("bob", 1_600), login("b"))).unwrap();
    assert_rows_are_all(&cluster.state);
}

#[test]
fn mapping_follows_id_or_login_and_its_user_outlives_the_token() {
    let mut cluster = with_ada();
    let [mapped, namesake, of_login] = [1, 2, 3].map(|seed| token(seed, TokenRole::Submitter));
    let ids = [mapped.id, namesake.id, of_login.id];
    assert!(cluster.apply(map(ada(), Person::Token(mapped.id))).is_err());
    for token in [mapped, namesake] {
        cluster.apply(Command::CreateToken(CreateToken::new(token))).unwrap();
    }
    let added = LoginFields { login: Some("lab:ada".to_owned()) };
    let body = CreateLoginToken {
        token: of_login,
        issuer: String::new(),
        subject: String::new(),
        nonce: None,
        added,
    };
    cluster.apply(Command::CreateLoginToken(Box::new(body))).unwrap();
    cluster.apply(map(ada(), Person::Token(ids[0]))).unwrap();
    assert!(refusal(&mut cluster, map(ada(), Person::Token(ids[2]))).contains("--login lab:ada"));
    let are_ada = |Cluster { state, .. }: &Cluster| {
        ids.map(|id| state.run_as_of(&state.person_of(&id)) == Some(&ada()))
    };
    assert_eq!(are_ada(&cluster), [true, false, true]);
    assert_rows_are_all(&cluster.state);
    for id in ids {
        cluster.apply(Command::RevokeToken(RevokeToken { id })).unwrap();
    }
    assert_eq!(are_ada(&cluster), [false; 3]);
    cluster.apply(unmap(Some(login("lab:ada")))).unwrap();
    cluster.submit(1, task_of(Some(ada())), 1);
    cluster.apply(unmap(None)).unwrap();
    assert!(cluster.try_submit(1, task_of(Some(ada())), 1).is_err());
    assert_eq!(cluster.state.jobs_run_as("ada").len(), 1);
}

#[test]
fn task_of_a_user_waits_for_a_worker_that_can_switch() {
    let mut cluster = with_ada();
    cluster.apply(register(1, 1, 8, Vec::new())).unwrap();
    let [mapped, plain] = [Some(ada()), None].map(|user| cluster.submit(1, task_of(user), 1));
    assert!(!cluster.runs(mapped) && cluster.runs(plain));
    let Command::RegisterWorker(body) = register(2, 1, 8, Vec::new()) else { panic!() };
    cluster
        .apply(Command::RegisterWorker(RegisterWorker { abilities: Abilities::for_all_options(), ..body }))
        .unwrap();
    cluster.settle();
    assert_eq!(cluster.assignment(mapped).spec.options.run_as, Some(ada()));
}

#[test]
fn requirement_refuses_only_programs_that_would_have_the_user_of_their_worker() {
    let (mut cluster, mut isolated) = (with_ada(), task_of(None));
    isolated.demand(SandboxLevel::Full);
    cluster.apply(Command::RequireUsers(RequireUsers { is_required: true })).unwrap();
    let specs = [task_of(None), task_of(Some(ada())), isolated, grey_fixtures::noop_spec()];
    assert_eq!(specs.map(|spec| cluster.try_submit(1, spec, 1).is_ok()), [false, true, true, true]);
    assert!(
        cluster.apply(Command::Submit(submit(vec![(task_of(Some(ada())), 1), (task_of(None), 1)]))).is_err()
    );
}

#[test]
fn due_run_has_the_user_of_the_author_and_a_demanded_one_that_of_its_sender() {
    let (mut cluster, bob) = (with_ada(), user("bob", 1_502));
    cluster.apply(map(bob.clone(), login("b"))).unwrap();
    let set = |user| {
        let definition = definition(submit(vec![(task_of(user), 1)]), Overlap::Allow);
        Command::SetSchedule(Box::new(SetSchedule {
            tenant: TENANT,
            name: "a".to_owned(),
            definition,
            next_due_ms: NOW,
            replaces: true,
        }))
    };
    let run = |due_ms: Option<u64>, run_as| {
        let due =
            due_ms.map(|due_ms| DueRun { expected_ms: due_ms, due_ms, next_ms: due_ms + 1, waits: false });
        let (name, submitter, added) =
            ("a".to_owned(), String::new(), RunFields { run_as, ..RunFields::default() });
        Command::StartScheduledRun(StartScheduledRun {
            tenant: TENANT,
            name,
            due,
            submitter,
            wall_ms: NOW,
            added,
        })
    };
    let authors = [Some(ada()), None, Some(bob.clone()), Some(ada())];
    assert_eq!(authors.map(|user| cluster.apply(set(user)).is_ok()), [true, false, false, true]);
    for command in [run(Some(NOW), None), run(None, None), run(None, Some(bob.clone()))] {
        cluster.apply(command).unwrap();
    }
    let users = [1, 2, 3].map(|task| cluster.state.spec(TaskId(task)).unwrap().options.run_as.clone());
    assert_eq!(users, [Some(ada()), None, Some(bob)]);
    cluster.apply(unmap(None)).unwrap();
    assert!(refusal(&mut cluster, run(Some(NOW + 1), None)).contains("unmapped"));
}

#[test]
fn commands_of_mappings_keep_their_bytes() {
    for (command, kind, body) in [
        (map(ada(), login("b")), 127, &b"\x03ada\xdd\x0b\x01\x01b"[..]),
        (unmap(None), 128, b"\x03ada\x00"),
        (Command::RequireUsers(RequireUsers { is_required: true }), 129, b"\x01"),
    ] {
        let bytes = Entry { time_ms: 0, command }.encode().unwrap();
        assert_eq!(bytes, [&[36, 0, kind, 0][..], &[0; 8], body].concat());
    }
}

#[test]
fn cancel_remembers_who_asked_and_joins_adjoining_tasks_of_one_person() {
    use grey_core::{Cancel, CancelBy, Canceller, Target, TaskId};
    let mut state = crate::support::founded_at_newest().0;
    let submitted = crate::support::submit(vec![(crate::support::spec("a"), 5)]);
    crate::support::applied(&mut state, Command::Submit(submitted)).answer.unwrap();
    // The last one has ended already.
    for (task, name) in [(2, "ada"), (3, "ada"), (1, "ada"), (4, "bob"), (1, "eve")] {
        let cancel =
            Cancel { tenant: crate::support::TENANT, target: Target::Task(TaskId(task)), wall_ms: 9_000 };
        let by = Canceller { name: name.to_owned(), uid: None };
        crate::support::applied(&mut state, Command::CancelBy(CancelBy { cancel, by })).answer.unwrap();
    }
    let noted = state.spec(TaskId(1)).unwrap().options.cancellations.clone().unwrap();
    let noted =
        Vec::from_iter(noted.iter().map(|one| (one.tasks.first.0, one.tasks.count, one.by.name.as_str())));
    assert_eq!(noted, [(1, 3, "ada"), (4, 1, "bob")]);
}
