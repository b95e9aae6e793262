//! Settings for webhooks: the hosts to which they may go.

use std::net::IpAddr;
use std::str::FromStr;

use grey_core::WebhookUrl;
use grey_document::Section;

/// The most hosts that a configuration may list.
const MAX_HOSTS: usize = 1_024;
/// The most bytes of an entry that an error repeats.
const MAX_SHOWN_CHARS: usize = 64;

/// A host to which webhooks may go: `ci.example`, `*.corp.example:8443`, or `http://10.1.2.3:8080`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookHost {
    /// Whether requests are encrypted. Plain ones need an entry that says so.
    is_https: bool,
    /// The host; for a wildcard, the ending with its dot.
    name: String,
    is_wildcard: bool,
    port: u16,
}

impl FromStr for WebhookHost {
    type Err = String;

    fn from_str(text: &str) -> Result<WebhookHost, String> {
        let shown: String = text.chars().take(MAX_SHOWN_CHARS).collect();
        let wrong = |reason: &str| {
            format!(
                "`{shown}` {reason}; examples: ci.example, *.corp.example:8443, http://10.1.2.3:8080 for requests \
                 without TLS"
            )
        };
        let url = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
        let (url, is_wildcard) = match url.split_once("://*.") {
            Some((scheme, rest)) => (format!("{scheme}://{rest}"), true),
            None => (url, false),
        };
        let WebhookUrl { is_https, host, port, path } = WebhookUrl::parse(&url).map_err(wrong)?;
        if path != "/" || text.ends_with('/') {
            return Err(wrong("has a path, but only whole hosts can be allowed"));
        }
        if is_wildcard && (host.parse::<IpAddr>().is_ok() || !host.contains('.')) {
            return Err(wrong("allows more than the hosts of one domain"));
        }
        let name = if is_wildcard { format!(".{host}") } else { host };
        Ok(WebhookHost { is_https, name, is_wildcard, port })
    }
}

/// The hosts to which webhooks may go; none by default.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WebhookHosts(pub Vec<WebhookHost>);

impl WebhookHosts {
    /// Whether webhooks may go to a URL.
    pub fn allow(&self, url: &WebhookUrl) -> bool {
        self.0.iter().any(|allowed| {
            let is_host = match url.host.strip_suffix(allowed.name.as_str()) {
                Some(before) if allowed.is_wildcard => !before.is_empty(),
                Some(before) => before.is_empty(),
                None => false,
            };
            is_host && url.port == allowed.port && url.is_https == allowed.is_https
        })
    }

    /// Whether an entry is this very address.
    pub fn name_address(&self, address: IpAddr) -> bool {
        self.0.iter().any(|allowed| allowed.name.parse() == Ok(address))
    }
}

/// Reads the table `[webhooks]`.
pub(super) fn hosts(mut section: Section<'_>) -> WebhookHosts {
    let hosts = section.list("allow", WebhookHost::from_str);
    if hosts.len() > MAX_HOSTS {
        section.wrong("allow", format!("it has {} hosts; the limit is {MAX_HOSTS}", hosts.len()));
    }
    section.end();
    WebhookHosts(hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(entries: &[&str]) -> WebhookHosts {
        WebhookHosts(entries.iter().map(|entry| entry.parse().unwrap()).collect())
    }

    #[test]
    fn only_listed_hosts_are_allowed() {
        let hosts = hosts(&["ci.example", "*.corp.example:8443", "http://10.1.2.3:8080", "[fd00::1]"]);
        for (url, expected) in [
            ("https://ci.example/hook", true),
            ("https://CI.EXAMPLE:443/hook", true),
            ("https://ci.example:8443/hook", false),
            ("http://ci.example/hook", false),
            ("http://ci.example:443/hook", false),
            ("https://a.ci.example/", false),
            ("https://xci.example/", false),
            ("https://ci.example.evil.example/", false),
            ("https://a.corp.example:8443", true),
            ("https://a.b.corp.example:8443", true),
            ("https://corp.example:8443", false),
            ("https://.corp.example:8443", false),
            ("https://xcorp.example:8443", false),
            ("http://10.1.2.3:8080/", true),
            ("https://10.1.2.3:8080/", false),
            ("https://[fd00::1]/", true),
        ] {
            assert_eq!(hosts.allow(&WebhookUrl::parse(url).unwrap()), expected, "{url}");
        }
        assert!(!WebhookHosts::default().allow(&WebhookUrl::parse("https://ci.example").unwrap()));
        assert!(hosts.name_address("10.1.2.3".parse().unwrap()));
        assert!(!hosts.name_address("10.1.2.4".parse().unwrap()));
    }

    #[test]
    fn entry_that_is_no_host_is_refused_with_examples() {
        for wrong in [
            "",
            "*",
            "*.example",
            "*.1.2.3.4",
            "a*.corp.example",
            "ci.example/hook",
            "ci.example/",
            "ftp://a",
            "a b",
        ] {
            let refused = wrong.parse::<WebhookHost>().unwrap_err();
            assert!(refused.contains("*.corp.example:8443"), "{refused}");
        }
    }
}
