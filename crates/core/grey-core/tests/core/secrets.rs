//! Secrets of tenants: their rows, the tasks that name them, and the formats.

use grey_core::{
    Abilities, Answer, Command, Entry, FinishSecretsKey, LockSecrets, ReencryptSecrets, ReencryptedSecret,
    Rejection, RemoveSecret, ReplaceSecretsKey, SealedSecret, SetSecret, State, TaskId, TaskOptions,
    TaskSecrets, TaskSpec, TenantId, apply, limits, plan,
};
use grey_proof::Digest;

use crate::support::{TENANT, applied, founded, founded_at_newest, sealed, spec, submit};

const KEY: u8 = 7;

fn set(state: &mut State, name: &str) -> Result<Answer, Rejection> {
    let secret = sealed(state, TENANT, name, KEY);
    set_as(state, name, secret)
}

fn set_as(state: &mut State, name: &str, secret: SealedSecret) -> Result<Answer, Rejection> {
    let body = SetSecret { tenant: TENANT, name: name.to_owned(), secret };
    applied(state, Command::SetSecret(Box::new(body))).answer
}

fn remove(state: &mut State, name: &str) -> Result<Answer, Rejection> {
    let body = RemoveSecret { tenant: TENANT, name: name.to_owned() };
    applied(state, Command::RemoveSecret(body)).answer
}

