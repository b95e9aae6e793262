//! The person behind a token, who owns the jobs, schedules and download caches that the token makes.
//!
//! Anybody who creates a token chooses its name, so a name identifies nobody. Each token is a person of its own, unless
//! it comes from a login or its creator has named an existing person.

use std::collections::BTreeMap;

use grey_proof::{Digest, DigestBuilder};
use serde::{Deserialize, Serialize};

use super::api_tokens::TokenRow;
use crate::jobs::Submit;
use crate::model::{CLUSTER, ExecutorKind, TenantId, limits};
use crate::state::{ClusterKey, State, Stop, Transaction, refuse};

/// The person behind a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenPerson {
    pub id: Digest,
    /// Work from before [`SAFETY_LEVEL`](crate::SAFETY_LEVEL) records only the name of a token. The person owns such
    /// work under this name.
    pub earlier_name: Option<String>,
}

/// The last bytes of the id of each person whose tokens belong to this tenant, or to the cluster.
fn ending(tenant: Option<TenantId>) -> [u8; 4] {
    tenant.unwrap_or(CLUSTER).0.to_be_bytes()
}

fn person_id(domain: &'static str, source: &[u8], tenant: Option<TenantId>) -> Digest {
    let mut builder = DigestBuilder::domain(domain);
    builder.field(source);
    let mut id = builder.finish();
    if let Some(last) = id.0.last_chunk_mut() {
        *last = ending(tenant);
    }
    id
}

impl TokenPerson {
    /// The person of a token that is nobody else's.
    pub fn new(token: &TokenRow) -> TokenPerson {
        let id = person_id("grey/person-of-token/v1", &token.id.0, token.tenant);
        TokenPerson { id, earlier_name: None }
    }

    /// The person of a token that a login has made. Its tokens last only hours, so each gets the work of earlier levels.
    pub fn of_login(login: &str, token: &TokenRow) -> TokenPerson {
        let id = person_id("grey/person-of-login/v1", login.as_bytes(), token.tenant);
        TokenPerson { id, earlier_name: Some(token.name.clone()) }
    }

    /// Whether its tokens belong to this tenant, or with `None` to the cluster. A person never has tokens of both, so no
    /// administrator of a tenant can become an operator's person, or that of another tenant's member.
    pub fn belongs_to(&self, tenant: Option<TenantId>) -> bool {
        self.id.0.ends_with(&ending(tenant))
    }
}

impl Submit {
    /// Makes the job and its download cache those of a person. The first task names the owner of the job, and each
    /// program tells its worker.
    pub fn set_person(&mut self, person: Digest) {
        for (number, group) in self.groups.iter_mut().enumerate() {
            if number == 0 || group.spec.executor == ExecutorKind::Process {
                group.spec.options.person = Some(Box::new(person));
            }
        }
        self.set_cache_owner(person);
    }

    /// Gives the tasks that use a download cache that of a person.
    pub fn set_cache_owner(&mut self, person: Digest) {
        // Writing to shared options would copy them.
        for group in self.groups.iter_mut().filter(|group| group.spec.options.download_cache.is_some()) {
            if let Some(cache) = &mut group.spec.options.download_cache {
                cache.owner = Some(person);
            }
        }
    }
}

impl State {
    /// The persons of tokens, except for those of [`TokenPerson::new`] and [`TokenPerson::of_login`].
    pub fn token_persons(&self) -> &BTreeMap<Digest, TokenPerson> {
        &self.token_persons
    }

    /// No row outlives its token.
    pub(crate) fn check_token_persons(&self) -> Result<(), String> {
        match self.token_persons.keys().find(|id| !self.cluster.contains_key(&ClusterKey::Token(**id))) {
            Some(id) => Err(format!("the person of token {id} has outlived it")),
            None => Ok(()),
        }
    }
}

impl Transaction<'_> {
    pub(super) fn note_person(&mut self, token: &TokenRow, person: TokenPerson) -> Result<(), Stop> {
        if person.earlier_name.as_ref().is_some_and(|name| name.len() > limits::NAME_BYTES) {
            return refuse("same_as", "has too long a name", limits::NAME_BYTES as u64);
        }
        if !person.belongs_to(token.tenant) {
            let problem = "names a person of another tenant or with a role of the cluster, unlike the new token; name \
                           a token of the same tenant, or one of its jobs";
            return refuse("same_as", problem, 0);
        }
        self.rows.token_persons.insert(token.id, person);
        Ok(())
    }

    /// Lets each existing token keep the work that records only its name.
    pub(crate) fn note_earlier_names(&mut self) {
        let state = self.rows.base;
        for token in state.tokens().filter(|token| !state.logins.contains_key(&token.id)) {
            let person = TokenPerson { earlier_name: Some(token.name.clone()), ..TokenPerson::new(token) };
            self.rows.token_persons.insert(token.id, person);
        }
    }

    pub(crate) fn forget_person(&mut self, token: &Digest) {
        // Even the removal of a missing row would change the hash of the state at earlier levels.
        if self.rows.token_persons.get(token).is_some() {
            self.rows.token_persons.remove(token);
        }
    }
}
