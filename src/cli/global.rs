//! The options that every command takes.

use std::path::PathBuf;

use grey_client::connection::choice::Said;
use grey_client::connection::session::{Remote, Target};
use grey_client::error::Error;

use super::start::start;
use crate::cli::output::Format;

/// Options that every command takes.
#[derive(clap::Args, Clone)]
pub struct Global {
    /// Use the local cluster in this data directory [env: GREY_DATA] [default: $XDG_DATA_HOME/grey, or
    /// ~/.local/share/grey]
    #[arg(long, global = true, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Use the cluster at this URL or address, such as https://grey.example.com:7654, 127.0.0.1:7654 or unix:PATH;
    /// separate several with commas. Set GREY_TOKEN to your token, and GREY_CA to the file with the root certificate
    /// [env: GREY_ADDR]
    #[arg(long, global = true, value_name = "ADDRESS")]
    pub addr: Option<String>,
    /// Use the cluster of this context, see `grey context` [env: GREY_CONTEXT]
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// Output format
    #[arg(
        long,
        short,
        global = true,
        value_enum,
        value_name = "FORMAT",
        default_value = "table",
        hide_default_value = true
    )]
    pub output: Format,
    /// Print JSON: the same as `--output json`
    #[arg(long, global = true, overrides_with = "output")]
    pub json: bool,
    /// Print only results and warnings
    #[arg(long, short, global = true)]
    pub quiet: bool,
}

impl Global {
    /// The options and variables that select the cluster.
    pub fn said(&self) -> Result<Said, Error> {
        Said::with_environment(self.addr.clone(), self.context.clone(), self.data_dir.clone())
    }

    pub fn target(&self) -> Result<Target, Error> {
        Target::of(&self.said()?, start)
    }

    /// Like [`Global::target`], but renews the keys of a cluster that this machine has set up, if it is time. Its
    /// clients also open the tunnel of such a cluster again.
    pub fn renewed_target(&self, reporter: &dyn grey_client::Reporter) -> Result<Target, Error> {
        grey_client::connection::tunnels::reconnect_with(grey_deploy::reconnect);
        let target = self.target()?;
        let has_changed = target.context().is_some_and(|name| grey_deploy::renew_if_due(name, reporter));
        if has_changed { self.target() } else { Ok(target) }
    }

    pub fn local(&self) -> Result<Target, Error> {
        Target::local(&self.said()?, start)
    }

    pub fn elsewhere(&self) -> Result<Option<Remote>, Error> {
        Target::elsewhere(&self.said()?)
    }
}

/// Data directory of a node, if `--data-dir` or `GREY_DATA` names one.
pub fn node_directory(global: &Global) -> Option<PathBuf> {
    global
        .data_dir
        .clone()
        .or_else(|| std::env::var_os(grey_variables::DATA).filter(|path| !path.is_empty()).map(PathBuf::from))
}
