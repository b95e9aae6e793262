//! Logins by an identity provider: their tokens, their nonces, their audit records and their format.

use grey_core::{
    Answer, Command, CreateJoinToken, CreateLoginToken, Effect, Entry, HistoryRecord, JoinTokenRow,
    LoginNonce, NodeRole, Rejection, State, TokenRole, TokenRow, limits,
};
use grey_proof::Digest;

use crate::support::{TENANT, applied, founded_at_newest};

fn login(token: u8, nonce: Option<u8>) -> CreateLoginToken {
    let token = TokenRow {
        id: Digest([token; 32]),
        name: "ada".to_owned(),
        role: TokenRole::Submitter,
        tenant: Some(TENANT),
        expires_wall_ms: 5_000,
        created_wall_ms: 1_000,
        created_by: "corp".to_owned(),
    };
    let nonce = nonce.map(|nonce| LoginNonce { digest: Digest([nonce; 32]), expires_wall_ms: 4_000 });
    CreateLoginToken {
        token,
        issuer: "https://a".to_owned(),
        subject: "b".to_owned(),
        nonce,
        added: Default::default(),
    }
}

fn ask(state: &mut State, body: CreateLoginToken) -> Result<Answer, Rejection> {
    applied(state, Command::CreateLoginToken(Box::new(body))).answer
}

#[test]
fn nonce_of_a_login_counts_only_once() {
    let (mut state, _) = founded_at_newest();
    ask(&mut state, login(1, Some(7))).unwrap();
    let again = ask(&mut state, login(2, Some(7)));
    assert!(matches!(again, Err(Rejection::NotAdmitted(_))), "{again:?}");
    assert_eq!(state.tokens().count(), 1, "a refused login creates no token");
    ask(&mut state, login(2, Some(8))).unwrap();
    // Programs log in without a nonce, any number of times.
    ask(&mut state, login(3, None)).unwrap();
    ask(&mut state, login(4, None)).unwrap();
    let mut late = login(5, Some(7));
    (late.token.created_wall_ms, late.token.expires_wall_ms) = (4_001, 9_000);
    ask(&mut state, late).unwrap();
}

#[test]
fn expired_tokens_leave_room_for_a_login() {
    let (mut state, _) = founded_at_newest();
    for number in 0..limits::TENANT_TOKENS {
        let mut body = login(0, None);
        body.token.id = Digest::of(&number.to_le_bytes());
        ask(&mut state, body).unwrap();
    }
    let refused = ask(&mut state, login(1, None)).unwrap_err();
    assert_eq!(refused.to_string(), "the tenant's valid tokens are at their limit of 1024");
    let mut late = login(1, None);
    (late.token.created_wall_ms, late.token.expires_wall_ms) = (5_001, 9_000);
    ask(&mut state, late).unwrap();
}

#[test]
fn expired_nonces_leave_room_for_a_login() {
    let (mut state, _) = founded_at_newest();
    let at = |wall_ms: u64, nonce_expires_wall_ms| {
        let mut body = login(0, None);
        body.token.id = Digest::of(&wall_ms.to_le_bytes());
        (body.token.created_wall_ms, body.token.expires_wall_ms) = (wall_ms, wall_ms + 1);
        body.nonce = Some(LoginNonce { digest: body.token.id, expires_wall_ms: nonce_expires_wall_ms });
        body
    };
    for wall_ms in 1..=limits::USED_NONCES as u64 {
        // The helper `applied` would check all rows after each entry, which takes quadratic time.
        let command = Command::CreateLoginToken(Box::new(at(wall_ms, 100_000)));
        let (entry, index) = (Entry { time_ms: state.meta().time_ms, command }, state.applied_index() + 1);
        grey_core::apply(&mut state, 1, index, &entry.encode().unwrap()).unwrap();
    }
    let refused = ask(&mut state, at(100_000, 200_000));
    assert!(matches!(refused, Err(Rejection::QueueFull { .. })), "{refused:?}");
    ask(&mut state, at(100_001, 200_000)).unwrap();
}

#[test]
fn expired_join_tokens_leave_room_for_another() {
    let (mut state, _) = founded_at_newest();
    let mut create = |number: usize, created_wall_ms: u64| {
        let (id, expires_wall_ms) = (Digest::of(&number.to_le_bytes()), created_wall_ms + 1_000);
        let token = JoinTokenRow { id, role: NodeRole::Worker, expires_wall_ms, created_wall_ms };
        applied(&mut state, Command::CreateJoinToken(CreateJoinToken { token })).answer
    };
    for number in 1..=limits::JOIN_TOKENS {
        create(number, 1_000).unwrap();
    }
    assert!(matches!(create(0, 2_000), Err(Rejection::QueueFull { .. })));
    create(0, 2_001).unwrap();
}

#[test]
fn login_is_bounded_and_audited() {
    let (mut state, _) = founded_at_newest();
    let mut long = login(1, Some(7));
    long.nonce.as_mut().unwrap().expires_wall_ms = 1_001 + limits::LOGIN_MS;
    assert!(matches!(ask(&mut state, long), Err(Rejection::OutOfBounds { .. })));
    let large = CreateLoginToken { subject: "x".repeat(limits::LOGIN_TEXT_BYTES + 1), ..login(1, None) };
    assert!(matches!(ask(&mut state, large), Err(Rejection::OutOfBounds { .. })));
    let effects = applied(&mut state, Command::CreateLoginToken(Box::new(login(1, None)))).effects;
    let record = effects.iter().find_map(|effect| match effect {
        Effect::History(HistoryRecord::Audit(leaf)) => {
            Some(String::from_utf8_lossy(&leaf.bytes).into_owned())
        }
        _ => None,
    });
    let record = record.unwrap();
    assert!(record.contains("token.login") && record.contains("issuer https://a, subject b"), "{record}");
}

#[test]
fn published_bytes_stay_the_same() {
    let command = Command::CreateLoginToken(Box::new(login(1, Some(7))));
    assert_eq!(command.feature_level(), 19);
    let bytes = Entry { time_ms: 0x01020304, command }.encode().unwrap();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let (token, nonce) = ("01".repeat(32), "07".repeat(32));
    assert_eq!(
        hex,
        format!(
            "130047000403020100000000{token}036164610101028827e80704636f72700968747470733a2f2f61016201{nonce}a01f"
        )
    );
}
