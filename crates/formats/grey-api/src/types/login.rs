//! Logins by OpenID Connect and by the root key, and the mappings of logins and tokens to Unix users.

use core::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_proof::{Digest, DigestBuilder, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::access::TokenStatus;
use super::tenant_trust::MappedUser;

/// An ID token to exchange for a token of this API.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LoginRequest {
    /// The ID token of a configured provider.
    pub id_token: String,
    /// The nonce of the request that led to the ID token, if it had one. It can be used only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<String>,
    /// The access token that came with a person's ID token, for a provider with `userinfo`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_token: Option<String>,
}

impl fmt::Debug for LoginRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("LoginRequest")
    }
}

/// An identity provider whose users can log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginProvider {
    /// The operator's name for it.
    pub name: String,
    /// Its issuer, a URL.
    pub issuer: String,
    /// The client of the command line; absent for a provider of programs only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The public secret of that client, if the provider demands one of installed programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// The scopes to request besides `openid`, `email` and `profile`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// The audience that ID tokens must have.
    pub audience: String,
    /// Whether people can log in to the web page with it.
    pub web: bool,
    /// Whether the cluster reads claims from UserInfo, so that a person's login needs `access_token`.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub userinfo: bool,
}

/// The configured identity providers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginProviders {
    /// The providers by name; empty if nobody can log in.
    pub providers: Vec<LoginProvider>,
}

/// A request for an operator's token, signed with the cluster's root key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RootLoginRequest {
    /// Name of the token's owner.
    pub name: String,
    /// Lifetime of the token, in milliseconds.
    pub valid_ms: u64,
    /// The time of the request, in milliseconds since 1970.
    pub time_ms: u64,
    /// The public root key: 64 hexadecimal digits.
    pub key: String,
    /// The Ed25519 signature of the other fields, in Base64.
    pub signature: String,
}

impl fmt::Debug for RootLoginRequest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RootLoginRequest")
    }
}

impl RootLoginRequest {
    /// Signs a request.
    pub fn signed(root_key: &SigningKey, name: String, valid_ms: u64, time_ms: u64) -> RootLoginRequest {
        let key = Digest(root_key.verifying_key().to_bytes()).to_string();
        let mut request = RootLoginRequest { name, valid_ms, time_ms, key, signature: String::new() };
        request.signature = STANDARD.encode(root_key.sign(&request.digest().0));
        request
    }

    /// The signed bytes. Certificates, which the root key also signs, are longer than a digest.
    pub fn digest(&self) -> Digest {
        let mut hash = DigestBuilder::domain("grey/root-login/v1");
        hash.field(self.name.as_bytes());
        hash.number(self.valid_ms);
        hash.number(self.time_ms);
        hash.finish()
    }

    /// Whether the root key of `cluster` has signed the request.
    pub fn is_signed_for(&self, cluster: Digest) -> bool {
        let key = self.key.parse::<Digest>().ok().and_then(|key| VerifyingKey::from_bytes(&key.0).ok());
        let (Some(key), Ok(signature)) = (key, STANDARD.decode(&self.signature)) else { return false };
        key.id() == cluster && key.verify(&self.digest().0, &signature).is_ok()
    }
}

/// A token or a login whose tasks shall run as a Unix user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserMappingRequest {
    /// The name in the user database of the workers.
    #[schema(max_length = 128)]
    pub user: String,
    /// The user id. Root and system users are refused.
    pub uid: u32,
    /// The id of a token, or at least 8 digits of it. It excludes `login`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// A login name, such as `campus:ada@lab.example`. The provider can be left out if there is only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
}

/// The removal of a user's token or login. With neither `token` nor `login`, the whole user is removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserUnmapRequest {
    /// The name of the Unix user.
    #[schema(max_length = 128)]
    pub user: String,
    /// The id of a token, or at least 8 digits of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// A login name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
    /// Whether to cancel all unfinished jobs of the user. A user who has any is removed only with this.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub cancel: bool,
}

/// The result of such a removal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserUnmapped {
    /// The number of jobs that it has cancelled.
    pub cancelled_jobs: u64,
}

/// A Unix user, and everybody whose tasks run as it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserMapping {
    /// The user.
    pub user: MappedUser,
    /// Its tokens, without those of logins.
    pub tokens: Vec<TokenStatus>,
    /// Its login names.
    pub logins: Vec<String>,
}

/// The mapped users of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserMappingList {
    /// The users, by name.
    pub users: Vec<UserMapping>,
    /// The login names that have a valid token and no user.
    pub unmapped_logins: Vec<String>,
    /// Whether tasks below the isolation level `full` need a mapped submitter.
    pub required: bool,
}

/// The treatment of submitters without a Unix user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserRequirement {
    /// Whether their tasks are refused below the isolation level `full`, where they would run as the worker's user.
    pub required: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_login_holds_only_unchanged_and_for_the_cluster_of_its_key() {
        let (root, other) = (SigningKey::from_seed([1; 32]), SigningKey::from_seed([2; 32]));
        let cluster = root.verifying_key().id();
        let signed = |key| RootLoginRequest::signed(key, "ada".to_owned(), 5, 7);
        assert!(signed(&root).is_signed_for(cluster));
        for wrong in [
            signed(&other),
            RootLoginRequest { key: signed(&root).key, ..signed(&other) },
            RootLoginRequest { name: "eve".to_owned(), ..signed(&root) },
            RootLoginRequest { valid_ms: 6, ..signed(&root) },
            RootLoginRequest { time_ms: 8, ..signed(&root) },
            RootLoginRequest { signature: String::new(), ..signed(&root) },
        ] {
            assert!(!wrong.is_signed_for(cluster));
        }
    }
}
