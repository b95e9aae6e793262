//! The place at which a client finds the local cluster.

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran};

#[test]
fn relative_xdg_directory_is_ignored() {
    let home = Home::with_data("user/.local/share/grey");
    let mut command = home.command(&["run", "-q", "--", "echo", "here"]);
    command.env_remove("GREY_DATA").env("HOME", home.path("user"));
    let ran = Ran::of(command.env("XDG_DATA_HOME", ".data").output().unwrap());
    assert_eq!((ran.status, ran.text.as_str()), (0, "here\n"), "{}", ran.errors);
    assert!(home.data().join("grey.sock").exists() && !home.path(".data").exists());
}
