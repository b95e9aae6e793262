//! `grey @client`: the client's rules, for a program in another language. The Python package is its only user.
//!
//! The *sidecar* lives as long as its program. It sends requests, watches files and saves results. A *step* is a short
//! process for work that depends on the program's present directory and variables, which one process cannot follow.
//! Both speak in [`frames`].

mod entries;
mod failure;
mod frames;
mod paths;
mod serving;
mod snapshot;
mod steps;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use grey_client::Reporter;
use grey_client::connection::session::Starter;
use grey_client::connection::tunnels::{Reconnect, reconnect_with};
use grey_client::error::{Error, USAGE};

const COMMAND: &str = "@client";
/// It rises whenever a package and a binary of different commits would misunderstand each other.
const PROTOCOL: &str = "1";

/// The parts that only the whole binary knows.
#[derive(Clone, Copy)]
pub struct Host {
    pub start: Starter,
    /// Renews the keys of a context if it is time, and returns whether it has tried.
    pub renew_keys: fn(&str, &dyn Reporter) -> bool,
    pub reconnect: Reconnect,
}

/// Runs `grey @client PROTOCOL step`, or `grey @client PROTOCOL serve|serve-on-loopback DIRECTORY`. Returns `None` for any
/// other command.
pub fn run_if_requested(words: &[OsString], host: Host) -> Option<ExitCode> {
    let [_, command, rest @ ..] = words else { return None };
    if command != COMMAND {
        return None;
    }
    reconnect_with(host.reconnect);
    let ended = match rest {
        [protocol, mode] if protocol == PROTOCOL && mode == "step" => steps::run(host),
        [protocol, mode, directory] if protocol == PROTOCOL => {
            serving::serve(Path::new(directory), mode == "serve-on-loopback", host)
        }
        // The package explains this, because a binary of an earlier release cannot.
        _ => return Some(ExitCode::from(USAGE)),
    };
    Some(ended.map_or_else(|error| fail(&error), |()| ExitCode::SUCCESS))
}

fn fail(error: &Error) -> ExitCode {
    // Nobody listens any more if this fails.
    drop(frames::print(frames::FAILURE, &failure::Failure::of(error)));
    ExitCode::from(error.exit_status)
}
