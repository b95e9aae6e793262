//! Logins: tokens of the client API for people and programs that an identity provider has authenticated.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::api_tokens::{CreateToken, TokenRow};
use crate::audit::{Audited, Description, audit_text};
use crate::model::{Answer, Rejection, limits, tagged_fields, tail};
use crate::state::{ClusterKey, ClusterRow, Stop, Transaction};

/// Creates a token for an authenticated identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateLoginToken {
    pub token: TokenRow,
    /// The provider, for the audit record.
    pub issuer: String,
    /// The identity at the provider, for the audit record.
    pub subject: String,
    /// The nonce of a login that counts only once.
    pub nonce: Option<LoginNonce>,
    #[serde(with = "tail")]
    pub added: LoginFields,
}

tagged_fields! {
    pub struct LoginFields ends CreateLoginToken.added {
        /// The name of the [`Person`](crate::Person).
        login: String = 1, since 36;
    }
}

impl Audited for CreateLoginToken {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        transaction
            .describe_new_token("token.login", &self.token)
            .with("issuer", audit_text(&self.issuer))
            .with("subject", audit_text(&self.subject))
            .with_some("login", self.added.login.as_deref().map(audit_text))
    }
}

/// The nonce of a login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginNonce {
    /// Digest of the provider and the nonce.
    pub digest: Digest,
    /// Wall clock at which the login expires at the latest, milliseconds since 1970. The nonce is stored until then.
    pub expires_wall_ms: u64,
}

impl Transaction<'_> {
    pub(crate) fn create_login_token(&mut self, body: CreateLoginToken) -> Result<Answer, Stop> {
        for (field, text) in [("issuer", &body.issuer), ("subject", &body.subject)] {
            if text.len() > limits::LOGIN_TEXT_BYTES {
                let (field, problem) = (field.to_owned(), "is too long".to_owned());
                let limit = limits::LOGIN_TEXT_BYTES as u64;
                return Err(Rejection::OutOfBounds { field, problem, limit }.into());
            }
        }
        let (id, created_wall_ms) = (body.token.id, body.token.created_wall_ms);
        // It removes expired nonces, too.
        let answer = self.create_token(CreateToken::new(body.token))?;
        body.added.login.map_or(Ok(()), |name| self.note_login(id, name))?;
        let Some(nonce) = body.nonce else { return Ok(answer) };
        let key = ClusterKey::Nonce(nonce.digest);
        if self.rows.cluster.get(&key).is_some() {
            return Err(Rejection::NotAdmitted(
                "this login was completed before; begin a new one".to_owned(),
            )
            .into());
        }
        if self.used_nonces(created_wall_ms) >= limits::USED_NONCES {
            let what = "logins, together with those of all other tenants,".to_owned();
            return Err(Rejection::QueueFull { what, limit: limits::USED_NONCES as u64 }.into());
        }
        if nonce.expires_wall_ms > created_wall_ms.saturating_add(limits::LOGIN_MS) {
            let problem = "is valid for too long".to_owned();
            return Err(Rejection::OutOfBounds {
                field: "id_token".to_owned(),
                problem,
                limit: limits::LOGIN_MS,
            }
            .into());
        }
        self.rows.cluster.insert(key, ClusterRow::Nonce(nonce.expires_wall_ms));
        Ok(answer)
    }
}
