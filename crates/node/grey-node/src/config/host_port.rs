//! The address of a server, as a configuration has it.

use std::fmt;
use std::str::FromStr;

use grey_api::{Address, DEFAULT_PORT};
use grey_document::Section;
use tokio_rustls::rustls::pki_types::ServerName;

/// The longest name of a host, in bytes (RFC 1035).
const MAX_HOST_BYTES: usize = 253;
const MAX_CERTIFICATE_NAMES: usize = 64;

/// A host and a port at which others reach a server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// A name or an address, without brackets.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            return write!(formatter, "[{}]:{}", self.host, self.port);
        }
        write!(formatter, "{}:{}", self.host, self.port)
    }
}

impl FromStr for HostPort {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPort, String> {
        let shown: String = text.chars().take(MAX_HOST_BYTES).collect();
        let wrong = |reason: &str| {
            format!(
                "`{shown}` is not a host and port: {reason}; examples: grey.example.com:{DEFAULT_PORT}, \
                 10.0.0.1"
            )
        };
        if text.contains("://") {
            return Err(wrong("write the host without a scheme"));
        }
        let Address::Https { host, port } =
            format!("https://{text}").parse().map_err(|error: grey_api::AddressError| wrong(error.reason))?
        else {
            return Err(wrong("the host is neither a name nor an address"));
        };
        let address = host.parse::<std::net::IpAddr>().ok();
        if address.is_some_and(|address| address.is_unspecified()) {
            return Err(wrong("other nodes cannot connect to an unspecified address"));
        }
        // No certificate can have another name, such as a bare port.
        if ServerName::try_from(host.as_str()).is_err() {
            return Err(wrong("the host is neither a name nor an address"));
        }
        Ok(HostPort { host, port })
    }
}

/// The further hosts under which clients reach a server. A certificate has no ports.
pub(super) fn certificate_names(section: &mut Section<'_>) -> Vec<String> {
    const KEY: &str = "certificate_names";
    let mut names = section.list(KEY, |text| match text.trim().parse::<std::net::Ipv6Addr>() {
        Ok(address) => Ok(address.to_string()),
        // A template that joins several lists leaves an empty item for each empty one.
        Err(_) if text.trim().is_empty() => Ok(String::new()),
        Err(_) => text.trim().parse().map(|HostPort { host, .. }| host.trim_end_matches('.').to_owned()),
    });
    names.retain(|name| !name.is_empty());
    if names.len() > MAX_CERTIFICATE_NAMES {
        section.wrong(KEY, format!("it has {} names; the limit is {MAX_CERTIFICATE_NAMES}", names.len()));
    }
    names
}
