//! Options of a whole job, which its groups of tasks carry: the jobs that it waits for or repeats, and its webhook.

use serde::{Deserialize, Serialize};

use super::secrets::check_secret_name;
use crate::model::ids::JobId;
use crate::model::limits;
use crate::model::rejection::Rejection;

/// A job that another one waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AfterJob {
    pub job: JobId,
    /// Whether the end of the job suffices. Otherwise all of its tasks must succeed.
    pub any_result: bool,
    /// For a job that has ended before the submission: whether all of its tasks succeeded. The proposer takes this from
    /// the job's record, because the state has live jobs only.
    pub ended: Option<bool>,
}

/// The mark of each group in a job that repeats only a part of another job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialRerun {
    /// The job that has all tasks. Several reruns may lie between the two.
    pub of: JobId,
    /// Whether some tasks with the name of this group are missing.
    pub lacks_tasks: bool,
}

/// A person who cancels tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canceller {
    /// The name of the token.
    pub name: String,
    /// The Unix user to whom it is mapped.
    pub uid: Option<u32>,
}

/// The tasks that a person has named in a cancel. Some of them may have ended before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancellation {
    pub tasks: crate::model::ids::TaskRange,
    pub by: Canceller,
}

/// The work that the tasks of a job have done for their submitter, by the submitter's own count.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WorkTally {
    pub unit: String,
    /// For each kind of work: its name, and how many units have completed and failed.
    pub parts: Vec<(String, u64, u64)>,
    /// Tasks that the submitter cancels because it has no work for them.
    pub spare_tasks: u64,
}

/// The webhook of a job. It is an option of the job's first group of tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWebhook {
    pub url: String,
    /// The name of the tenant's secret that signs the request.
    pub secret: String,
}

/// The parts of a webhook's URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookUrl {
    pub is_https: bool,
    /// A name in lower case, or an address without brackets.
    pub host: String,
    pub port: u16,
    /// The path with the query.
    pub path: String,
}

impl WebhookUrl {
    /// Splits a URL. The only parser of these URLs, so that the checked host is the one that gets the request.
    ///
    /// # Errors
    /// The reason why the URL cannot be a webhook's.
    pub fn parse(url: &str) -> Result<WebhookUrl, &'static str> {
        if !url.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("has a space or a character outside of ASCII, which a URL encodes as %20");
        }
        let (scheme, rest) = url.split_once("://").ok_or("begins with neither https:// nor http://")?;
        let is_https = match scheme.to_ascii_lowercase().as_str() {
            "https" => true,
            "http" => false,
            _ => return Err("begins with neither https:// nor http://"),
        };
        if rest.contains(['#', '\\']) {
            return Err("must not contain `#` or `\\`");
        }
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at_checked(end).unwrap_or((rest, ""));
        if authority.contains('@') {
            return Err("has a user name; remove it, and authenticate requests by their signature");
        }
        let (host, port) = match authority.strip_prefix('[') {
            Some(rest) => {
                let (host, after) = rest.split_once(']').ok_or("has an address without its `]`")?;
                if host.parse::<core::net::Ipv6Addr>().is_err() {
                    return Err("has no IPv6 address in its brackets");
                }
                let port = after.strip_prefix(':');
                if port.is_none() && !after.is_empty() {
                    return Err("has text between the host and its port");
                }
                (host, port)
            }
            None => match authority.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (authority, None),
            },
        };
        let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
        if host.is_empty() || host.len() > limits::HOST_BYTES || !host.bytes().all(is_usual) {
            return Err("has no host of letters, digits, `-`, `_` and `.`");
        }
        let port = match port {
            None => {
                if is_https {
                    443
                } else {
                    80
                }
            }
            Some(port) => port
                .parse::<u16>()
                .ok()
                .filter(|number| *number > 0 && port.bytes().all(|digit| digit.is_ascii_digit()))
                .ok_or("has a port that is not a number from 1 to 65535")?,
        };
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Ok(WebhookUrl { is_https, host: host.to_ascii_lowercase(), port, path })
    }
}

impl JobWebhook {
    /// The secret of a webhook that names none. While the tenant does not have it, requests are not signed: chats
    /// check no signature.
    pub const DEFAULT_SECRET: &str = "WEBHOOK_SECRET";

    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let refuse = |problem: &str, limit: usize| {
            Err(Rejection::OutOfBounds {
                field: "notify".to_owned(),
                problem: problem.to_owned(),
                limit: limit as u64,
            })
        };
        if self.url.len() > limits::WEBHOOK_URL_BYTES {
            return refuse("is too long", limits::WEBHOOK_URL_BYTES);
        }
        if let Err(problem) = WebhookUrl::parse(&self.url) {
            return refuse(problem, 0);
        }
        check_secret_name("notify_secret", &self.secret)
    }

    /// The host of the URL.
    pub fn host(&self) -> String {
        WebhookUrl::parse(&self.url).map(|url| url.host).unwrap_or_default()
    }
}
