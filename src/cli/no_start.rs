//! Replaces `start` in the client-only build.

use std::path::Path;

use grey_client::Reporter;
use grey_client::error::Error;

/// Refuses to start a local cluster.
pub fn start(directory: &Path, _: &dyn Reporter) -> Result<bool, Error> {
    let message = format!(
        "no local cluster runs in {}, and this client-only build of grey cannot start one",
        directory.display()
    );
    Err(Error::unreachable(message).hint(
        "name a cluster: --addr https://grey.example.com:7654 with GREY_CA and GREY_TOKEN, or `grey context add`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::output::{Format, Output};

    #[test]
    fn client_without_cluster_names_the_options_that_choose_one() {
        let error = start(Path::new("/data"), &Output::new(Format::Table, true)).unwrap_err();
        assert_eq!(error.exit_status, grey_client::error::UNREACHABLE);
        assert!(error.hint.unwrap().contains("--addr"));
    }
}
