//! The replacement of the secrets key.

use grey_core::{Command, ReencryptSecrets, ReencryptedSecret, State, TenantId};

/// The next part of a replacement of the secrets key, as the leader proposes it. `is_whole` is false for a part whose
/// secrets changed meanwhile.
pub fn reencrypted(state: &State, is_whole: bool) -> Command {
    let (found, _) = state.secrets_to_reencrypt(&(TenantId(0), String::new()));
    let secrets = found.into_iter().map(|((tenant, name), secret)| ReencryptedSecret {
        tenant,
        name,
        version: secret.version + u64::from(!is_whole),
        nonce: [4; 12],
        sealed: vec![9; secret.sealed.len()],
    });
    let key = state.next_secrets_key().unwrap().id;
    Command::ReencryptSecrets(ReencryptSecrets { key, secrets: secrets.collect() })
}
