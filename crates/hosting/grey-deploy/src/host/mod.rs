//! The part that runs on a host: it serves one request from its standard input.

mod account;
mod error;
mod login_node;
mod node;
mod restore;
mod service;

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead, Read, Write};
use std::path::Path;
use std::process::ExitCode;

use grey_client::connection::provided::Provided;
use grey_proof::Digest;
use rustix::fs::Mode;
use serde::Serialize;
use serde_json::Value;

use self::error::HostError;
use self::login_node::LoginNode;
pub use self::login_node::attend_login_node;
use self::node::Node;
use self::restore::RestoreRequest;
pub use self::restore::{RestoreOrder, RestoreOutcome, Restorer};
use crate::protocol::{
    ARGUMENT, Action, Inspection, LOGIN_ARGUMENT, MARK, REACH_ARGUMENT, Request, Role, Site,
};

const MAX_REQUEST_BYTES: u64 = 16 << 20;
const MACHINE_DIRECTORY: &str = "/etc/grey";

fn digest_of(binary: &Path) -> Result<Digest, HostError> {
    grey_inputs::digest_of_file(binary).map_err(HostError::io("read", binary))
}

fn inspect(site: &Site) -> Result<Inspection, HostError> {
    let nodes = Role::ALL.into_iter().filter_map(|role| Node::of(site, role).identity().transpose());
    Ok(Inspection {
        binary: digest_of(Path::new(&site.binary))?,
        nodes: nodes.collect::<Result<_, _>>()?,
        secrets_keys: Node::of(site, Role::Server).secrets_keys(),
    })
}

fn install(site: &Site, digest: Digest, feature_level: Option<u16>) -> Result<Inspection, HostError> {
    let own = std::env::current_exe().map_err(HostError::io("find", Path::new("this program")))?;
    if digest_of(&own)? != digest {
        return Err(HostError::DamagedCopy);
    } else if feature_level > Some(grey_core::NEWEST_FEATURE_LEVEL) {
        return Err(HostError::TooOld);
    }
    let moved =
        File::open(&own).and_then(|file| file.sync_all()).and_then(|()| fs::rename(&own, &site.binary));
    moved.map_err(HostError::io("write", Path::new(&site.binary)))?;
    inspect(site)
}

fn share(site: &Site, addresses: Vec<String>, ca: String) -> Result<(), HostError> {
    let binary = Path::new(&site.binary);
    let commands = binary.parent().unwrap_or(binary);
    service::run(std::process::Command::new(binary).args(["slurm", "install"]).arg(commands))?;
    let directory = Path::new(MACHINE_DIRECTORY);
    fs::create_dir_all(directory).map_err(HostError::io("create", directory))?;
    let context = Provided { name: site.cluster.clone(), addresses, ca: Some(ca), token: None };
    let text = serde_json::to_string_pretty(&context).unwrap_or_default();
    account::write(&directory.join("context.json"), &text, 0o644, None)
}

fn stop(site: &Site, deletes_data: bool) -> Result<(), HostError> {
    Role::ALL.into_iter().try_for_each(|role| Node::of(site, role).remove())?;
    if site.is_login_node {
        LoginNode::of(site).shut_down()?;
    }
    let directory = Path::new(&site.directory);
    if deletes_data {
        account::remove_tree(directory).map_err(HostError::io("remove", directory))?;
        // Other hosts may share it.
        drop(directory.parent().map(fs::remove_dir));
    }
    Ok(())
}

fn answer(result: Result<impl Serialize, HostError>) -> Result<Value, HostError> {
    result.map(|value| serde_json::to_value(value).unwrap_or_default())
}

fn serve(
    Request { site, action }: Request,
    data: impl Read,
    restorer: &dyn Restorer,
) -> Result<Value, HostError> {
    // The users of nodes and tasks have to pass these directories. On a login node, there is only one user.
    let closed = if site.is_login_node { Mode::RWXG | Mode::RWXO } else { Mode::WGRP | Mode::WOTH };
    rustix::process::umask(closed);
    let directory = Path::new(&site.directory);
    // The request of an interrupted command may still be at work.
    let lock = File::open(directory).ok();
    drop(lock.as_ref().map(File::lock));
    match action {
        Action::Inspect => answer(inspect(&site)),
        Action::Install { digest, feature_level } => answer(install(&site, digest, feature_level)),
        Action::Found { node, root_key } => answer(Node::of(&site, node.role).found(&node, &root_key)),
        Action::Receive { is_first } => answer(restore::receive(&site, is_first, data, restorer)),
        Action::Restore { node, backup, root_key, secrets_keys, extends_retention } => {
            let request = RestoreRequest { spec: node, backup, root_key, secrets_keys, extends_retention };
            answer(request.run(&site, restorer))
        }
        Action::RetireServer => answer(Node::of(&site, Role::Server).retire()),
        Action::Start { node, join_token, may_restart, secrets_key } => {
            answer(Node::of(&site, node.role).start(&node, join_token.as_deref(), may_restart, secrets_key))
        }
        Action::Measure(role) => answer(Ok(Node::of(&site, role).size_bytes())),
        Action::LoginNode(action) => LoginNode::of(&site).serve(action),
        Action::Log(role) => answer(Ok(Node::of(&site, role).service().log())),
        Action::Share { addresses, ca } => answer(share(&site, addresses, ca)),
        Action::Stop { deletes_data } => answer(stop(&site, deletes_data)),
    }
}

/// Serves a request, if the command line asks for that.
pub fn serve_if_requested(words: &[OsString], restorer: &dyn Restorer) -> Option<ExitCode> {
    match words.get(1)?.to_str()? {
        ARGUMENT => {}
        LOGIN_ARGUMENT => login_node::find_slurm(),
        REACH_ARGUMENT => {
            return Some(ExitCode::from(u8::from(!login_node::reaches(words.get(2)?.to_str()?))));
        }
        _ => return None,
    }
    let mut input = std::io::stdin().lock();
    let mut line = Vec::new();
    // A request that is cut short does not parse.
    drop((&mut input).take(MAX_REQUEST_BYTES).read_until(b'\n', &mut line));
    let request = serde_json::from_slice(&line).map_err(HostError::OtherVersion);
    let answer =
        request.and_then(|request| serve(request, input, restorer)).map_err(|error| error.to_string());
    let written =
        writeln!(std::io::stdout(), "\n{MARK}{}", serde_json::to_string(&answer).unwrap_or_default());
    Some(if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
