//! Secrets of tenants. No response has a value.

use core::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The value of a secret. Exactly one of the members is present.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretRequest {
    /// The value, if it is text; at most 65536 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64; at most 65536 bytes before the encoding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
}

impl fmt::Debug for SecretRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SecretRequest")
    }
}

/// A secret without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretStatus {
    /// The name by which tasks get it.
    pub name: String,
    /// 1 for a new secret. Each change of its value increases it by 1.
    pub version: u64,
    /// Time of the last change, milliseconds since 1970.
    pub changed_at_ms: u64,
    /// Name of the token that set the value.
    pub changed_by: String,
}

/// Secrets of a tenant, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretList {
    /// The secrets.
    pub secrets: Vec<SecretStatus>,
}

/// The key with which the servers encrypt the secrets of all tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretsKeyStatus {
    /// Identity of the key. It tells nothing about the key itself.
    pub key: String,
    /// Number of secrets of all tenants.
    pub secrets: u64,
    /// Whether tasks with secrets wait, because the leader does not have the key.
    pub locked: bool,
    /// Number of secrets that still have this key while another one replaces it; absent without a replacement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining: Option<u64>,
    /// The reason why this server does not use its own key file; absent when it does, or needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
