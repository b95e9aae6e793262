//! Tokens of the client API, and logins.

mod api_tokens;
mod expiry;
mod login;

pub use api_tokens::*;
pub use login::*;
