//! The refusals of a server as a type. The library keeps their status and their body only in the text of its errors.

use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use reqwest::StatusCode;

use crate::outside::cause_of;

/// An answer with the status of an error.
#[derive(Debug, thiserror::Error)]
#[error("the server answers with status {status}")]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    /// The members of its error document. The answer to `HEAD` has none.
    pub(super) code: Option<String>,
    pub(super) message: Option<String>,
}

impl Refusal {
    pub(super) fn of(error: &object_store::Error) -> Option<&Refusal> {
        cause_of(error)
    }

    pub(super) fn lacks_bucket(&self) -> bool {
        self.code.as_deref() == Some("NoSuchBucket")
    }
}

/// The text of an XML element in a server's answer.
fn element(answer: &str, name: &str) -> Option<String> {
    let (_, rest) = answer.split_once(&format!("<{name}>"))?;
    rest.split_once('<').map(|(text, _)| text.to_owned())
}

/// Connects the library, so that its errors have a [`Refusal`] as their cause.
#[derive(Debug)]
pub(super) struct TypedRefusals;

impl HttpConnector for TypedRefusals {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Requests(ReqwestConnector::default().connect(options)?)))
    }
}

#[derive(Debug)]
struct Requests(HttpClient);

#[async_trait::async_trait]
impl HttpService for Requests {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.execute(request).await?;
        let status = response.status();
        if !status.is_client_error() && !status.is_server_error() {
            return Ok(response);
        }
        // The status alone says enough if the body breaks off.
        let body = response.into_body().bytes().await.unwrap_or_default();
        let body = String::from_utf8_lossy(&body);
        let refusal = Refusal { status, code: element(&body, "Code"), message: element(&body, "Message") };
        let may_pass = status.is_server_error()
            || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT);
        // The library retries every request after the first kind, and none after the second.
        Err(HttpError::new(if may_pass { HttpErrorKind::Request } else { HttpErrorKind::Unknown }, refusal))
    }
}
