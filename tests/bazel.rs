//! The Remote Execution API. `cargo xtask interop bazel` has the long builds.

mod protocol;

use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::bazel::{Dev, in_project};
use grey_testkit::conda_program;
use grey_testkit::manual::code;

#[test]
fn guide_leads_to_a_cached_build_whose_provenance_cosign_verifies() {
    let Some(cosign) = conda_program("cosign", "3.0.4", "cosign") else { return };
    let dev = Dev::start();
    let [settings, steps] = ["ini", "bash"].map(|kind| code("docs/guides/bazel.md", kind).join("\n"));
    assert!(settings.lines().count() <= 5);
    let settings = settings.replace("TOKEN", &dev.token).replace("127.0.0.1:7654", &dev.address);
    let settings =
        format!("{settings}\nbuild --remote_cache_compression --bes_backend=grpc://{}", dev.address);
    // A proxy on a closed port keeps cosign from the network.
    let steps = steps.replace("cosign ", &format!("HOME=$PWD HTTPS_PROXY=http://127.0.0.1:9 {cosign} "));
    let script = format!("echo '{settings}' >.bazelrc\n{steps}\nbazel-bin/app");
    let Some(said) = in_project(&mut dev.home.command_of(Path::new("bash"), &[]), "7.7.1", 3, &script) else {
        return;
    };
    for expected in ["5 remote.", "5 remote cache hit", "Verified OK"] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    let Dev { address, token, .. } = &dev;
    let login = format!(
        "curl -sSL -c cookies -H Sec-Fetch-Site:same-origin -d token={token} http://{address}/ui/login"
    );
    let page = grey_testkit::shell::bash(&mut dev.home.command_of(Path::new("bash"), &[]), &login);
    assert_eq!(page.matches("//:app").count(), 1, "{page}");
}
