//! Commands that name a cluster and log in to it.

mod browser;
pub mod context;
mod identity_provider;
pub mod login;
mod login_by_browser;
pub mod ui;
