//! The layer for scripts that start their own environment. It leads `uv run`, `poetry run`, `pixi run`, conda's
//! activation, `.venv` and login shells to the task's.

mod released;

use std::path::Path;

use grey_image_manifest::layer::{ENVIRONMENT_VARIABLE, LayerManifest, PROJECT_DIRECTORY};

use crate::error::EnvironmentError;
use crate::installed::Installed;
use crate::layer::Packer;
use crate::local::name_of;
use crate::recipe::{Kind, Selection};
use crate::source::conda::{Specification, specification_of};
use crate::source::{Source, VENV_NAMES, package, poetry};

const PREFIX: &str = "/grey-placeholder-of-the-launchers";
const PROFILE: &str = "profile.bash";
/// The place of pixi in the first layer, if the project has tasks for it.
#[cfg(feature = "hosting")]
pub(crate) const PIXI_PROGRAM: &str = "libexec/grey/pixi";

/// The files of the layer. Only those with `#!` are programs.
const SCRIPTS: [(&str, &str); 13] = [
    ("bin/activate", include_str!("activate.sh")),
    ("bin/conda", include_str!("conda.sh")),
    ("bin/mamba", include_str!("conda.sh")),
    ("bin/micromamba", include_str!("conda.sh")),
    ("bin/pip", include_str!("pip.sh")),
    ("bin/pip3", include_str!("pip.sh")),
    ("bin/pixi", include_str!("pixi.sh")),
    ("bin/poetry", include_str!("poetry.sh")),
    ("bin/uv", include_str!("uv.sh")),
    ("common.sh", include_str!("common.sh")),
    ("etc/profile.d/conda.sh", include_str!("conda_functions.sh")),
    ("etc/profile.d/mamba.sh", include_str!("conda_functions.sh")),
    (PROFILE, include_str!("profile.bash")),
];

/// The facts about an environment by which the scripts tell whether a tool asks for it, or for other packages.
#[derive(Default)]
pub struct Launchers {
    /// `uv`, `poetry`, `pixi`, `conda` or `pip`; `local` if any of them may have made it.
    tool: &'static str,
    /// The options of `uv run` that ask for nothing but these packages.
    pub(crate) options: String,
    /// The files for which the tools need no other packages, by their paths in the project.
    pub(crate) manifests: Vec<String>,
    /// The paths in the project that lead to the environment.
    pub(crate) links: Vec<String>,
    /// The names by which conda knows it.
    names: Vec<String>,
}

fn relative(path: &Path, root: &Path) -> String {
    String::from_utf8_lossy(&grey_files::portable(path.strip_prefix(root).unwrap_or(path))).into_owned()
}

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

impl Launchers {
    /// Those of an environment that is built. `has_project` says whether tasks get the project of the source.
    pub fn of_source(source: &Source, chosen: &Selection, has_project: bool) -> Launchers {
        let root = &source.root;
        let directory = source.file.parent().unwrap_or(root);
        // The bytes of 0.5.0 have a name twice if the user has named it twice.
        let mut selection = if crate::released::apply() { chosen.clone() } else { source.selection(chosen) };
        let manifests = source.manifests(&selection).iter().map(|file| relative(file, root)).collect();
        let mut launchers = Launchers { tool: "pip", manifests, ..Launchers::default() };
        let home = source.home();
        let is_used = |name: &&str| *name == ".venv" || home.join(name).join("pyvenv.cfg").is_file();
        let mut links = Vec::from_iter(VENV_NAMES.into_iter().filter(is_used).map(|name| home.join(name)));
        match source.kind {
            Kind::Requirements | Kind::Pylock => {}
            Kind::Uv => launchers.tool = "uv",
            Kind::Poetry if crate::released::apply() => {}
            Kind::Poetry => {
                launchers.tool = "poetry";
                let table = package::pyproject(directory, root).unwrap_or_default();
                selection.groups.extend(poetry::groups(&table, &selection.groups));
            }
            Kind::Pixi if !crate::released::apply() => {
                launchers.tool = "pixi";
                let name = selection.groups.first().map_or("default", String::as_str);
                links = vec![directory.join(".pixi/envs").join(name)];
            }
            // Conda has no script `activate`, and a script with metadata no place for an environment.
            Kind::Pixi | Kind::Script => links.clear(),
            Kind::Conda => {
                launchers.tool = "conda";
                let specification =
                    specification_of(&source.file).and_then(|file| Specification::read(&file).ok());
                launchers.names.extend(specification.and_then(|specification| specification.name));
                links.clear();
            }
        }
        if source.kind == Kind::Script {
            launchers.tool = "uv";
        }
        if has_project {
            launchers.links = links.iter().map(|link| relative(link, root)).collect();
        }
        launchers.options = harmless_options(&selection);
        launchers
    }

