//! Audit records: each change of tenants, tokens and nodes leaves one, in the same entry.

use grey_core::{
    Answer, Applied, AuditLeaf, Command, CreateTenant, CreateToken, Effect, Entry, EntryError, HistoryRecord,
    RaiseFeatureLevel, RecordRefusals, Refusals, Rejection, Requester, RevokeToken, SetTenantQuota, State,
    TaskDefaults, TenantId, TokenRole, TokenRow, limits,
};
use grey_proof::{AuditOutcome, AuditRecord, Digest, leaf_hash};

use crate::support::{applied, founded, founded_at_newest};

const NOW: u64 = 1_700_000_000_000;

fn requester(name: &str, tenant: Option<TenantId>) -> Requester {
    Requester {
        name: name.to_owned(),
        role: "operator".to_owned(),
        tenant,
        origin: "192.0.2.1".to_owned(),
        request: "r1".to_owned(),
        wall_ms: NOW,
    }
}

fn create(name: &str) -> Command {
    let defaults = TaskDefaults {
        resources: grey_core::Resources::default(),
        timeout_ms: 1_000,
        output_limit_bytes: 0,
        priority: 0,
    };
    Command::CreateTenant(CreateTenant { name: name.to_owned(), defaults, weight_milli: 1_000 })
}

fn token(role: TokenRole) -> TokenRow {
    TokenRow {
        id: Digest::of(b"token"),
        name: "ci".to_owned(),
        role,
        tenant: role.is_of_tenant().then_some(TenantId(2)),
        expires_wall_ms: NOW + 1_000,
        created_wall_ms: NOW,
        created_by: String::new(),
    }
}

/// The audit records of an entry. Each is a leaf of the log.
fn records(found: &Applied) -> Vec<AuditRecord> {
    let leaves: Vec<&AuditLeaf> = found
        .effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::History(HistoryRecord::Audit(leaf)) => Some(&**leaf),
            _ => None,
        })
        .collect();
    let grown: Vec<(u64, Digest)> = found
        .effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::LogGrew { position, hashes } => Some((*position, hashes[0])),
            _ => None,
        })
        .collect();
    let hashes: Vec<(u64, Digest)> =
        leaves.iter().map(|leaf| (leaf.position, leaf_hash(&leaf.bytes))).collect();
    assert_eq!(grown, hashes);
    leaves.iter().map(|leaf| serde_json::from_slice(&leaf.bytes).unwrap()).collect()
}

fn one(state: &mut State, command: Command) -> AuditRecord {
    let found = applied(state, command);
    found.answer.as_ref().unwrap();
    let [record] = records(&found).try_into().unwrap();
    record
}

#[test]
fn change_leaves_record_with_requester_target_and_new_values() {
    let mut state = founded_at_newest().0;
    let before = state.audit_records();
    let record = one(&mut state, create("team-a").requested_by(requester("alice", None)));
    assert_eq!(record.number, before + 1);
    assert_eq!((record.index, record.term, record.time_ms()), (state.applied_index(), 1, Some(NOW)));
    let texts =
        [&record.actor, &record.role, &record.origin, &record.request, &record.action, &record.target];
    assert_eq!(texts, ["alice", "operator", "192.0.2.1", "r1", "tenant.create", "tenant team-a"]);
    assert_eq!((record.change.as_str(), record.tenant.as_str()), ("weight_milli 1000", "team-a"));
    assert_eq!((record.outcome, record.count), (AuditOutcome::Applied, 1));
    // A removed row is named as it was before.
    let create = CreateToken::new(token(TokenRole::Viewer));
    let created = one(&mut state, Command::CreateToken(create));
    assert_eq!((created.actor.as_str(), created.tenant.as_str()), ("cluster", "default"));
    let revoke = Command::RevokeToken(RevokeToken { id: Digest::of(b"token") });
    let revoked = one(&mut state, revoke.requested_by(requester("bob", None)));
    assert!(revoked.target.starts_with("token ci ("), "{}", revoked.target);
    assert_eq!(revoked.number, record.number + 2);
    let quota = SetTenantQuota {
        tenant: TenantId(2),
        weight_milli: None,
        queued_tasks: Some(Some(7)),
        rate: Some(None),
    };
    let changed = one(&mut state, Command::SetTenantQuota(quota));
    assert_eq!(changed.change, "queued_tasks 7, rate unset");
}

