//! Spares the nodes that tests start the hashing of their binary, and counts the servers among them.

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use grey_proof::Digest;

use crate::grey_binary;

/// A node of a debug build takes the digest of its binary from this variable.
pub const BINARY_DIGEST: &str = "GREY_TEST_BINARY_DIGEST";
/// Names a file that gets a line for each server. `cargo xtask counts` reads it.
const SERVER_LIST: &str = "GREY_TEST_SERVER_LIST";

/// Prepares a command of the user with this directory, if it starts a node.
pub(crate) fn prepare(command: &mut Command, home: &Path, arguments: &[&str]) {
    static DIGEST: LazyLock<Digest> = LazyLock::new(|| Digest::of(&std::fs::read(grey_binary()).unwrap()));
    let (["--data-dir", _, role, flags @ ..] | [role, flags @ ..]) = arguments else { return };
    if ["server", "worker"].contains(role) && command.get_program() == grey_binary() {
        command.env(BINARY_DIGEST, DIGEST.to_string());
    }
    if *role == "server"
        && let Some(list) = std::env::var_os(SERVER_LIST)
    {
        // A restart gives the same line, so the count does not depend on the luck of a test.
        let name = flags.iter().skip_while(|flag| **flag != "--name").nth(1).unwrap_or(&"");
        let mut list = std::fs::OpenOptions::new().create(true).append(true).open(list).unwrap();
        list.write_all(format!("{} {name}\n", home.display()).as_bytes()).unwrap();
    }
}