    /// Those of the copy of an installed environment.
    pub fn of_copy() -> Launchers {
        Launchers { tool: "local", ..Launchers::default() }
    }

    /// Lets the name and the place of the user's own environment lead to the task's. `project` is the one that tasks get.
    pub fn stand_for(&mut self, installed: &Installed, project: Option<&Path>) {
        if installed.is_conda() {
            self.names.push(name_of(&installed.prefix).to_owned());
        }
        let real = installed.prefix.canonicalize().unwrap_or_default();
        if let Some(project) = project.filter(|project| real.starts_with(project) && real != *project) {
            self.links.push(relative(&real, project));
        }
        for list in [&mut self.names, &mut self.links] {
            list.sort();
            list.dedup();
        }
    }

    /// The archive of the layer. No build makes it, so a verdict compares its digest. Once a release has these scripts, a
    /// change has to keep them below `released`.
    pub fn archive(&self) -> Result<Vec<u8>, EnvironmentError> {
        if crate::released::apply() {
            return released::archive(&self.links, &self.options, &self.manifests);
        }
        let mut packer = Packer::new(Vec::new(), PREFIX);
        for (name, script) in SCRIPTS {
            packer.bytes(name, script.replace("@PREFIX@", PREFIX).as_bytes(), script.starts_with("#!"))?;
        }
        for link in &self.links {
            packer.symlink(&format!("{PROJECT_DIRECTORY}/{link}"), &format!("${ENVIRONMENT_VARIABLE}"))?;
        }
        let of_pixi = if self.tool == "pixi" { &self.links[..] } else { &[] };
        for link in of_pixi {
            // Pixi would write these files, and they would come back as results.
            let directory = link.rsplit_once("/envs/").map_or(".pixi", |(directory, _)| directory);
            for name in [".condapackageignore", ".gitignore"] {
                packer.bytes(&format!("{PROJECT_DIRECTORY}/{directory}/{name}"), b"*\n", false)?;
            }
        }
        let variables = [
            ("BASH_ENV", format!("{PREFIX}/{PROFILE}")),
            (grey_variables::CONDA_NAMES, self.names.join(":")),
            (grey_variables::PACKAGE_TOOL, self.tool.to_owned()),
            (grey_variables::UV_OPTIONS, self.options.clone()),
            (grey_variables::UV_SOURCES, self.manifests.join(":")),
        ];
        packer.finish(LayerManifest {
            variables: variables.map(|(name, value)| (name.to_owned(), value)).into(),
            paths: [("PATH".to_owned(), vec![format!("{PREFIX}/bin")])].into(),
            ..LayerManifest::default()
        })
    }
}

/// The layer for a task on this machine, whose project has a symlink to an environment in its place. `None` if the
/// environment lies outside of the project.
pub fn link_in_place(prefix: &Path, project: &Path) -> Result<Option<Vec<u8>>, EnvironmentError> {
    if !prefix.starts_with(project) || prefix == project {
        return Ok(None);
    }
    let mut packer = Packer::new(Vec::new(), PREFIX);
    packer
        .symlink(&format!("{PROJECT_DIRECTORY}/{}", relative(prefix, project)), &prefix.to_string_lossy())?;
    packer.finish(LayerManifest::default()).map(Some)
}
