//! Secrets of tenants. A value arrives in a request, is encrypted at once, and never leaves through this API.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, State};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_api::{ErrorCode, Problem, SecretList, SecretRequest, SecretStatus, SecretsKeyStatus};
use grey_core::{
    Command, Rejection, RemoveSecret, ReplaceSecretsKey, SealedSecret, SetSecret, TenantId,
    check_secret_name, limits,
};
use grey_node::clock::wall_ms;
use grey_node::random::random;
use grey_request::rejected;
use grey_server::auth::Principal;
use grey_server::node::{Keys, LiveState, Node};
use grey_server::secrets::SecretPlace;
use zeroize::Zeroizing;

use super::id_of;
use crate::part::Part;
use crate::reply::{Refusal, json, whole};

/// How often a change is tried if others change the same secret.
const MAX_CHANGES: usize = 4;

fn status(name: &str, secret: &SealedSecret) -> SecretStatus {
    SecretStatus {
        name: name.to_owned(),
        version: secret.version,
        changed_at_ms: secret.changed_wall_ms,
        changed_by: secret.changed_by.clone(),
    }
}

/// The value in a request. The errors repeat nothing of the body.
fn value_of(body: &[u8]) -> Result<Zeroizing<Vec<u8>>, Problem> {
    let wrong = |detail: &str| Problem::new(ErrorCode::InvalidRequest, detail);
    let request: Option<SecretRequest> = serde_json::from_slice(body).ok();
    let value = match request.map(|request| (request.value, request.value_base64)) {
        Some((Some(text), None)) => text.into_bytes(),
        Some((None, Some(text))) => STANDARD
            .decode(text)
            .map_err(|_| wrong("`value_base64` is not base64 with its padding").field("value_base64"))?,
        _ => {
            let detail = "the secret cannot be read: the body is a JSON object with either `value`, a text, or \
                          `value_base64`";
            return Err(wrong(detail));
        }
    };
    let value = Zeroizing::new(value);
    if value.len() > limits::SECRET_BYTES {
        let detail = format!("the value has {} bytes; the limit is {}", value.len(), limits::SECRET_BYTES);
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("value");
        return Err(problem
            .limit(limits::SECRET_BYTES as u64)
            .hint("upload large files as inputs of the task"));
    }
    Ok(value)
}

fn unknown(name: &str) -> Refusal {
    let shown = name.chars().take(limits::NAME_BYTES).collect();
    Refusal(rejected(&Rejection::UnknownSecret { field: "secret".to_owned(), name: shown }))
}

/// A stored secret, if there is one.
async fn stored(
    live: &LiveState,
    tenant: TenantId,
    name: &str,
) -> Result<Option<Arc<SealedSecret>>, Problem> {
    let name = name.to_owned();
    live.control.read_linearizable(move |replica| replica.state().secret(tenant, &name).cloned()).await
}

/// `GET /v1/tenants/{name}/secrets`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(tenant): Path<String>,
) -> Result<Response, Refusal> {
    let tenant = id_of(&node.live, &principal, &tenant)?;
    let secrets = node.live.control.read_linearizable(move |replica| {
        replica.state().secrets_of(tenant).map(|(name, secret)| status(name, secret)).collect()
    });
    json(&SecretList { secrets: secrets.await? })
}

/// `POST /v1/tenants/{name}/secrets/{secret}`.
pub(crate) async fn set(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path((tenant, name)): Path<(String, String)>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let tenant = id_of(&node.live, &principal, &tenant)?;
    check_secret_name("secret", &name).map_err(|rejection| rejected(&rejection))?;
    let value = value_of(&whole(body)?)?;
    let mut tried = 0;
    loop {
        let version =
            stored(&node.live, tenant, &name).await?.map_or(0, |secret| secret.version).saturating_add(1);
        let secret = seal(&node.keys, &principal, tenant, &name, version, &value).await?;
        let body = SetSecret { tenant, name: name.clone(), secret: secret.clone() };
        tried += 1;
        match node.live.control.propose(Command::SetSecret(Box::new(body))).await {
            Ok(_) => return json(&status(&name, &secret)),
            // Another request has set the same secret, or the first secret of the cluster.
            Err(problem) if problem.code == ErrorCode::Conflict && tried < MAX_CHANGES => {}
            Err(problem) => return Err(Refusal(problem)),
        }
    }
}

