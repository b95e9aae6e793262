//! Runs the command of a setup inside of its task, and packs what it has written.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use grey_image_manifest::layer::{LayerManifest, PROJECT_DIRECTORY};

use crate::error::EnvironmentError;
use crate::layer::Packer;
use crate::packages::list;
use crate::step::LAYER_FILE;
use crate::tools::BuildTask;

pub(crate) fn run(task: &BuildTask, command: &[String]) -> Result<(), EnvironmentError> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(EnvironmentError::Unsupported("`setup` needs a command".to_owned()));
    };
    let project = &task.inputs;
    let given = BTreeSet::from_iter(entries_below(project)?);
    let prefix = task.placeholder()?;
    // The programs of earlier layers come before those of the user's machine.
    let inherited = Vec::from_iter(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    let layers = std::env::var_os(grey_variables::ENVIRONMENT).map(|first| Path::new(&first).join("bin"));
    let directories = [prefix.join("bin")].into_iter().chain(layers).chain(task.settings.search_path.clone());
    let path = std::env::join_paths(directories.chain(inherited)).unwrap_or_default();
    let mut setup = task.program(Path::new(program));
    setup.args(arguments).env("PATH", path).env(grey_variables::SETUP, &prefix);
    // Its symlinks would lead into the home, which tasks do not get.
    setup.env("RENV_CONFIG_CACHE_ENABLED", "FALSE");
    // R and Julia would install into the home, too. R needs a directory that exists.
    let library = prefix.join("R");
    fs::create_dir(&library).map_err(EnvironmentError::io(&library))?;
    setup.env("R_LIBS", &library).env("R_LIBS_USER", &library);
    // For Julia, an empty entry stands for the libraries that come with it.
    setup.env("JULIA_DEPOT_PATH", format!("{}/julia:", prefix.display()));
    task.run(&mut setup).map_err(|error| match error {
        EnvironmentError::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
            EnvironmentError::Unsupported(format!(
                "the worker has no `{program}`; install it there, add it to an environment.yml, or choose an --image"
            ))
        }
        other => other,
    })?;

    eprintln!("Packing the files of the setup");
    let archive = task.out.join(LAYER_FILE);
    let file = File::create(&archive).map_err(EnvironmentError::io(&archive))?;
    let mut packer = Packer::relocating(BufWriter::with_capacity(1 << 20, file), &prefix.to_string_lossy());
    packer.tree("", &prefix, &|name| name != PROJECT_DIRECTORY)?;
    for path in entries_below(project)?.iter().filter(|path| !given.contains(*path)) {
        add(&mut packer, path, project)?;
    }
    packer.finish(manifest(&prefix)?).map(drop)
}

/// All files, symlinks and directories below a directory, each directory before its entries.
fn entries_below(top: &Path) -> Result<Vec<PathBuf>, EnvironmentError> {
    let mut entries = Vec::new();
    let mut open = vec![top.to_owned()];
    while let Some(directory) = open.pop() {
        for path in list(&directory)? {
            if !path.is_symlink() && path.is_dir() {
                open.push(path.clone());
            }
            entries.push(path);
        }
    }
    Ok(entries)
}

/// Adds an entry that the command has made in the project.
fn add(packer: &mut Packer<impl Write>, path: &Path, project: &Path) -> Result<(), EnvironmentError> {
    let below = path.strip_prefix(project).unwrap_or(path);
    let name = below
        .to_str()
        .ok_or_else(|| EnvironmentError::invalid(path, "names in an environment must be UTF-8"))?;
    let name = format!("{PROJECT_DIRECTORY}/{name}");
    if let Ok(target) = path.read_link() {
        // Another worker can have the project at another path.
        let target = match target.strip_prefix(project) {
            Ok(inner) => below.iter().skip(1).map(|_| Path::new("..")).chain([inner]).collect(),
            Err(_) => target.clone(),
        };
        packer.symlink(&name, &target.to_string_lossy())
    } else if path.is_dir() {
        packer.directory(&name)
    } else if path.is_file() {
        packer.file(&name, path)
    } else {
        // A socket or a pipe has no data.
        Ok(())
    }
}

fn manifest(prefix: &Path) -> Result<LayerManifest, EnvironmentError> {
    let shown = prefix.display();
    let mut manifest =
        LayerManifest { architecture: Some(std::env::consts::ARCH.to_owned()), ..LayerManifest::default() };
    manifest.variables.insert(grey_variables::SETUP.to_owned(), shown.to_string());
    for (variable, name) in [("PATH", "bin"), ("R_LIBS", "R")] {
        if !list(&prefix.join(name))?.is_empty() {
            manifest.paths.insert(variable.to_owned(), vec![format!("{shown}/{name}")]);
        }
    }
    if !list(&prefix.join("julia"))?.is_empty() {
        // Julia writes into the first one.
        manifest.variables.insert("JULIA_DEPOT_PATH".to_owned(), format!("~/.julia:{shown}/julia:"));
    }
    Ok(manifest)
}
