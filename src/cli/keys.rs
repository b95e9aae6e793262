//! Keys and identities of a cluster, for people.

use grey_api::IssuingKeyStatus;
use grey_client::clock::until;
use grey_client::harmless;

/// Number of digits of a node's identity in a table, enough to name it.
pub const SHOWN_DIGITS: usize = 12;

/// Number and expiry of an issuing key, and a warning when a new key is due.
pub fn issuing_key(key: &IssuingKeyStatus) -> String {
    let here = if key.here { "" } else { "; this server does not have it yet" };
    let warning =
        key.warning.as_ref().map(|warning| format!("\n          {}", harmless(warning))).unwrap_or_default();
    format!("number {}, ends {}{here}{warning}", key.serial, until(key.not_after_ms))
}
