//! Turns an installed prefix into a layer.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::process::Command;

use grey_image_manifest::layer::LayerManifest;

use super::files;
use super::stubs::STUB_MARK;
use crate::error::EnvironmentError;
use crate::layer::{Packer, SITE_HOOK, SITE_HOOK_FILE};
use crate::step::LAYER_FILE;
use crate::text::package_name;
use crate::tools::{BuildTask, numbers, write};

const MAX_COMPILERS: usize = 8;

/// The prefix's `site-packages`. An environment of pixi may have no Python.
fn site_packages(prefix: &Path) -> Result<Option<PathBuf>, EnvironmentError> {
    let libraries = files::list(&prefix.join("lib"))?;
    let pythons = libraries.iter().filter(|path| files::name(path).starts_with("py") && !path.is_symlink());
    Ok(pythons.map(|path| path.join("site-packages")).find(|path| path.is_dir()))
}

/// Replaces the stubs by the hook for the project's layer. Returns name and version of the packages from uv.
pub(super) fn finish_site(prefix: &Path) -> Result<Vec<(String, String)>, EnvironmentError> {
    let Some(site) = site_packages(prefix)? else { return Ok(Vec::new()) };
    write(&site.join(SITE_HOOK_FILE), SITE_HOOK)?;
    let mut packages = Vec::new();
    for path in files::list(&site)? {
        let Some((name, version)) =
            files::name(&path).strip_suffix(".dist-info").and_then(|stem| stem.rsplit_once('-'))
        else {
            continue;
        };
        if path.join(STUB_MARK).exists() {
            fs::remove_dir_all(&path).map_err(EnvironmentError::io(&path))?;
        } else if fs::read(path.join("INSTALLER")).is_ok_and(|installer| installer.starts_with(b"uv")) {
            packages.push((package_name(name), version.to_owned()));
        }
    }
    Ok(packages)
}

/// Writes the layer. Tasks cannot store bytecode in it, so that is compiled meanwhile.
pub(super) fn pack(task: &BuildTask, mut manifest: LayerManifest) -> Result<(), EnvironmentError> {
    eprintln!("Compiling and packing the environment");
    let prefix = PathBuf::from(&manifest.prefix);
    let (path, bytecode) = (task.out.join(LAYER_FILE), task.scratch.join("bytecode"));
    fs::create_dir(&bytecode).map_err(EnvironmentError::io(&bytecode))?;
    let file = File::create(&path).map_err(EnvironmentError::io(&path))?;
    let mut packer = Packer::new(BufWriter::with_capacity(1 << 20, file), &manifest.prefix);
    // Older versions cannot validate bytecode by anything but times.
    let version = site_packages(&prefix)?.and_then(|site| Some(numbers(files::name(site.parent()?))));
    let can_compile = version >= Some(vec![3, 7]) && prefix.join("bin/python").exists();
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let shares = if can_compile { cpus.min(MAX_COMPILERS) } else { 0 };
    let compile = |share: usize| {
        let mut python = Command::new(prefix.join("bin/python"));
        python.args(["-ISB", "-Wignore", "-c", include_str!("bytecode.py")]).args([&prefix, &bytecode]);
        task.run(python.args([share.to_string(), shares.to_string()]))
    };
    std::thread::scope(|scope| {
        let compilers: Vec<_> = (0..shares).map(|share| scope.spawn(move || compile(share))).collect();
        packer.tree("", &prefix, &|name| !name.ends_with("/__pycache__"))?;
        compilers
            .into_iter()
            .try_for_each(|one| one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    packer.tree("", &bytecode, &|_| true)?;
    manifest.architecture = Some(std::env::consts::ARCH.to_owned());
    packer.finish(manifest).map(drop)
}
