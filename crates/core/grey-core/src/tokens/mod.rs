//! Tokens of the client API, logins, and the persons behind them.

mod api_tokens;
mod expiry;
mod grants;
mod login;
mod persons;

pub use api_tokens::*;
pub use grants::*;
pub use login::*;
pub use persons::*;
