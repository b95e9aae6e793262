//! Errors for users. Each says what is wrong, where, the limit, and what to do next.

use std::path::Path;

use grey_api::{AddressError, ClientError, ErrorCode};
use grey_inputs::Fault;

/// The exit status for "the answer is no".
pub const ANSWER_IS_NO: u8 = 1;
/// The exit status of wrong usage.
pub const USAGE: u8 = 2;
/// The exit status of a refusal.
pub const REFUSED: u8 = 3;
/// The exit status when no server answers.
pub const UNREACHABLE: u8 = 4;
/// The exit status of `grey run` for a failure or refusal by Grey, not by the task.
pub const RUN_FAILED: u8 = 125;
/// The exit statuses after Ctrl-C and after SIGTERM.
pub const INTERRUPTED: u8 = 130;
pub const TERMINATED: u8 = 143;

/// A failure with its exit status.
#[derive(Debug)]
pub struct Error {
    /// A stable code, where there is one.
    pub code: Option<&'static str>,
    /// The problem and its place.
    pub message: String,
    /// The next step for the user.
    pub hint: Option<String>,
    pub exit_status: u8,
}

impl Error {
    /// A failure of this machine or of Grey.
    pub fn failed(message: impl Into<String>) -> Error {
        Error { code: None, message: message.into(), hint: None, exit_status: ANSWER_IS_NO }
    }

    /// Wrong usage that the parser could not see.
    pub fn usage(message: impl Into<String>) -> Error {
        Error { exit_status: USAGE, ..Error::failed(message) }
    }

    /// No server answers.
    pub fn unreachable(message: impl Into<String>) -> Error {
        Error { exit_status: UNREACHABLE, ..Error::failed(message) }
    }

    /// A file or directory that could not be used.
    pub fn io(action: &str, what: impl core::fmt::Display, error: &std::io::Error) -> Error {
        Error::failed(format!("cannot {action} {what}: {error}"))
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Error {
        self.hint = Some(hint.into());
        self
    }

    /// Replaces the exit status for `grey run`, whose small exit statuses belong to the task.
    #[must_use]
    pub fn in_run(mut self) -> Error {
        if ![USAGE, INTERRUPTED, TERMINATED].contains(&self.exit_status) {
            self.exit_status = RUN_FAILED;
        }
        self
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        let message = error.to_string();
        match error {
            ClientError::Refused(problem) => {
                let exit_status = match problem.code {
                    ErrorCode::NotFound | ErrorCode::NotRetained | ErrorCode::NotEnded => ANSWER_IS_NO,
                    ErrorCode::Unavailable => UNREACHABLE,
                    _ => REFUSED,
                };
                let hint = problem.hint.clone();
                Error { code: Some(problem.code.name()), message, hint, exit_status }
            }
            ClientError::Unreachable { address, .. } | ClientError::Broken { address, .. } => {
                let of_local = address.strip_prefix("unix:").map(Path::new).map(socket_hint);
                let of_body = message.contains("error reading a body").then_some(
                    "repeat the command; a server also aborts a response if the stored data is damaged, and logs that",
                );
                let hint = certificate_hint(&message).or(of_local).or(of_body);
                Error { hint: hint.map(str::to_owned), ..Error::unreachable(message) }
            }
            ClientError::Unreadable { reason, .. } if reason.contains("status 413") => {
                Error::unreachable(message)
                    .hint("a proxy limits the size of requests; an operator can raise that limit")
            }
            ClientError::Unreadable { .. } => {
                Error::unreachable(message).hint("is another program listening at that address?")
            }
        }
    }
}

/// Advice for a socket that does not answer. A local cluster leaves its lock file beside it.
fn socket_hint(socket: &Path) -> &'static str {
    if socket.with_file_name("lock").exists() {
        "if the local cluster was stopped, the next command without --addr starts it again, and its tasks continue"
    } else {
        "check the path of the socket; for the local cluster, leave out --addr and unset GREY_ADDR"
    }
}

/// Advice for a refused certificate, by the words that the TLS library gives to the reason.
fn certificate_hint(message: &str) -> Option<&'static str> {
    let has = |reasons: [&str; 2]| reasons.iter().any(|reason| message.contains(reason));
    if has(["UnknownIssuer", "HandshakeFailure"]) {
        Some(
            "GREY_CA must name the `ca.pem` of this cluster, or the root certificate of a proxy in front of it",
        )
    } else if message.contains("ProtocolVersion") {
        Some("`grey` needs TLS 1.3, also from a proxy; for nginx, write `ssl_protocols TLSv1.2 TLSv1.3;`")
    } else if message.contains("not valid for name") {
        Some(
            "write the host as in the server's `--advertise`, or restart every server with this host in \
             `--certificate-name` (GREY_CERTIFICATE_NAMES)",
        )
    } else if has(["Expired", "certificate expired"]) {
        Some(
            "compare the clocks of this machine and of the server; if they agree, an operator renews the server's own \
             `--certificate`, or finds the cause in the server's log and with `GREY_ACCEPT_EXPIRED=true grey doctor`",
        )
    } else {
        has(["NotValidYet", "certificate not valid yet"])
            .then_some("compare the clocks of this machine and of the server")
    }
}

impl From<grey_inputs::Error> for Error {
    fn from(grey_inputs::Error { fault, message, hint }: grey_inputs::Error) -> Error {
        let exit_status = if fault == Fault::Usage { USAGE } else { ANSWER_IS_NO };
        Error { code: None, message, hint, exit_status }
    }
}

/// For the errors of object storage, which reach the user through the inputs of a task.
impl From<Error> for grey_inputs::Error {
    fn from(Error { message, hint, exit_status, .. }: Error) -> grey_inputs::Error {
        let fault = if exit_status == USAGE { Fault::Usage } else { Fault::System };
        grey_inputs::Error { fault, message, hint }
    }
}

impl From<AddressError> for Error {
    fn from(error: AddressError) -> Error {
        Error::usage(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_socket_of_a_local_cluster_promises_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let hint = || {
            let address = format!("unix:{}", directory.path().join("grey.sock").display());
            Error::from(ClientError::Unreachable { address, reason: String::new() }).hint.unwrap()
        };
        assert!(hint().contains("check the path"));
        std::fs::write(directory.path().join("lock"), "").unwrap();
        assert!(hint().contains("starts it again"));
    }

    #[test]
    fn refused_certificates_come_with_advice() {
        for (reason, advice) in [
            ("UnknownIssuer", Some("GREY_CA")),
            ("NotValidYet", Some("clocks")),
            ("invalid peer certificate: certificate expired: verification time 9 (UNIX)", Some("clocks")),
            (
                "invalid peer certificate: certificate not valid yet: verification time 9 (UNIX)",
                Some("clocks"),
            ),
            ("invalid peer certificate: certificate not valid for name \"localhost\"", Some("--advertise")),
            ("connection refused", None),
        ] {
            let error = ClientError::Unreachable { address: "a".to_owned(), reason: reason.to_owned() };
            let hint = Error::from(error).hint.unwrap_or_default();
            assert_eq!(Some(hint.as_str()).filter(|hint| !hint.is_empty()).is_some(), advice.is_some());
            assert!(hint.contains(advice.unwrap_or_default()), "{hint}");
        }
    }
}
