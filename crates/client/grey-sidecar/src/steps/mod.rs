//! Work that depends on the program's directory and variables. Each process does one step, and starts with those.

mod changes;
mod data;
mod prepare;
mod reads;
mod reporter;

use std::io::Read;
use std::path::PathBuf;

use grey_client::connection::choice::Said;
use grey_client::connection::session::{Chosen, Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use reporter::StepReporter;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::{Host, frames};

#[derive(Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
enum Step {
    Choose {
        address: Option<String>,
        context: Option<String>,
        data_dir: Option<PathBuf>,
        token: Option<String>,
        ca: Option<PathBuf>,
    },
    /// Starts the local cluster.
    Start {
        cluster: String,
    },
    Prepare(Box<prepare::Request>),
    AddData(data::Request),
    GetData(data::Request),
}

pub fn run(host: Host) -> Result<(), Error> {
    let unreadable = |reason: String| Error::failed(format!("the request cannot be read: {reason}"));
    let (_, request) =
        frames::read_blocking(&mut std::io::stdin()).map_err(|error| unreadable(error.to_string()))?;
    let step = serde_json::from_slice(&request).map_err(|error| unreadable(error.to_string()))?;
    std::thread::spawn(end_with_program);
    let reporter = &StepReporter;
    let answer = match step {
        Step::Choose { address, context, data_dir, token, ca } => {
            if address.is_some() && context.is_some() {
                return Err(
                    Error::usage("`address` and `context` both select a cluster").hint("leave one out")
                );
            }
            choose(&Said { token, ca, ..Said::with_environment(address, context, data_dir)? }, host)?
        }
        Step::Start { cluster } => {
            block_on(connect(&target_of(&cluster, host)?, reporter)).map(|_| json!({}))?
        }
        Step::Prepare(request) => prepare::prepare(&request, host, reporter)?,
        Step::AddData(request) => data::add(&request, host, reporter)?,
        Step::GetData(request) => data::get(&request, host, reporter)?,
    };
    frames::print(frames::ANSWER, &answer).map_err(|error| Error::io("write", "the answer", &error))
}

/// The target for the text that `choose` has returned.
pub fn target_of(cluster: &str, host: Host) -> Result<Target, Error> {
    let chosen: Chosen = serde_json::from_str(cluster).map_err(|error| Error::failed(error.to_string()))?;
    chosen.target(host.start)
}

fn choose(said: &Said, host: Host) -> Result<Json, Error> {
    let mut target = Target::of(said, host.start)?;
    if target.context().is_some_and(|name| (host.renew_keys)(name, &StepReporter)) {
        target = Target::of(said, host.start)?;
    }
    let cluster =
        serde_json::to_string(&Chosen::of(&target)?).map_err(|error| Error::usage(error.to_string()))?;
    Ok(json!({
        "cluster": cluster,
        "address": target.client(&StepReporter).address().to_string(),
        "tenant": target.tenant(),
        "is_local": target.is_local(),
    }))
}

/// The program keeps standard input open for as long as it wants the answer.
fn end_with_program() {
    drop(std::io::stdin().read_to_end(&mut Vec::new()));
    // A build is cancelled after this signal, as it is for a command.
    #[cfg(unix)]
    if rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM).is_ok() {
        return;
    }
    std::process::exit(grey_client::error::TERMINATED.into());
}
