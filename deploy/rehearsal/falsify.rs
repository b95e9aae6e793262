//! Gives a stopped server a wrong state: falsify DIRECTORY. The rehearsal of deployments has a version that does this.
#![allow(clippy::unwrap_used, reason = "a rehearsal's tool fails by panicking")]

fn main() {
    let directory = std::env::args_os().nth(1).unwrap();
    grey_testkit::falsify::falsify(directory.as_ref());
}
