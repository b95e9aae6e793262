//! Commands that name a cluster, log in to it, and give people their Unix users.

mod browser;
pub mod context;
pub mod login;
pub mod ui;
pub mod user;
