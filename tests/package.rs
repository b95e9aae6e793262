//! The Debian package.

use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, grey_binary, require};

/// Packs the tested binary, and unpacks it into a root of its own.
fn unpacked(home: &Home) -> PathBuf {
    let neighbour = home.path("package/grey");
    std::fs::create_dir_all(&neighbour).unwrap();
    // Compression would take most of the time.
    let environment = [("DPKG_DEB_COMPRESSOR_TYPE", "none".to_owned())];
    let packed = xtask::package::pack(Path::new(grey_binary()), &home.path("package"), &environment).unwrap();
    assert!(neighbour.exists(), "a checkout may lie beside the package");
    let root = home.path("root");
    let unpack = Command::new("dpkg").arg("-x").arg(packed).arg(&root).output();
    assert_eq!(Ran::of(unpack.unwrap()).status, 0);
    root
}

/// Complaints of systemd about the units. Versions before 254 do not know a key, and ignore it.
fn complaints(root: &Path) -> Vec<String> {
    let mut verify = Command::new("systemd-analyze");
    verify.args(["verify", "--recursive-errors=no", "--root"]).arg(root);
    let said = Ran::of(verify.args(["grey-server.service", "grey-worker.service"]).output().unwrap());
    said.errors.lines().filter(|line| !line.contains("DelegateSubgroup")).map(str::to_owned).collect()
}

#[test]
fn debian_package_runs_tasks_outside_of_checkout() {
    if !require("dpkg-deb") || !require("strip") {
        return;
    }
    let home = Home::new();
    let root = unpacked(&home);
    let binary = root.join("usr/bin/grey");
    let grey = |arguments: &[&str]| Ran::of(home.command_of(&binary, arguments).output().unwrap());
    let ran = grey(&["run", "--proof", "hello.json", "--", "echo", "hello"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "hello\n"), "{}", ran.errors);
    let ran = grey(&["verify", "hello.json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let ran = grey(&["config", "check", "root/usr/share/doc/grey/examples/grey.toml"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    for path in [
        "share/bash-completion/completions/grey",
        "lib/sysusers.d/grey.conf",
        "share/doc/grey/copyright",
        "share/grey/apparmor",
    ] {
        assert!(root.join("usr").join(path).metadata().unwrap().len() > 0, "{path}");
    }
    if require("systemd-analyze") {
        assert_eq!(complaints(&root), Vec::<String>::new());
    }
}
