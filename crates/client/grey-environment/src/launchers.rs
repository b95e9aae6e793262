//! The layer for scripts that start their own environment. It leads `uv run`, `.venv` and login shells to the task's.

use std::path::Path;

use grey_image_manifest::layer::{ENVIRONMENT_VARIABLE, LayerManifest, PROJECT_DIRECTORY};

use crate::error::EnvironmentError;
use crate::layer::Packer;
use crate::recipe::{Kind, Selection};
use crate::source::{Source, VENV_NAMES};

const PREFIX: &str = "/grey-placeholder-of-the-launchers";
const PROFILE: &str = "profile.bash";

/// The options of uv that ask for nothing but these packages.
fn harmless_options(selection: &Selection) -> String {
    let mut options = Vec::from_iter(selection.all_packages.then(|| "--all-packages".to_owned()));
    for (option, names) in [("extra", &selection.extras), ("group", &selection.groups)] {
        let word = |name: &String| {
            if name == "*" { format!("--all-{option}s") } else { format!("--{option}={name}") }
        };
        options.extend(names.iter().map(word));
    }
    options.sort();
    options.join(" ")
}

/// The archive of the layer. `has_project` says whether tasks get the project of the source.
pub fn launchers(
    source: &Source,
    selection: &Selection,
    has_project: bool,
) -> Result<Vec<u8>, EnvironmentError> {
    let relative = |path: &Path| {
        String::from_utf8_lossy(&grey_files::portable(path.strip_prefix(&source.root).unwrap_or(path)))
            .into_owned()
    };
    let home = source.home();
    let built = Vec::from_iter(source.manifests(selection).iter().map(|file| relative(file)));

    let mut packer = Packer::new(Vec::new(), PREFIX);
    packer.bytes("bin/uv", include_bytes!("launchers/uv.sh"), true)?;
    packer.bytes(
        PROFILE,
        include_str!("launchers/profile.bash").replace("@PREFIX@", PREFIX).as_bytes(),
        false,
    )?;
    // Neither conda nor pixi has a script `activate`.
    if has_project && !matches!(source.kind, Kind::Pixi | Kind::Conda | Kind::Script) {
        let is_used = |name: &&str| *name == ".venv" || home.join(name).join("pyvenv.cfg").is_file();
        for name in VENV_NAMES.into_iter().filter(is_used) {
            let link = format!("{PROJECT_DIRECTORY}/{}", relative(&home.join(name)));
            packer.symlink(&link, &format!("${ENVIRONMENT_VARIABLE}"))?;
        }
    }
    let variables = [
        ("BASH_ENV", format!("{PREFIX}/{PROFILE}")),
        (grey_variables::UV_OPTIONS, harmless_options(selection)),
        (grey_variables::UV_SOURCES, built.join(":")),
    ];
    packer.finish(LayerManifest {
        variables: variables.map(|(name, value)| (name.to_owned(), value)).into(),
        paths: [("PATH".to_owned(), vec![format!("{PREFIX}/bin")])].into(),
        ..LayerManifest::default()
    })
}