async fn seal(
    keys: &Keys,
    principal: &Principal,
    tenant: TenantId,
    name: &str,
    version: u64,
    value: &[u8],
) -> Result<SealedSecret, Problem> {
    let failed = |detail: String| Problem::new(ErrorCode::Internal, detail);
    let key = keys.keyring.key_to_seal().await?;
    let random = random().map_err(|error| failed(error.to_string()))?;
    let nonce = *random.first_chunk::<12>().ok_or_else(|| failed("too few random bytes".to_owned()))?;
    let place = SecretPlace { cluster: keys.signing.cluster, tenant, name, version };
    let sealed = key.seal(&place, nonce, value);
    Ok(SealedSecret {
        version,
        key: key.id,
        nonce,
        sealed: sealed.ok_or_else(|| failed("the secret could not be encrypted".to_owned()))?,
        changed_wall_ms: wall_ms(),
        changed_by: principal.name().chars().take(limits::NAME_BYTES / 4).collect(),
    })
}

/// `DELETE /v1/tenants/{name}/secrets/{secret}`.
pub(crate) async fn remove(
    Part(live): Part<LiveState>,
    Extension(principal): Extension<Principal>,
    Path((tenant, name)): Path<(String, String)>,
) -> Result<Response, Refusal> {
    let tenant = id_of(&live, &principal, &tenant)?;
    let secret = stored(&live, tenant, &name).await?.ok_or_else(|| unknown(&name))?;
    live.control.propose(Command::RemoveSecret(RemoveSecret { tenant, name: name.clone() })).await?;
    json(&status(&name, &secret))
}

/// `POST /v1/cluster/secrets-key`.
pub(crate) async fn replace_key(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    let key = node.keys.keyring.prepare_next().await?;
    node.live.control.propose(Command::ReplaceSecretsKey(ReplaceSecretsKey { key })).await?;
    let rows = node.live.control.read_linearizable(|replica| {
        let state = replica.state();
        (state.secrets_key().copied(), state.next_secrets_key().copied())
    });
    let (present, next) = rows.await?;
    json(&SecretsKeyStatus {
        key: present.map_or(key, |row| row.id).to_string(),
        secrets: present.map_or(0, |row| row.secrets),
        locked: present.into_iter().chain(next).any(|row| row.is_locked),
        remaining: present.zip(next).map(|(row, next)| row.secrets.saturating_sub(next.secrets)),
        problem: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_text_or_base64_and_errors_do_not_repeat_it() {
        assert_eq!(**value_of(br#"{"value":"a\n"}"#).unwrap(), *b"a\n");
        assert_eq!(**value_of(br#"{"value_base64":"AP8="}"#).unwrap(), [0, 255]);
        assert_eq!(**value_of(br#"{"value":""}"#).unwrap(), *b"");
        for wrong in [
            r#""hunter2""#,
            r#"{"value":"hunter2","value_base64":"aHVudGVyMg=="}"#,
            r#"{"hunter2":1}"#,
            r#"{"value":["hunter2"]}"#,
            r#"{"value_base64":"hunter2"}"#,
            r#"{"value":"hunter2"#,
            "",
        ] {
            let problem = value_of(wrong.as_bytes()).unwrap_err();
            assert_eq!(problem.status, 400);
            assert!(!format!("{problem:?}").contains("hunter2"), "{problem:?}");
        }
        let body = |bytes| format!(r#"{{"value":"{}"}}"#, "x".repeat(bytes));
        assert!(value_of(body(limits::SECRET_BYTES).as_bytes()).is_ok());
        let problem = value_of(body(limits::SECRET_BYTES + 1).as_bytes()).unwrap_err();
        assert_eq!((problem.code, problem.limit), (ErrorCode::OutOfBounds, Some(65_536)));
    }
}
