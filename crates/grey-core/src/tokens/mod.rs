//! Tokens of the client API, and logins.

mod api_tokens;
mod expiry;
mod grants;
mod login;

pub use api_tokens::*;
pub use grants::*;
pub use login::*;
