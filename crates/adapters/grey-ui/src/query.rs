//! The parameters of a page's URL.

use std::collections::BTreeMap;

use axum::extract::FromRequestParts;
use axum::http::Uri;
use axum::http::request::Parts;
use grey_api::{ErrorCode, Problem, form_encoded, percent_encoded};
use serde::de::DeserializeOwned;

use crate::session::Failure;

/// A URL with parameters.
pub(crate) fn address(path: &str, parameters: &[(&str, &str)]) -> String {
    if parameters.is_empty() { path.to_owned() } else { format!("{path}?{}", form_encoded(parameters)) }
}

fn refused(error: impl std::fmt::Display) -> Failure {
    let problem = Problem::new(ErrorCode::InvalidRequest, format!("this URL is not valid: {error}"));
    Failure(problem.hint("remove the part after `?`"))
}

/// All parameters in their order, for pages that take some of them more than once.
#[derive(Debug, Default)]
pub(crate) struct Parameters(pub(crate) Vec<(String, String)>);

impl Parameters {
    /// The last value of a parameter.
    pub(crate) fn last(&self, name: &str) -> Option<&str> {
        self.0.iter().rfind(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    /// The different values of a parameter that are not empty.
    pub(crate) fn all(&self, name: &str) -> Vec<String> {
        let mut values = Vec::new();
        for (given, value) in &self.0 {
            if given == name && !value.is_empty() && !values.contains(value) {
                values.push(value.clone());
            }
        }
        values
    }
}

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Parameters, Failure> {
        Ok(Parameters(axum::extract::Query::try_from_uri(&parts.uri).map_err(refused)?.0))
    }
}

/// The parameters as a struct. Unlike axum's own, it takes the last value of a repeated parameter, and refuses a wrong
/// one with a page.
pub(crate) struct Query<T>(pub(crate) T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Query<T>, Failure> {
        let Parameters(given) = Parameters::from_request_parts(parts, state).await?;
        let mut fields = Vec::new();
        for (name, value) in BTreeMap::from_iter(given) {
            fields.push(format!("{}={}", percent_encoded(&name), percent_encoded(&value)));
        }
        let uri: Uri = format!("/?{}", fields.join("&")).parse().map_err(refused)?;
        Ok(Query(axum::extract::Query::try_from_uri(&uri).map_err(refused)?.0))
    }
}
