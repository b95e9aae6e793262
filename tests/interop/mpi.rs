//! Programs of MPICH and Open MPI across 2 hosts, with Debian's libraries and those of conda-forge.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use grey_testkit::{Ran, grey_binary, missing, repository, require};

pub(super) const MPICH: &str = "mpich=5.0";

/// Installs packages of conda-forge. If that fails, the test is reported as not run.
pub(super) fn install(packages: &str, prefix: &Path) -> bool {
    let mut create = Command::new("micromamba");
    create.args(["create", "-yq", "--override-channels", "-c", "conda-forge", "-p"]).arg(prefix);
    let is_installed = create.args(packages.split(' ')).status().is_ok_and(|status| status.success());
    if !is_installed {
        missing("conda-forge", "micromamba cannot install the MPI libraries");
    }
    is_installed
}

#[test]
fn reduction_gives_the_right_sum_or_srun_fails() {
    if !["network-namespaces", "mpich", "openmpi"].into_iter().all(require) {
        return;
    }
    // The hosts have their own /tmp and /home, and the libraries cannot move.
    let shared = tempfile::tempdir_in("/var/tmp").unwrap();
    std::fs::set_permissions(&shared, PermissionsExt::from_mode(0o755)).unwrap();
    let libraries = [("mpich", MPICH), ("openmpi", "openmpi=5.0 mpi4py")];
    if !libraries.iter().all(|(name, packages)| install(packages, &shared.path().join(name))) {
        return;
    }
    let (here, mut python) = (repository().join("tests/interop"), Command::new("python3"));
    python.env("PYTHONPATH", here.join("lab")).arg("-B").arg(here.join("mpi/run.py")).arg(grey_binary());
    let ran = Ran::of(
        python.args(["lab", "mpich", "openmpi"].map(|name| shared.path().join(name))).output().unwrap(),
    );
    assert!(ran.text.ends_with("16 checks hold\n"), "{}\n{}", ran.text, ran.errors);
}
