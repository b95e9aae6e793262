//! Logins: an identity becomes a token of this API.

pub(crate) mod oidc;
pub(crate) mod root;
pub(crate) mod web;