fn lock(state: &mut State, is_locked: bool) {
    let body = LockSecrets { key: Digest([KEY; 32]), is_locked };
    applied(state, Command::LockSecrets(body)).answer.unwrap();
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn with(variables: &[&str], files: &[&str]) -> TaskSpec {
    let secrets = TaskSecrets { variables: names(variables), files: names(files) };
    TaskSpec { options: TaskOptions { secrets: Some(secrets), ..TaskOptions::default() }.into(), ..spec("a") }
}

fn ask(state: &mut State, spec: TaskSpec) -> Result<Answer, Rejection> {
    applied(state, Command::Submit(submit(vec![(spec, 1)]))).answer
}

fn announce(state: &mut State) {
    let Command::RegisterWorker(mut body) = crate::support::register(1, 1, 10, Vec::new()) else {
        unreachable!()
    };
    body.abilities = Abilities::for_all_options();
    applied(state, Command::RegisterWorker(body)).answer.unwrap();
}

fn placed(state: &mut State) -> Vec<TaskId> {
    let planned = plan(state, 10);
    let tasks = planned.placements.iter().map(|placement| placement.tasks.first).collect();
    applied(state, Command::Plan(planned)).answer.unwrap();
    tasks
}

#[test]
fn secret_has_versions_and_the_first_one_chooses_the_key() {
    let (mut state, _) = founded_at_newest();
    set(&mut state, "A").unwrap();
    set(&mut state, "A").unwrap();
    assert_eq!(state.secret(TENANT, "A").unwrap().version, 2);
    let stale = SealedSecret { version: 2, ..sealed(&state, TENANT, "A", KEY) };
    assert_eq!(set_as(&mut state, "A", stale), Err(Rejection::SecretChanged { name: "A".to_owned() }));
    let other = sealed(&state, TENANT, "B", 8);
    assert!(matches!(set_as(&mut state, "B", other.clone()), Err(Rejection::OtherSecretsKey { .. })));
    remove(&mut state, "A").unwrap();
    assert!(matches!(remove(&mut state, "A"), Err(Rejection::UnknownSecret { .. })));
    assert_eq!(state.secrets_key(), None);
    set_as(&mut state, "B", other).unwrap();
    assert_eq!(state.secrets_key().unwrap().id, Digest([8; 32]));
}

#[test]
fn submission_may_name_only_secrets_of_its_tenant() {
    let (mut state, _) = founded_at_newest();
    set(&mut state, "A").unwrap();
    set(&mut state, "tls.key").unwrap();
    ask(&mut state, with(&["A"], &["A", "tls.key"])).unwrap();
    let refused = ask(&mut state, with(&["A"], &["B"]));
    let field = "secret_files".to_owned();
    assert_eq!(refused, Err(Rejection::UnknownSecret { field, name: "B".to_owned() }));
    let foreign = grey_core::Submit { tenant: TenantId(1), ..submit(vec![(with(&["A"], &[]), 1)]) };
    let refused = applied(&mut state, Command::Submit(foreign)).answer;
    assert!(matches!(refused, Err(Rejection::UnknownSecret { .. })));
}

#[test]
fn names_that_cannot_be_given_are_refused() {
    let (mut state, _) = founded_at_newest();
    for name in ["", "1A", "a/b", "..", "a b", "ä", "A=B", &"A".repeat(limits::NAME_BYTES + 1)] {
        assert!(matches!(set(&mut state, name), Err(Rejection::OutOfBounds { .. })), "{name}");
    }
    for name in ["a.b", "GREY_X", "PATH"] {
        set(&mut state, name).unwrap();
    }
    let mut clashing = with(&["PATH"], &[]);
    clashing.environment = vec![("PATH".to_owned(), "/bin".to_owned())];
    let refused = [
        with(&[], &[]),
        with(&["a.b"], &[]),
        with(&["GREY_X"], &[]),
        with(&["PATH", "PATH"], &[]),
        with(&[], &["a.b", "PATH"]),
        clashing,
    ];
    for spec in refused {
        assert!(matches!(ask(&mut state, spec), Err(Rejection::OutOfBounds { .. })));
    }
    ask(&mut state, with(&["PATH"], &["GREY_X", "PATH", "a.b"])).unwrap();
}

#[test]
fn tasks_with_secrets_wait_while_the_leader_lacks_the_key() {
    let (mut state, _) = founded_at_newest();
    announce(&mut state);
    set(&mut state, "A").unwrap();
    lock(&mut state, true);
    ask(&mut state, with(&["A"], &[])).unwrap();
    ask(&mut state, spec("plain")).unwrap();
    assert_eq!(placed(&mut state), [TaskId(2)]);
    // A plan from before the lock is stale.
    lock(&mut state, false);
    let early = plan(&state, 10);
    lock(&mut state, true);
    let answer = applied(&mut state, Command::Plan(early)).answer;
    assert_eq!(answer, Ok(Answer::Planned { placed: 0, stale: 1 }));
    lock(&mut state, false);
    assert_eq!(placed(&mut state), [TaskId(1)]);
}

#[test]
fn secrets_of_a_tenant_are_bounded() {
    let (mut state, _) = founded_at_newest();
    let large = |state: &State, name: &str, size| SealedSecret {
        sealed: vec![0; size],
        ..sealed(state, TENANT, name, KEY)
    };
    let too_large = large(&state, "A", limits::SEALED_SECRET_BYTES + 1);
    assert!(matches!(set_as(&mut state, "A", too_large), Err(Rejection::OutOfBounds { .. })));
    let fitting = limits::TENANT_SECRET_BYTES / limits::SEALED_SECRET_BYTES;
    for number in 0..fitting {
        let name = format!("A{number}");
        let secret = large(&state, &name, limits::SEALED_SECRET_BYTES);
        set_as(&mut state, &name, secret).unwrap();
    }
    let next = large(&state, "B", limits::SEALED_SECRET_BYTES);
    assert!(matches!(set_as(&mut state, "B", next), Err(Rejection::QueueFull { .. })));
    // A replaced value does not count twice.
    let replaced = large(&state, "A0", limits::SEALED_SECRET_BYTES);
    set_as(&mut state, "A0", replaced).unwrap();
    remove(&mut state, "A0").unwrap();
    for number in 0..=limits::TENANT_SECRETS - fitting {
        set(&mut state, &format!("C{number}")).unwrap();
    }
    let refused = Rejection::QueueFull { what: "secrets".to_owned(), limit: limits::TENANT_SECRETS as u64 };
    assert_eq!(set(&mut state, "D"), Err(refused));
}

#[test]
fn execution_key_covers_names_and_forms() {
    let keys = [spec("a"), with(&["A"], &[]), with(&["B"], &[]), with(&[], &["A"]), with(&["A"], &["A"])];
    let keys: std::collections::BTreeSet<_> = keys.iter().map(|spec| spec.exec_key(None)).collect();
    assert_eq!(keys.len(), 5);
}

#[test]
fn secrets_need_their_feature_level() {
    let (mut state, _) = founded();
    let secret = sealed(&state, TENANT, "A", KEY);
    let body = SetSecret { tenant: TENANT, name: "A".to_owned(), secret };
    let entry = Entry { time_ms: 0, command: Command::SetSecret(Box::new(body)) }.encode().unwrap();
    let refused = Rejection::FeatureLevel { needed: 18, in_force: 3 };
    assert_eq!(apply(&mut state, 1, 2, &entry).unwrap().answer, Err(refused));
}

fn replace(state: &mut State, key: u8) -> Result<Answer, Rejection> {
    applied(state, Command::ReplaceSecretsKey(ReplaceSecretsKey { key: Digest([key; 32]) })).answer
}

fn finish(state: &mut State, key: u8) -> Result<Answer, Rejection> {
    applied(state, Command::FinishSecretsKey(FinishSecretsKey { key: Digest([key; 32]) })).answer
}

#[test]
fn key_is_replaced_once_all_secrets_have_the_next_one() {
    let (mut state, _) = founded_at_newest();
    // Without secrets, there is nothing to replace.
    assert!(matches!(replace(&mut state, 8), Err(Rejection::OutOfBounds { .. })));
    for name in ["A", "B", "C", "D"] {
        set(&mut state, name).unwrap();
    }
    assert!(replace(&mut state, KEY).is_err(), "the present key replaces itself");
    // A next key that no secret has can give way.
    for key in [9, 8, 8] {
        replace(&mut state, key).unwrap();
    }
    assert!(finish(&mut state, 8).is_err(), "secrets still have the earlier key");

    // When: a secret changes after the leader has read it. Then: its new value stays.
    let part = crate::support::secrets_key::reencrypted(&state, true);
    let changed = sealed(&state, TENANT, "A", 8);
    set_as(&mut state, "A", changed.clone()).unwrap();
    assert!(matches!(replace(&mut state, 9), Err(Rejection::OtherSecretsKey { .. })));
    remove(&mut state, "B").unwrap();
    applied(&mut state, part).answer.unwrap();
    assert_eq!(**state.secret(TENANT, "A").unwrap(), changed);
    let replaced = state.secret(TENANT, "C").unwrap();
    assert_eq!(
        (replaced.key, replaced.version, replaced.changed_by.as_str()),
        (Digest([8; 32]), 1, "somebody")
    );

    // When: a server that does not know of the replacement sets a value. Then: it is replaced, too.
    set(&mut state, "D").unwrap();
    assert!(finish(&mut state, 8).is_err());
    let part = crate::support::secrets_key::reencrypted(&state, true);
    applied(&mut state, part).answer.unwrap();
    assert!(state.secrets_to_reencrypt(&(TenantId(0), String::new())).0.is_empty());
    finish(&mut state, 8).unwrap();
    assert_eq!((state.secrets_key().unwrap().id, state.next_secrets_key()), (Digest([8; 32]), None));
    assert_eq!(state.secrets_key().unwrap().secrets, 3);
    assert!(set(&mut state, "A").is_err(), "the earlier key is still in use");
}

#[test]
fn tasks_wait_while_the_leader_lacks_either_key() {
    let (mut state, _) = founded_at_newest();
    set(&mut state, "A").unwrap();
    replace(&mut state, 8).unwrap();
    let lock = |state: &mut State, key: u8, is_locked| {
        let body = LockSecrets { key: Digest([key; 32]), is_locked };
        applied(state, Command::LockSecrets(body)).answer.unwrap();
    };
    for key in [KEY, 8] {
        lock(&mut state, key, true);
        assert!(state.waits_for_secrets_key(&with(&["A"], &[])));
        lock(&mut state, key, false);
        assert!(!state.waits_for_secrets_key(&with(&["A"], &[])));
    }
    // The last secret ends the replacement.
    remove(&mut state, "A").unwrap();
    assert_eq!((state.secrets_key(), state.next_secrets_key()), (None, None));
}

#[test]
fn parts_of_a_replacement_are_bounded_and_cover_everything() {
    let (mut state, _) = founded_at_newest();
    let names: Vec<String> = (0..600).map(|number| format!("S{number:03}")).collect();
    names.iter().for_each(|name| drop(set(&mut state, name).unwrap()));
    replace(&mut state, 8).unwrap();
    let (mut after, mut found) = (Some((TenantId(0), String::new())), Vec::new());
    while let Some(place) = after.take() {
        let (part, next) = state.secrets_to_reencrypt(&place);
        assert!(part.len() <= limits::REENCRYPTED_SECRETS);
        found.extend(part.into_iter().map(|((_, name), _)| name));
        after = next;
    }
    assert_eq!(found, names);
    let secrets = vec![
        ReencryptedSecret {
            tenant: TENANT,
            name: "A".to_owned(),
            version: 1,
            nonce: [0; 12],
            sealed: Vec::new()
        };
        limits::REENCRYPTED_SECRETS + 1
    ];
    let body = ReencryptSecrets { key: Digest([8; 32]), secrets };
    assert!(applied(&mut state, Command::ReencryptSecrets(body)).answer.is_err());
}

/// Published bytes of the entries and the rows of a replacement.
#[test]
fn published_bytes_of_a_replacement_stay_the_same() {
    let (mut state, _) = founded_at_newest();
    set(&mut state, "A").unwrap();
    replace(&mut state, 8).unwrap();
    let key = Digest([8; 32]);
    let secret = ReencryptedSecret {
        tenant: TENANT,
        name: "A".to_owned(),
        version: 1,
        nonce: [3; 12],
        sealed: vec![5; 2],
    };
    let entries = [
        Command::ReplaceSecretsKey(ReplaceSecretsKey { key }),
        Command::ReencryptSecrets(ReencryptSecrets { key, secrets: vec![secret] }),
        Command::FinishSecretsKey(FinishSecretsKey { key }),
    ];
    let encoded = entries.map(|command| hex(&Entry { time_ms: 0x01020304, command }.encode().unwrap()));
    let (key, nonce) = ("08".repeat(32), "03".repeat(12));
    let header = |kind: &str| format!("1300{kind}000403020100000000");
    assert_eq!(
        encoded,
        [
            format!("{}{key}", header("52")),
            format!("{}{key}0102014101{nonce}020505", header("53")),
            format!("{}{key}", header("54")),
        ]
    );
    let rows: std::collections::BTreeMap<_, _> = state.all_rows().into_iter().collect();
    assert_eq!(hex(&rows[&[&[51, 0, 0, 0, 0][..], b"next"].concat()]), format!("00{key}000000"));
    assert_eq!(19, 0x13);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Published bytes of the entries, the rows and the option.
#[test]
fn published_bytes_stay_the_same() {
    let (mut state, _) = founded_at_newest();
    let secret = sealed(&state, TENANT, "A", KEY);
    let body = SetSecret { tenant: TENANT, name: "A".to_owned(), secret };
    let entries = [
        Command::SetSecret(Box::new(body)),
        Command::RemoveSecret(RemoveSecret { tenant: TENANT, name: "A".to_owned() }),
        Command::LockSecrets(LockSecrets { key: Digest([KEY; 32]), is_locked: true }),
    ];
    let encoded = entries.map(|command| hex(&Entry { time_ms: 0x01020304, command }.encode().unwrap()));
    let (key, nonce, value) = ("07".repeat(32), "03".repeat(12), "07".repeat(40));
    let sealed = format!("01{key}{nonce}28{value}e8070873 6f6d65626f6479").replace(' ', "");
    let header = |kind: &str| format!("1200{kind}000403020100000000");
    assert_eq!(
        encoded,
        [
            format!("{}020141{sealed}", header("33")),
            format!("{}020141", header("34")),
            format!("{}{key}01", header("35")),
        ]
    );
    set(&mut state, "A").unwrap();
    let rows: std::collections::BTreeMap<_, _> = state.all_rows().into_iter().collect();
    assert_eq!(hex(&rows[&vec![51, 0, 0, 0, 0]]), format!("00{key}000128"));
    assert_eq!(hex(&rows[&vec![51, 0, 0, 0, 2, b'A']]), format!("01{sealed}"));
    let options = with(&["A"], &["b", "c"]).options;
    assert_eq!(postcard::to_vec(&options).unwrap(), [&[1, 6, 8, 1, 1][..], b"A\x02\x01b\x01c"].concat());
    // A checkpoint has the same rows.
    let read = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(read == state);
    let changed: std::collections::BTreeMap<_, _> = state.take_dirty_rows().into_iter().collect();
    assert!(rows.iter().all(|(key, value)| changed[key].as_ref() == Some(value)));
}
