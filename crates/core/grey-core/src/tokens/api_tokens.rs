//! Tokens of the client API. The state stores only the digests of their secrets.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::persons::TokenPerson;
use crate::audit::{Audited, Description};
use crate::model::{
    Answer, OLDEST_FEATURE_LEVEL, Rejection, SAFETY_LEVEL, TenantId, limits, tagged_fields, tail,
};
use crate::state::{
    ClusterKey, ClusterRow, FIRST, LAST, State, Stop, Transaction, check_expiry, check_name, refuse, too_many,
};

/// The role of a principal with a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TokenRole {
    /// Reads the data of the tenant.
    Viewer,
    /// Also submits and cancels jobs of the tenant.
    Submitter,
    /// Also creates tokens of the tenant.
    TenantAdmin,
    /// Manages the cluster.
    Operator,
    /// Reads everything and changes nothing.
    Auditor,
    /// Reads audit records and nothing else. It needs level 10.
    AuditReader,
    /// A viewer who also looks tasks up in the cache, and reads blobs. It needs level 36.
    CacheReader,
}

impl TokenRole {
    pub const ALL: [TokenRole; 7] = [
        TokenRole::Viewer,
        TokenRole::Submitter,
        TokenRole::TenantAdmin,
        TokenRole::Operator,
        TokenRole::Auditor,
        TokenRole::AuditReader,
        TokenRole::CacheReader,
    ];

    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            TokenRole::Viewer => "viewer",
            TokenRole::Submitter => "submitter",
            TokenRole::TenantAdmin => "tenant-admin",
            TokenRole::Operator => "operator",
            TokenRole::Auditor => "auditor",
            TokenRole::AuditReader => "audit-reader",
            TokenRole::CacheReader => "cache-reader",
        }
    }

    /// Whether the role applies to a single tenant.
    pub fn is_of_tenant(self) -> bool {
        matches!(
            self,
            TokenRole::Viewer | TokenRole::CacheReader | TokenRole::Submitter | TokenRole::TenantAdmin
        )
    }
}

/// A token of the client API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRow {
    /// Digest of the secret.
    pub id: Digest,
    /// The name for people.
    pub name: String,
    pub role: TokenRole,
    /// The tenant, if the role applies to a single one.
    pub tenant: Option<TenantId>,
    /// The expiry, milliseconds since 1970.
    pub expires_wall_ms: u64,
    /// The time of its creation, milliseconds since 1970.
    pub created_wall_ms: u64,
    /// The principal that created the token.
    pub created_by: String,
}

/// Creates a token of the client API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateToken {
    pub token: TokenRow,
    #[serde(with = "tail")]
    pub added: TokenFields,
}

tagged_fields! {
    pub struct TokenFields ends CreateToken.added {
        /// An existing person, who gets this token. Without one, the token is a new person.
        person: Box<TokenPerson> = 1, since SAFETY_LEVEL;
    }
}

impl Audited for CreateToken {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let person = self.added.person.as_ref().map(|person| person.id);
        transaction.describe_new_token("token.create", &self.token).with_some("person", person)
    }
}

impl CreateToken {
    /// Creates the token of a new person.
    pub fn new(token: TokenRow) -> CreateToken {
        CreateToken { token, added: TokenFields::default() }
    }

    pub(crate) fn feature_level(&self) -> u16 {
        match self.token.role {
            TokenRole::AuditReader => 10,
            TokenRole::CacheReader => 36,
            _ => OLDEST_FEATURE_LEVEL,
        }
    }
}

/// Revokes a token of the client API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeToken {
    /// Digest of its secret.
    pub id: Digest,
}

impl Audited for RevokeToken {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        match transaction.rows.cluster.get(&ClusterKey::Token(self.id)) {
            Some(ClusterRow::Token(row)) => transaction.describe_token("token.revoke", row),
            _ => Description::new("token.revoke", format!("token {}", self.id)),
        }
    }
}

impl State {
    /// Tokens of the client API. Some may have expired.
    pub fn tokens(&self) -> impl Iterator<Item = &TokenRow> {
        let range = ClusterKey::Token(FIRST)..=ClusterKey::Token(LAST);
        self.cluster.range(range).filter_map(|(_, row)| match row {
            ClusterRow::Token(row) => Some(row),
            _ => None,
        })
    }
}

impl Transaction<'_> {
    pub(super) fn describe_token(&self, action: &'static str, token: &TokenRow) -> Description {
        let tenant = token.tenant.map(|tenant| self.tenant_name(tenant)).unwrap_or_default();
        Description::new(action, format!("token {} ({})", token.name, token.id)).in_tenant(tenant)
    }

    pub(super) fn describe_new_token(&self, action: &'static str, token: &TokenRow) -> Description {
        self.describe_token(action, token).with("role", token.role.name()).with_expiry(token.expires_wall_ms)
    }

    pub(crate) fn check_token(&self, token: &TokenRow) -> Result<(), Stop> {
        check_name("name", &token.name)?;
        if token.created_by.len() > limits::NAME_BYTES {
            return refuse("created_by", "is too long", limits::NAME_BYTES as u64);
        }
        if token.role.is_of_tenant() != token.tenant.is_some() {
            return refuse(
                "tenant",
                "is required for a role within a tenant, and not allowed for other roles",
                0,
            );
        }
        if let Some(tenant) = token.tenant.filter(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        check_expiry("expires", token.expires_wall_ms, token.created_wall_ms, limits::TOKEN_MS)
    }

    pub(crate) fn create_token(&mut self, body: CreateToken) -> Result<Answer, Stop> {
        self.sweep(body.token.created_wall_ms);
        self.check_token(&body.token)?;
        let key = ClusterKey::Token(body.token.id);
        if self.rows.cluster.get(&key).is_some() {
            return refuse("id", "is taken", 0);
        }
        let wall_ms = body.token.created_wall_ms;
        let counts_expired = self.old_rules().counts_expired_tokens();
        let (mut all, mut alike) = (0_usize, 0);
        for row in self.rows.base.tokens() {
            all += 1;
            let counts =
                counts_expired || row.expires_wall_ms >= wall_ms || self.rows.base.is_grantor(&row.id);
            alike += usize::from(counts && row.tenant == body.token.tenant);
        }
        if all.saturating_sub(self.swept(wall_ms, |key| matches!(key, ClusterKey::Token(_))))
            >= limits::TOKENS
        {
            return Err(too_many("tokens", limits::TOKENS as u64));
        }
        if alike >= limits::TENANT_TOKENS {
            // Audit records have this text, so earlier levels keep theirs.
            return Err(too_many(
                if counts_expired { "tokens of the tenant" } else { "valid tokens" },
                limits::TENANT_TOKENS as u64,
            ));
        }
        if let Some(person) = body.added.person {
            self.note_person(&body.token, *person)?;
        }
        self.rows.cluster.insert(key, ClusterRow::Token(body.token));
        Ok(Answer::Identity)
    }

    pub(crate) fn revoke_token(&mut self, body: RevokeToken) -> Result<Answer, Stop> {
        let key = ClusterKey::Token(body.id);
        if self.rows.cluster.get(&key).is_none() {
            return Err(Rejection::UnknownToken(body.id).into());
        }
        self.rows.cluster.remove(&key);
        self.forget_token(&body.id);
        Ok(Answer::Identity)
    }
}
