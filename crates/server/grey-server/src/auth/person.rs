//! The person who sends a request, and the person who owns a job or a schedule. Both are digests, which are equal if the
//! work is the sender's own.

use grey_api::Right;
use grey_core::{OWNER_GRANTOR, RunAs, SAFETY_LEVEL, TaskSpec, TokenPerson, TokenRow};
use grey_node::membership::MembershipView;
use grey_proof::{Digest, DigestBuilder};

use super::{Principal, recorded};

/// The creator of a token that the root key has requested, in the token's row and in the audit log.
pub const ROOT_KEY_ACTOR: &str = "root key";

fn digest(is_user: bool, text: &str) -> Digest {
    let mut person = DigestBuilder::domain("grey/person/v1");
    person.field(&[is_user.into()]);
    person.field(text.as_bytes());
    person.finish()
}

/// All tokens that are mapped to a Unix user are one person.
fn of_user(user: &RunAs) -> Digest {
    digest(true, &user.as_variable())
}

/// Below [`SAFETY_LEVEL`], all tokens of a name are one person.
fn of_name(name: &str) -> Digest {
    digest(false, &recorded(name))
}

/// A re-execution must share nothing with the task that it checks, so it names no person. It has nothing private, and
/// belongs to the name that has asked for it.
fn of_reexecution(name: &str) -> Digest {
    let mut person = DigestBuilder::domain("grey/person-of-reexecution/v1");
    person.field(recorded(name).as_bytes());
    person.finish()
}

/// The owner of a job or a schedule, from the name of its submitter and its first task or any of its programs.
pub fn owner(submitter: &str, spec: &TaskSpec) -> Digest {
    if let Some(user) = &spec.options.run_as {
        return of_user(user);
    }
    match &spec.options.person {
        Some(person) => **person,
        None if spec.options.avoided_nodes.is_some() => of_reexecution(submitter),
        None => of_name(submitter),
    }
}

fn is_name_of_operator(membership: &MembershipView, name: &str) -> bool {
    let has_name = |token: &TokenRow| token.tenant.is_none() && recorded(&token.name) == recorded(name);
    name == Principal::Owner.name() || membership.tokens.values().any(has_name)
}

/// The person behind a token, apart from its Unix user.
pub fn of_token(membership: &MembershipView, token: &TokenRow) -> TokenPerson {
    if membership.feature_level < SAFETY_LEVEL {
        return TokenPerson { id: of_name(&token.name), earlier_name: Some(token.name.clone()) };
    }
    if let Some(login) = membership.login_of(&token.id) {
        let mut person = TokenPerson::of_login(login, token);
        // An identity provider may let people choose any name, and an operator's earlier work is not separated.
        person.earlier_name.take_if(|name| token.tenant.is_some() && is_name_of_operator(membership, name));
        return person;
    }
    // The root key vouches for a name as a provider does, and `grey cluster up` renews its token this way unasked.
    if token.tenant.is_none() && token.created_by == ROOT_KEY_ACTOR {
        return TokenPerson::of_login(&format!("{ROOT_KEY_ACTOR}:{}", token.name), token);
    }
    membership.token_persons.get(&token.id).cloned().unwrap_or_else(|| TokenPerson::new(token))
}

/// The person who sends a request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The owner of the work that it submits.
    pub person: Digest,
    /// Its Unix user.
    pub run_as: Option<RunAs>,
    /// All owners whose work is its own, including that from before it was mapped or the cluster was upgraded.
    pub owners: Vec<Digest>,
    /// Whether its own tasks lack the rights of a worker's account.
    pub is_separated: bool,
}

impl Caller {
    pub fn of(membership: &MembershipView, principal: &Principal) -> Caller {
        let token = match principal {
            Principal::Nobody => return Caller::without_work(Digest::ZERO),
            Principal::Owner => OWNER_GRANTOR,
            Principal::Bearer { token, .. } => *token,
        };
        let mut owners = vec![of_reexecution(principal.name())];
        let mut person = of_name(Principal::Owner.name());
        if token != OWNER_GRANTOR {
            // The token was revoked while its request was in flight.
            let Some(row) = membership.tokens.get(&token) else { return Caller::without_work(token) };
            let TokenPerson { id, earlier_name } = of_token(membership, row);
            person = id;
            owners.extend(earlier_name.as_deref().map(of_name));
        }
        owners.push(person);
        let run_as = membership.run_as_of(&token);
        if let Some(user) = &run_as {
            person = of_user(user);
            owners.push(person);
        }
        owners.sort_unstable();
        owners.dedup();
        let is_separated = membership.feature_level >= SAFETY_LEVEL && !principal.may(Right::ChangeTenants);
        Caller { person, run_as, owners, is_separated }
    }

    fn without_work(person: Digest) -> Caller {
        Caller { person, run_as: None, owners: Vec::new(), is_separated: true }
    }

    /// Whether a job or a schedule is its own. The arguments are those of [`owner`].
    pub fn owns(&self, submitter: &str, spec: &TaskSpec) -> bool {
        self.owners.contains(&owner(submitter, spec))
    }
}
