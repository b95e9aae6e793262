//! The rights of jobs, and the aliases and members of tenants.

use grey_core::{
    AttemptId, Command, CreateTenant, CreateToken, Entry, Epoch, Outcome, Person, RevokeToken,
    SetTenantAliases, SetTenantMember, TenantId, TokenRole, TokenRow,
};
use grey_proof::Digest;

use super::{Cluster, task, with};
use crate::identity::assert_rows_are_all;

/// Creates a token that is valid for 1 second.
fn create_token(cluster: &mut Cluster, number: u8, created_wall_ms: u64) -> Digest {
    let id = Digest([number; 32]);
    let token = TokenRow {
        id,
        name: "ada".to_owned(),
        role: TokenRole::Submitter,
        tenant: Some(TenantId(1)),
        expires_wall_ms: created_wall_ms + 1_000,
        created_wall_ms,
        created_by: String::new(),
    };
    cluster.apply(Command::CreateToken(CreateToken::new(token))).unwrap();
    id
}

fn aliases(tenant: u32, aliases: &[&str]) -> Command {
    let aliases = aliases.iter().map(ToString::to_string).collect();
    Command::SetTenantAliases(SetTenantAliases { tenant: TenantId(tenant), aliases })
}

fn member(person: Person) -> Command {
    Command::SetTenantMember(SetTenantMember { tenant: TenantId(2), person, is_member: true })
}

#[test]
fn only_the_held_attempt_has_a_grant_and_its_expired_token_stays() {
    let mut cluster = Cluster::new(&[(1, 0)]);
    let [used, unused] = [1, 2].map(|number| create_token(&mut cluster, number, 1_000));
    let asking = with(task(1), |options| options.api_access = Some(()));
    assert!(cluster.try_submit(1, asking.clone(), 1).unwrap_err().to_string().contains("needs a submitter"));
    let first = cluster.submit(1, with(asking, |options| options.grantor = Some(Box::new(used))), 1);
    let (worker, attempt) = cluster.held()[0];
    let node = cluster.state.workers()[&worker].node;
    assert_eq!(cluster.state.grant_of(attempt, &node).unwrap().grantor, used);
    assert_eq!(cluster.state.grant_of(attempt, &Digest::ZERO), None);
    assert_eq!(
        cluster.state.grant_of(AttemptId { epoch: Epoch(attempt.epoch.0 + 1), ..attempt }, &node),
        None
    );
    let has = |cluster: &Cluster, id| cluster.state.tokens().any(|row| row.id == id);
    create_token(&mut cluster, 3, 9_000);
    assert!(has(&cluster, used) && !has(&cluster, unused));
    assert_rows_are_all(&cluster.state);
    cluster.end(first, Outcome::Exited(0));
    assert_eq!(cluster.state.grant_of(attempt, &node), None);
    create_token(&mut cluster, 4, 9_000);
    assert!(!has(&cluster, used));
}

#[test]
fn name_in_any_letter_case_means_one_tenant() {
    let mut cluster = Cluster::new(&[]);
    cluster.apply(aliases(3, &["Proj_A.1", "Physics", "C"])).unwrap();
    assert_eq!(cluster.state.tenant_called("PROJ_a.1"), Some(TenantId(3)));
    for wrong in ["proj_a.1", "E", "", "..", "a b", "a,b", "ä", &"a".repeat(129)] {
        assert!(cluster.apply(aliases(4, &[wrong])).is_err(), "{wrong}");
    }
    let defaults = cluster.state.tenants()[&TenantId(1)].defaults;
    let create =
        Command::CreateTenant(CreateTenant { name: "physics".to_owned(), weight_milli: 1, defaults });
    assert!(cluster.apply(create.clone()).is_err());
    assert_rows_are_all(&cluster.state);
    cluster.apply(aliases(3, &[])).unwrap();
    cluster.apply(create).unwrap();
}

#[test]
fn membership_ends_with_its_token() {
    let mut cluster = Cluster::new(&[]);
    let id = create_token(&mut cluster, 1, 1_000);
    cluster.apply(member(Person::Token(id))).unwrap();
    assert_eq!(Vec::from_iter(cluster.state.members()), [(&Person::Token(id), &vec![TenantId(2)])]);
    assert_rows_are_all(&cluster.state);
    cluster.apply(Command::RevokeToken(RevokeToken { id })).unwrap();
    assert_eq!(cluster.state.members().count(), 0);
    assert!(cluster.apply(member(Person::Token(id))).is_err());
}

#[test]
fn published_bytes_stay_the_same() {
    let login = Person::Login("a:b".to_owned());
    for (command, kind, body) in
        [(aliases(2, &["A"]), 130, &b"\x02\x01\x01A"[..]), (member(login), 131, &b"\x02\x01\x03a:b\x01"[..])]
    {
        assert_eq!(command.feature_level(), 36);
        let bytes = Entry { time_ms: 0, command }.encode().unwrap();
        assert_eq!((bytes[2], &bytes[12..]), (kind, body));
    }
}
