//! The layer of launchers of 0.5.0. No build makes it, so a verdict compares its digest, and its bytes must never change.

use grey_image_manifest::layer::{ENVIRONMENT_VARIABLE, LayerManifest, PROJECT_DIRECTORY};

use crate::error::EnvironmentError;
use crate::layer::Packer;

const PREFIX: &str = "/grey-placeholder-of-the-launchers";
const PROFILE: &str = "profile.bash";

pub(crate) fn archive(
    links: &[String],
    options: &str,
    manifests: &[String],
) -> Result<Vec<u8>, EnvironmentError> {
    let mut packer = Packer::new(Vec::new(), PREFIX);
    packer.bytes("bin/uv", include_bytes!("uv.sh"), true)?;
    packer.bytes(PROFILE, include_str!("profile.bash").replace("@PREFIX@", PREFIX).as_bytes(), false)?;
    for link in links {
        packer.symlink(&format!("{PROJECT_DIRECTORY}/{link}"), &format!("${ENVIRONMENT_VARIABLE}"))?;
    }
    let variables = [
        ("BASH_ENV", format!("{PREFIX}/{PROFILE}")),
        (grey_variables::UV_OPTIONS, options.to_owned()),
        (grey_variables::UV_SOURCES, manifests.join(":")),
    ];
    packer.finish(LayerManifest {
        variables: variables.map(|(name, value)| (name.to_owned(), value)).into(),
        paths: [("PATH".to_owned(), vec![format!("{PREFIX}/bin")])].into(),
        ..LayerManifest::default()
    })
}
