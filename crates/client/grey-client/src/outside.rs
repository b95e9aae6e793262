//! HTTP clients for services outside of the cluster. Certificates must lead to a root of this machine.

use std::time::Duration;

use grey_api::web;
use object_store::{Certificate, ClientOptions};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder};

use crate::error::Error;

/// Time limit for a request to an identity provider.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limits of a registry: for a connection, and for a pause within an answer.
const REGISTRY_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REGISTRY_READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for a request to object storage with its whole piece. The library's 30 s would need a link of 4.5 Mbit/s.
pub const OBJECT_TIMEOUT: Duration = Duration::from_secs(300);

type Cause = dyn core::error::Error + 'static;

/// An error and its causes, from the outermost on.
pub(crate) fn causes(error: &Cause) -> impl Iterator<Item = &Cause> {
    core::iter::successors(Some(error), |cause| match cause.downcast_ref::<std::io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as &Cause),
        None => (*cause).source(),
    })
}

/// The first cause of a type.
pub(crate) fn cause_of<T: core::error::Error + 'static>(error: &Cause) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

/// The text of the innermost cause. The outer ones only name the request.
pub(crate) fn root_cause(error: &Cause) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

fn builder() -> ClientBuilder {
    web::client().user_agent(concat!("grey/", env!("CARGO_PKG_VERSION")))
}

/// A client for identity providers. It follows no redirect, because its requests have secrets.
pub fn identity_provider() -> Result<Client, Error> {
    let client = builder().timeout(PROVIDER_TIMEOUT).redirect(Policy::none()).build();
    client.map_err(|error| Error::failed(format!("cannot connect to identity providers: {error}")))
}

/// A client for a registry. It follows redirects, because registries keep their layers on other hosts.
pub fn registry(is_loopback: bool) -> reqwest::Result<Client> {
    let builder = if is_loopback { builder().no_proxy() } else { builder() };
    builder.connect_timeout(REGISTRY_CONNECT_TIMEOUT).read_timeout(REGISTRY_READ_TIMEOUT).build()
}

/// The options for object storage, whose library builds the client itself.
pub fn object_storage() -> ClientOptions {
    web::install_cryptography();
    let mut options = ClientOptions::new().with_timeout(OBJECT_TIMEOUT).with_no_system_certificates(true);
    // The library would refuse plain HTTP, too, on a machine without any.
    for root in web::machine_roots().iter().filter_map(|root| Certificate::from_der(root).ok()) {
        options = options.with_root_certificate(root);
    }
    options
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn cause_is_found_inside_of_nested_io_errors() {
        // The libraries for HTTP and TLS wrap it so.
        let untrusted = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        let error = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, untrusted.clone()));
        assert_eq!(cause_of(&error), Some(&untrusted));
        assert_eq!(root_cause(&error), untrusted.to_string());
    }
}
