//! The persons behind tokens, and the default of ownership.

use grey_core::{
    Command, CreateToken, Entry, RaiseFeatureLevel, RevokeToken, SAFETY_LEVEL, SetOwnership, State, TenantId,
    TokenFields, TokenPerson, TokenRole, TokenRow,
};

use crate::identity::{assert_rows_are_all, token};
use crate::support::{TENANT, applied, founded, founded_at_newest};

fn accept(state: &mut State, command: Command) {
    applied(state, command).answer.unwrap();
}

fn raise(state: &mut State, newest: u16) {
    for level in state.feature_level() + 1..=newest {
        accept(state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
    }
}

fn set_ownership(state: &mut State, tenant: Option<TenantId>, is_enforced: bool) {
    accept(state, Command::SetOwnership(SetOwnership { tenant, is_enforced }));
}

fn same_as(new: TokenRow, earlier: &TokenRow) -> Command {
    let added = TokenFields { person: Some(Box::new(TokenPerson::new(earlier))) };
    Command::CreateToken(CreateToken { token: new, added })
}

#[test]
fn ownership_is_on_from_its_level_until_somebody_turns_it_off_there() {
    let (mut state, _) = founded();
    raise(&mut state, SAFETY_LEVEL - 1);
    set_ownership(&mut state, None, false);
    set_ownership(&mut state, Some(TENANT), false);
    assert!(!state.enforces_ownership(Some(TENANT)));
    raise(&mut state, SAFETY_LEVEL);
    assert!(state.enforces_ownership(Some(TENANT)) && state.enforces_ownership(None));
    for (tenant, is_enforced) in [(None, false), (Some(TENANT), true), (Some(TENANT), false)] {
        set_ownership(&mut state, tenant, is_enforced);
        assert_eq!(state.enforces_ownership(Some(TENANT)), is_enforced);
    }
    set_ownership(&mut state, None, true);
    assert!(!state.enforces_ownership(Some(TENANT)));
}

#[test]
fn only_tokens_of_earlier_levels_keep_the_work_of_their_name() {
    let (mut state, _) = founded();
    let [earlier, later] = [1, 2].map(|seed| token(seed, TokenRole::Submitter));
    raise(&mut state, SAFETY_LEVEL - 1);
    accept(&mut state, Command::CreateToken(CreateToken::new(earlier.clone())));
    raise(&mut state, SAFETY_LEVEL);
    accept(&mut state, Command::CreateToken(CreateToken::new(later)));
    let person = TokenPerson { earlier_name: Some(earlier.name.clone()), ..TokenPerson::new(&earlier) };
    assert_eq!(*state.token_persons(), [(earlier.id, person)].into());
    assert_rows_are_all(&state);
    accept(&mut state, Command::RevokeToken(RevokeToken { id: earlier.id }));
    assert!(state.token_persons().is_empty());
}

#[test]
fn token_of_a_tenant_never_becomes_the_person_of_an_operator() {
    let (mut state, _) = founded_at_newest();
    let new = token(1, TokenRole::Submitter);
    let refused = applied(&mut state, same_as(new.clone(), &token(2, TokenRole::Operator))).answer;
    assert!(refused.unwrap_err().to_string().contains("role of the cluster"));
    let colleague = token(3, TokenRole::TenantAdmin);
    let command = same_as(new.clone(), &colleague);
    let entry = Entry { time_ms: 0, command: command.clone() }.encode().unwrap();
    assert_eq!(grey_core::level_of_entry(&entry), Some(SAFETY_LEVEL));
    accept(&mut state, command);
    assert_eq!(state.token_persons()[&new.id], TokenPerson::new(&colleague));
}
