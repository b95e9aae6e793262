//! `grey config`.

use std::fs::File;
use std::path::{Path, PathBuf};

use grey_client::Reporter;
use grey_client::connection::contexts::read_trust;
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_node::config::{Configuration, NodeKind};
use serde::Serialize;

use super::node_config::wrong;
use crate::cli::output::Output;

/// Subcommands of `grey config`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum ConfigCommand {
    /// Check the configuration of a server or a worker, and print all problems; exits with 1 if there are any
    Check {
        /// The configuration file; its table [server] or [worker] determines the kind
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// Result for a valid configuration.
#[derive(Serialize)]
struct Checked<'a> {
    file: &'a Path,
    /// Kinds of node that the file configures.
    nodes: &'a [&'a str],
}

/// Runs a subcommand of `grey config`.
pub fn config(command: &ConfigCommand, output: &Output) -> Result<u8, Error> {
    let ConfigCommand::Check { file } = command;
    let checked = Configuration::read(file).and_then(|read| Ok((read.check()?, read.traces()?)));
    let (kinds, traces) =
        checked.map_err(|error| Error { exit_status: ANSWER_IS_NO, ..wrong(file.display(), &error) })?;
    let ca_file = traces.and_then(|traces| traces.ca_file.filter(|_| traces.endpoint.starts_with("https:")));
    // The configuration can be that of another machine, which alone has the file.
    if let Some(ca_file) = ca_file.filter(|path| path.is_file() && File::open(path).is_ok()) {
        read_trust(&ca_file).map_err(|error| {
            let message = format!("{}: `traces.ca_file`: {}", file.display(), error.message);
            Error { exit_status: ANSWER_IS_NO, ..Error::failed(message) }
        })?;
    }
    let names: Vec<&str> = kinds.iter().copied().map(NodeKind::name).collect();
    let text = format!("{}: valid configuration for a {}", file.display(), names.join(" and a "));
    if output.is_for_programs() {
        output.must_not_be_names()?;
        output.result(&Checked { file, nodes: &names }, || text)?;
    } else {
        output.note(&text);
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> String {
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/grey.toml")).unwrap()
    }

    #[test]
    fn example_config_is_valid_for_server_and_worker() {
        let kinds = example().parse::<Configuration>().unwrap().check().unwrap();
        assert_eq!(kinds, [NodeKind::Server, NodeKind::Worker]);
    }

    #[test]
    fn config_check_reads_the_certificates_of_the_collector() {
        let directory = tempfile::tempdir().unwrap();
        let (file, ca_file) = (directory.path().join("grey.toml"), directory.path().join("ca.der"));
        let text = format!(
            "[server]\ndata_dir = '/d'\nlisten = '127.0.0.1:1'\n[traces]\nendpoint = 'https://c:1'\nca_file = '{}'\n",
            ca_file.display()
        );
        std::fs::write(&file, text).unwrap();
        let output = Output::new(crate::cli::output::Format::Table, true);
        let check = || config(&ConfigCommand::Check { file: file.clone() }, &output);
        assert_eq!(check().unwrap(), 0);
        std::fs::write(&ca_file, [0x30, 0x82]).unwrap();
        assert!(check().unwrap_err().message.contains("`traces.ca_file`"));
    }

    #[test]
    fn config_check_names_missing_fields() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("grey.toml");
        std::fs::write(&file, "[server]\nlisten = \"0.0.0.0\"\n").unwrap();
        let output = Output::new(crate::cli::output::Format::Table, true);
        let error = config(&ConfigCommand::Check { file }, &output).unwrap_err();
        assert_eq!(error.exit_status, ANSWER_IS_NO);
        assert!(error.message.contains("`server.data_dir`") && error.message.contains("`server.advertise`"));
    }
}
