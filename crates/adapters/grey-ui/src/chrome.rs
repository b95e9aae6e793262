//! Parts that all pages share: the head with its links, errors, and moments of time.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use grey_api::{Problem, Right};

use crate::filters::Filters;
use crate::session::User;

/// The head of a page.
pub(crate) struct Chrome {
    /// The page's title.
    pub(crate) title: String,
    /// The link of the head to mark: `jobs`, `cluster`, `tenants` or `audit`.
    pub(crate) section: &'static str,
    /// Address of the stream that tells when the page has changed; empty for a page that does not change.
    pub(crate) live: String,
    /// Whether the page takes so much work that it should load itself less often.
    pub(crate) is_costly: bool,
    /// The text in the search field, and the filters that a search keeps.
    pub(crate) filters: Filters,
    pub(crate) user: User,
}

impl Chrome {
    pub(crate) fn new(title: impl Into<String>, section: &'static str, user: User) -> Chrome {
        Chrome {
            title: title.into(),
            section,
            live: String::new(),
            is_costly: false,
            filters: Filters::default(),
            user,
        }
    }

    pub(crate) fn live(mut self, address: impl Into<String>) -> Chrome {
        self.live = address.into();
        self
    }

    pub(crate) fn costly(mut self) -> Chrome {
        self.is_costly = true;
        self
    }

    /// The links that the user may follow: section, address and name.
    pub(crate) fn links(&self) -> Vec<(&'static str, &'static str, &'static str)> {
        let all = [
            (Right::ReadWork, ("jobs", "/ui", "Jobs")),
            (Right::ReadCluster, ("cluster", "/ui/cluster", "Cluster")),
            (Right::ReadTenants, ("tenants", "/ui/tenants", "Tenants")),
            (Right::ReadAudit, ("audit", "/ui/audit", "Audit")),
        ];
        all.into_iter().filter(|(right, _)| self.user.may(*right)).map(|(_, link)| link).collect()
    }

    pub(crate) fn may_change(&self) -> bool {
        self.user.may(Right::ChangeWork)
    }
}

#[derive(Template)]
#[template(path = "problem.html")]
struct ProblemPage<'a> {
    problem: &'a Problem,
}

#[derive(Template)]
#[template(path = "again.html")]
struct AgainPage<'a> {
    page: &'a str,
}

/// A rendered page.
pub(crate) fn page(template: &impl Template) -> Response {
    match template.render() {
        Ok(text) => Html(text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// The page of a refused request.
pub(crate) fn problem(problem: &Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, page(&ProblemPage { problem })).into_response()
}

/// A page that loads another one at once.
pub(crate) fn again(address: &str) -> Response {
    page(&AgainPage { page: address })
}
