//! The headers of other remote services.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, header};
use tonic::Status;

use crate::platform;
use crate::status::Result;

const API_KEYS: [&str; 5] =
    ["x-buildbuddy-api-key", "x-nativelink-api-key", "x-engflow-auth-token", "x-goog-api-key", "x-api-key"];
/// BuildBuddy takes the rest of such a name for a platform property.
const PROPERTY_PREFIX: &str = "x-buildbuddy-platform.";

/// Makes an API key the request's token, unless it has one.
pub async fn with_authorization(mut request: Request) -> Request {
    let key = API_KEYS.iter().find_map(|name| request.headers().get(*name));
    if let Some(mut value) =
        key.and_then(|key| HeaderValue::from_bytes(&[b"Bearer ", key.as_bytes()].concat()).ok())
    {
        value.set_sensitive(true);
        request.headers_mut().entry(header::AUTHORIZATION).or_insert(value);
    }
    request
}

/// Refuses a property that could change a result. The digest of the action does not cover a header.
pub(crate) fn refuse_properties(headers: &HeaderMap) -> Result<()> {
    let mut names = headers.keys().filter_map(|name| name.as_str().strip_prefix(PROPERTY_PREFIX));
    names.find(|name| !platform::is_hint(name)).map_or(Ok(()), |name| {
        Err(Status::invalid_argument(format!(
            "the header `{PROPERTY_PREFIX}{name:.100}` is not supported; \
             set the property in `exec_properties`"
        )))
    })
}
