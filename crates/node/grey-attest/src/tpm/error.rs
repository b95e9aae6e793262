//! Errors of a node's own security module.

use std::io;
use std::path::PathBuf;

/// The reason why this machine's security module gives no evidence.
#[derive(Debug, thiserror::Error)]
pub enum TpmError {
    #[error("the security module {path} cannot be opened for reading and writing: {source}{}", access_hint(.source), path = .path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error(
        "{path} is not a security module: expected a character device such as /dev/tpmrm0, or a socket of swtpm",
        path = .path.display()
    )]
    NoDevice { path: PathBuf },
    #[error("the security module did not answer {command} within {timeout_ms} ms")]
    Timeout { command: String, timeout_ms: u128 },
    #[error("the connection to the security module failed at {command}: {source}")]
    Io { command: String, source: io::Error },
    /// After a timeout or a failure, a late answer could be taken for that of another command.
    #[error("the connection to the security module failed earlier. Open it again")]
    Closed,
    #[error("the security module refused {command} with {reason} ({code:#x})")]
    Refused { command: String, code: u32, reason: String },
    #[error("the data of {command} cannot be read: {reason}")]
    Data { command: String, reason: String },
    #[error(
        "the security module has no certificate of an ECC endorsement key (at the index 0x01c0000a or 0x01c00016 of \
         its memory)"
    )]
    NoCertificate,
    #[error("the register {0} does not exist: expected 0 to 23")]
    NoRegister(u8),
    #[error(
        "the security module has no SHA-256 registers. Activate its SHA-256 bank in the firmware's settings"
    )]
    NoBank,
    #[error("the registers changed {attempts} times while they were read")]
    Unstable { attempts: u32 },
}

fn access_hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; add Grey's user to the group `tss`, as `SupplementaryGroups=tss` does in a unit"
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_device_names_the_group_that_may_open_it() {
        let said = |kind: io::ErrorKind| {
            TpmError::Open { path: "/dev/tpmrm0".into(), source: kind.into() }.to_string()
        };
        assert!(said(io::ErrorKind::PermissionDenied).contains("SupplementaryGroups=tss"));
        assert!(!said(io::ErrorKind::NotFound).contains("tss"));
    }
}
