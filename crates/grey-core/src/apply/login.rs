//! Logins by an identity provider.

use super::{Application, Stop};
use crate::command::Command;
use crate::effect::Answer;
use crate::identity::{CreateToken, IdentityKey, IdentityRow};
use crate::limits;
use crate::login::CreateLoginToken;
use crate::rejection::Rejection;

impl Application<'_> {
    pub(super) fn create_login_token(&mut self, body: CreateLoginToken) -> Result<Answer, Stop> {
        for (field, text) in [("issuer", &body.issuer), ("subject", &body.subject)] {
            if text.len() > limits::LOGIN_TEXT_BYTES {
                let (field, problem) = (field.to_owned(), "is too long".to_owned());
                let limit = limits::LOGIN_TEXT_BYTES as u64;
                return Err(Rejection::OutOfBounds { field, problem, limit }.into());
            }
        }
        let created_wall_ms = body.token.created_wall_ms;
        // It removes expired nonces, too.
        let answer = self.execute(Command::CreateToken(CreateToken { token: body.token }))?;
        let Some(nonce) = body.nonce else { return Ok(answer) };
        let key = IdentityKey::Nonce(nonce.digest);
        if self.rows.identity.get(&key).is_some() {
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
        self.rows.identity.insert(key, IdentityRow::Nonce(nonce.expires_wall_ms));
        Ok(answer)
    }
}
