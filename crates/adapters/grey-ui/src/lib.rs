//! The web page of a cluster: pages that the server renders from the answers of its own API.
//!
//! Every page asks the API with the token of the browser's session. So rights, tenants, limits and the audit log are
//! those of the API, and this crate decides about none of them.
#![warn(missing_docs)]

mod actions;
mod assets;
mod attention;
mod audit;
mod bar;
mod chart;
mod chrome;
mod cluster;
mod compare;
mod content;
mod failures;
mod filters;
mod frame;
mod gpus;
mod graph;
mod job;
mod jobs;
mod labels;
mod live;
mod login;
mod output;
mod query;
mod resources;
mod session;
mod task;
mod tasks;
mod tenants;
mod text;
mod timeline;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::response::Redirect;
use axum::routing::{get, post};
pub use frame::set_session_cookie;
use grey_api::InProcessApi;
pub use login::{login_failed, own_page};

/// The most bytes of a form.
const FORM_BYTES: usize = 16 * 1024;

/// The API of a listener.
pub struct Api {
    /// Its routes.
    pub routes: InProcessApi,
    /// Whether browsers reach it over TLS.
    pub is_encrypted: bool,
    /// Names of the identity providers with which people can log in.
    pub providers: Vec<String>,
}

/// All pages, which lie below `/ui`.
pub fn pages(api: Api) -> Router {
    let api = Arc::new(api);
    Router::new()
        .route("/ui", get(jobs::list))
        .route("/ui/", get(|| async { Redirect::permanent("/ui") }))
        .route("/ui/live", get(live::of_all))
        .route("/ui/login", get(login::form).post(login::enter))
        .route("/ui/logout", post(login::leave))
        .route("/ui/jobs/{id}", get(job::show))
        .route("/ui/jobs/{id}/live", get(live::of_job))
        .route("/ui/jobs/{id}/cancel", post(actions::cancel_job))
        .route("/ui/jobs/{id}/rerun", post(actions::rerun))
        .route("/ui/tasks/{id}", get(task::show))
        .route("/ui/tasks/{id}/cancel", post(actions::cancel_task))
        .route("/ui/tasks/{id}/logs", get(content::logs))
        .route("/ui/tasks/{id}/outputs/{number}", get(content::output))
        .route("/ui/tasks/{id}/proof", get(content::proof))
        .route("/ui/compare", get(compare::show))
        .route("/ui/cluster", get(cluster::show))
        .route("/ui/tenants", get(tenants::show))
        .route("/ui/audit", get(audit::list))
        .route("/ui/assets/{file}", get(assets::file))
        .route("/ui/{*rest}", get(frame::no_page))
        .layer(DefaultBodyLimit::max(FORM_BYTES))
        .layer(axum::middleware::from_fn_with_state(api.clone(), frame::frame))
        .with_state(api)
}
