//! The check of the webhook of a submission, and the key that signs it.

use grey_api::{ErrorCode, Problem};
use grey_core::{JobWebhook, Submit, TenantId};
use zeroize::Zeroizing;

use crate::node::Node;
use crate::secrets::SecretPlace;
use crate::webhooks::{SigningKey, form_of_secrets};

/// Checks that the operator allows the webhook of a submission, and that its secret can sign.
pub(crate) async fn check(node: &Node, submission: &Submit) -> Result<(), Problem> {
    let webhook = submission.groups.first().and_then(|group| group.spec.job_settings().webhook);
    let Some(webhook) = webhook else { return Ok(()) };
    node.webhooks.check(&webhook.url).map_err(|reason| {
        Problem::new(ErrorCode::InvalidRequest, reason)
            .field("notify")
            .hint("an operator can add the host to `allow` of the table [webhooks] in the configuration of all servers")
    })?;
    match signing_key(node, submission.tenant, &webhook.secret).await {
        Err(Unsigned::Wrong(reason)) => {
            let hint = form_of_secrets(&webhook.secret);
            Err(Problem::new(ErrorCode::InvalidRequest, reason).field("notify_secret").hint(hint))
        }
        // The state machine refuses unknown secrets. The key can be back before the job ends.
        Err(Unsigned::Missing(_)) | Ok(_) => Ok(()),
    }
}

/// The reason why a secret cannot sign.
pub(crate) enum Unsigned {
    /// The secret or its key is missing now.
    Missing(String),
    Wrong(String),
}

/// The key of a secret; `None` if it is the default one and the tenant does not have it.
pub(crate) async fn signing_key(
    node: &Node,
    tenant: TenantId,
    name: &str,
) -> Result<Option<SigningKey>, Unsigned> {
    let wanted = name.to_owned();
    let read = node.live.control.read_local(move |replica| replica.state().secret(tenant, &wanted).cloned());
    let secret = read.await.map_err(|problem| Unsigned::Missing(problem.detail))?;
    if secret.is_none() && name == JobWebhook::DEFAULT_SECRET {
        return Ok(None);
    }
    let secret = secret.ok_or_else(|| {
        Unsigned::Missing(format!(
            "the secret `{name}` was removed; `grey secret set {name}` creates it again"
        ))
    })?;
    let key = node.keys.keyring.key(&secret.key);
    let key = key.ok_or_else(|| Unsigned::Missing("no server has the key of the secrets".to_owned()))?;
    let place = SecretPlace { cluster: node.keys.signing.cluster, tenant, name, version: secret.version };
    let value = key.open(&place, &secret).map(Zeroizing::new);
    let value = value.ok_or_else(|| Unsigned::Wrong(format!("the stored value of `{name}` is damaged")))?;
    SigningKey::of_secret(&value).map(Some).ok_or_else(|| {
        Unsigned::Wrong(format!("the secret `{name}` is not `whsec_` with 24 to 64 bytes in base64"))
    })
}