#[test]
fn refused_change_leaves_no_record() {
    let mut state = founded_at_newest().0;
    let (records_before, root) = (state.audit_records(), state.meta().log.root());
    let found = applied(&mut state, create("default").requested_by(requester("alice", None)));
    assert!(found.answer.is_err());
    assert_eq!((state.audit_records(), state.meta().log.root()), (records_before, root));
}

#[test]
fn refusals_are_recorded_with_code_count_and_tenant() {
    let mut state = founded_at_newest().0;
    let refusals = |count| Refusals {
        requester: requester("eve", Some(TenantId(2))),
        action: "GET /v1/nodes".to_owned(),
        code: "forbidden".to_owned(),
        count,
    };
    let command = Command::RecordRefusals(RecordRefusals { refusals: vec![refusals(3), refusals(0)] });
    let found = applied(&mut state, command);
    assert_eq!(found.answer, Ok(Answer::Done));
    let [record, smallest] = records(&found).try_into().unwrap();
    assert_eq!((record.outcome, record.count, smallest.count), (AuditOutcome::Refused, 3, 1));
    let texts = [&record.action, &record.change, &record.tenant, &record.actor];
    assert_eq!(texts, ["GET /v1/nodes", "forbidden", "default", "eve"]);
    let many = RecordRefusals { refusals: vec![refusals(1); limits::REFUSALS + 1] };
    let refused = applied(&mut state, Command::RecordRefusals(many)).answer;
    assert!(matches!(refused, Err(Rejection::OutOfBounds { .. })), "{refused:?}");
}

#[test]
fn long_texts_of_requester_are_cut_and_impossible_time_is_replaced() {
    let mut state = founded_at_newest().0;
    let long = Requester { origin: "ä".repeat(5_000), wall_ms: u64::MAX, ..requester("alice", None) };
    let record = one(&mut state, create("team-a").requested_by(long));
    assert_eq!(record.origin, "ä".repeat(limits::AUDIT_TEXT_BYTES / 2));
    assert_eq!(record.time_ms(), Some(state.meta().founded_at_ms));
}

#[test]
fn records_begin_with_their_feature_level() {
    let mut state = founded().0;
    for level in state.feature_level() + 1..10 {
        let raised = applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
        assert!(records(&raised).is_empty());
    }
    assert!(records(&applied(&mut state, create("early"))).is_empty());
    for command in [
        create("early-too").requested_by(requester("alice", None)),
        Command::CreateToken(CreateToken::new(token(TokenRole::AuditReader))),
        Command::RecordRefusals(RecordRefusals { refusals: Vec::new() }),
    ] {
        let refused = applied(&mut state, command).answer;
        assert!(matches!(refused, Err(Rejection::FeatureLevel { needed: 10, .. })), "{refused:?}");
    }
    let raised = one(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(10)));
    assert_eq!((raised.number, raised.action.as_str()), (1, "cluster.upgrade"));
}

#[test]
fn requested_command_encoding_is_stable_and_does_not_nest() {
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let short = Requester {
        name: "a".to_owned(),
        role: "b".to_owned(),
        tenant: Some(TenantId(2)),
        origin: "c".to_owned(),
        request: "d".to_owned(),
        wall_ms: 5,
    };
    let revoke = Command::RevokeToken(RevokeToken { id: Digest([1; 32]) });
    let command = revoke.clone().requested_by(short.clone());
    let entry = Entry { time_ms: 0x0102_0304, command };
    let bytes = entry.encode().unwrap();
    assert_eq!(Entry::decode(&bytes).unwrap(), entry);
    let inner = format!("030016000000000000000000{}", "01".repeat(32));
    assert_eq!(hex(&bytes), format!("0a00240004030201000000000161016201020163016405{:02x}{inner}", 12 + 32));
    // An entry with a requester cannot contain another one, nor a command that leaves no record.
    let nested = |inner: &[u8]| {
        let mut bytes = bytes[..12].to_vec();
        bytes.extend(postcard::to_vec(&(&short, inner)).unwrap());
        Entry::decode(&bytes).unwrap_err()
    };
    assert_eq!(nested(&bytes), EntryError::Malformed { kind: 36 });
    let tick = Entry { time_ms: 0, command: Command::Tick }.encode().unwrap();
    assert_eq!(nested(&tick), EntryError::Malformed { kind: 36 });
    assert_eq!(Command::Tick.requested_by(short), Command::Tick);
}
