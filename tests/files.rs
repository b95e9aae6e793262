//! The files that a task gets and returns, as users type it. `isolation/plain_copy.rs` compares results with a shell.

mod changes;
mod landing;
mod projects;
mod results;
mod verification;

use grey_testkit::user::User;
use grey_testkit::{Home, require};

/// A home whose directory `p` is a repository, in which this script has run.
fn with_repository(script: &str) -> Option<Home> {
    let home = require("git").then(Home::new)?;
    home.runs(&format!(
        "git init -q p; cd p; git config user.name t; git config user.email t@example.org; {script}"
    ));
    Some(home)
}

/// The standard error of a script that succeeds.
#[track_caller]
fn said(home: &Home, script: &str) -> String {
    home.runs(&format!("{{ {script}\n}} 2>&1 >/dev/null"))
}
