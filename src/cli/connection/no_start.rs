//! Replaces `start` in the client-only build.

use std::path::Path;

use crate::cli::error::CliError;

pub fn warning_for_root(_: &Path) -> Option<String> {
    None
}

/// Refuses to start a local cluster.
pub fn start(directory: &Path) -> Result<bool, CliError> {
    let message = format!(
        "no local cluster runs in {}, and this client-only build of grey cannot start one",
        directory.display()
    );
    Err(CliError::unreachable(message).hint(
        "name a cluster: --addr https://grey.example.com:7654 with GREY_CA and GREY_TOKEN, or `grey context add`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_without_cluster_names_the_options_that_choose_one() {
        let error = start(Path::new("/data")).unwrap_err();
        assert_eq!(error.exit_status, crate::cli::error::UNREACHABLE);
        assert!(error.hint.unwrap().contains("--addr"));
    }
}
