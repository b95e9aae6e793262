//! The program of the build task.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use grey_image_manifest::layer::{ENVIRONMENT_VARIABLE, LayerManifest, PROJECT_DIRECTORY};

use super::order::{NEEDS, ORDER_FILE, Order};
use super::relocate::{applies_to, relocated};
use super::tree::{Tree, files_in};
use crate::error::EnvironmentError;
use crate::layer::{Packer, SITE_VARIABLE};
use crate::step::{LAYER_FILE, REPORT_FILE, Report};
use crate::text;
use crate::tools::{BuildTask, read_json, write};

/// The placeholders of both layers. They are fixed, so that equal builds give equal layers, and tasks keep their hits.
const PREFIX: &str = "/grey-placeholder-of-the-project";
const BASE_PREFIX: &str = "/grey-placeholder-of-the-packages";
/// This file of uv has the time of the build.
const UV_CACHE_FILE: &str = ".dist-info/uv_cache.json";

const NO_COMPILER: &str = "the project has C sources, but the worker that built it has no compiler, so its extensions \
                           may be missing; install gcc on the workers, or add c-compiler to a pixi environment";

/// Does `work` on the project's files. Neither its result nor its failure counts if it has opened a stand-in.
fn in_tree(
    task: &BuildTask,
    work: impl FnOnce(&Order, &Tree<'_>) -> Result<(), EnvironmentError>,
) -> Result<(), EnvironmentError> {
    let order: Order = read_json(&task.inputs.join(ORDER_FILE))?;
    let mut tree = Tree::create(&order, &task.inputs, &task.scratch.join("repository"))?;
    let result = work(&order, &tree);
    let needs: Vec<&str> = tree.needs().iter().copied().collect();
    write(&task.out.join(NEEDS), needs.join("\0"))?;
    let Some(first) = needs.first() else { return result };
    eprintln!("The build starts again with more of the project's files, such as {first}.");
    order.outputs.iter().try_for_each(|name| write(&task.out.join(name), ""))
}

/// Carries out another step that runs build backends. `work` gets the root of the project.
pub(crate) fn with_sources(
    task: &BuildTask,
    work: impl FnOnce(&Path) -> Result<(), EnvironmentError>,
) -> Result<(), EnvironmentError> {
    in_tree(task, |order, tree| {
        order.packages.iter().try_for_each(|package| tree.describe(&package.version))?;
        work(&tree.root)
    })
}

/// Builds the second layer, in a task that has the first one as its environment.
pub(crate) fn build(task: &BuildTask) -> Result<(), EnvironmentError> {
    let base = std::env::var(ENVIRONMENT_VARIABLE).map_err(|_| {
        EnvironmentError::Unsupported("a project can be built only in an environment".to_owned())
    })?;
    let installation = Installation { task, prefix: task.scratch.join("installed"), base };
    in_tree(task, |order, tree| {
        if order.outputs.iter().any(|name| name == REPORT_FILE) {
            // A `setup.py` may go on without its extension, and uv hides the output of a build that succeeds.
            let report = Report { warnings: vec![NO_COMPILER.to_owned()], ..Report::default() };
            write(
                &task.out.join(REPORT_FILE),
                if has_compiler() { String::new() } else { text::json(&report)? },
            )?;
        }
        installation.install(order, tree)?;
        // This opens the stand-ins that a backend has only moved, so it has to happen under the watch.
        installation.pack(tree)
    })
}

fn has_compiler() -> bool {
    let has = |directory: PathBuf| ["cc", "gcc", "clang"].iter().any(|name| directory.join(name).exists());
    std::env::var_os("CC").is_some()
        || std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(has)
}

struct Installation<'a> {
    task: &'a BuildTask,
    prefix: PathBuf,
    /// The path of the first layer.
    base: String,
}

impl Installation<'_> {
    fn install(&self, order: &Order, tree: &Tree<'_>) -> Result<(), EnvironmentError> {
        let directory = tree.root.join(&order.directory);
        fs::create_dir_all(&directory).map_err(EnvironmentError::io(&directory))?;
        for packages in order.packages.chunk_by(|one, next| one.version == next.version) {
            let mut uv = self.task.uv()?;
            uv.args(["pip", "install", "--no-deps", "--link-mode=copy", "--prefix"]).arg(&self.prefix);
            uv.arg(format!("--python={}/bin/python", self.base))
                .args(&order.arguments)
                .current_dir(&directory);
            // The worker's data may lie in some repository, whose tags say nothing about the project.
            uv.env("GIT_CEILING_DIRECTORIES", &self.task.scratch);
            // Tasks have neither the build directory nor its tools.
            uv.env("SKBUILD_EDITABLE_REBUILD", "false");
            for package in packages {
                tree.describe(&package.version)?;
                uv.envs(&package.version.variables).args(package.editable.then_some("--editable"));
                uv.arg(tree.root.join(&package.path));
            }
            self.task.run(&mut uv)?;
        }
        Ok(())
    }

    fn pack(&self, tree: &Tree<'_>) -> Result<(), EnvironmentError> {
        let archive = self.task.out.join(LAYER_FILE);
        let file = File::create(&archive).map_err(EnvironmentError::io(&archive))?;
        let mut packer = Packer::new(BufWriter::new(file), PREFIX);
        let mut manifest =
            LayerManifest { base_prefix: Some(BASE_PREFIX.to_owned()), ..LayerManifest::default() };
        manifest.architecture = Some(std::env::consts::ARCH.to_owned());
        manifest.paths.insert("PATH".to_owned(), vec![format!("{PREFIX}/bin")]);
        for name in
            files_in(&self.prefix)?.iter().filter(|name| *name != ".lock" && !name.ends_with(UV_CACHE_FILE))
        {
            let path = self.prefix.join(name);
            if let Some((library, _)) = name.split_once("/site-packages/") {
                manifest
                    .variables
                    .insert(SITE_VARIABLE.to_owned(), format!("{PREFIX}/{library}/site-packages"));
            }
            let is_record = name.ends_with(".dist-info/RECORD");
            match (is_record || name.starts_with("bin/")).then(|| fs::read_to_string(&path)) {
                Some(Ok(text)) if is_record => {
                    packer.bytes(name, without_digests(&text).as_bytes(), false)?
                }
                Some(Ok(text)) => {
                    packer.bytes(name, text.replace(&self.base, BASE_PREFIX).as_bytes(), true)?;
                    manifest.text_files.push(name.clone());
                }
                _ => add(&mut packer, name, &path, &tree.root)?,
            }
        }
        for path in tree.generated()? {
            add(&mut packer, &format!("{PROJECT_DIRECTORY}/{path}"), &tree.root.join(&path), &tree.root)?;
        }
        packer.finish(manifest).map(drop)
    }
}

/// The digests and sizes in a `RECORD` are optional, and wrong for the files whose paths are rewritten.
fn without_digests(record: &str) -> String {
    let paths = record.lines().filter_map(|line| line.rsplitn(3, ',').last());
    paths.filter(|path| !path.ends_with(UV_CACHE_FILE)).flat_map(|path| [path, ",,\n"]).collect()
}

/// Adds a file or a symlink that may name the project at `root`.
fn add(
    packer: &mut Packer<impl Write>,
    name: &str,
    path: &Path,
    root: &Path,
) -> Result<(), EnvironmentError> {
    if let Ok(target) = path.read_link() {
        let target = match (path.strip_prefix(root), target.strip_prefix(root)) {
            (Ok(from), Ok(to)) => from.iter().skip(1).map(|_| Path::new("..")).chain([to]).collect(),
            _ => target.clone(),
        };
        return packer.symlink(name, &target.to_string_lossy());
    }
    let Some(Ok(text)) = applies_to(name).then(|| fs::read_to_string(path)) else {
        return packer.file(name, path);
    };
    let root = root.to_string_lossy();
    let text = relocated(name, &text, &root);
    let is_hook = Path::new(name).parent().is_some_and(|directory| directory.ends_with("site-packages"));
    if is_hook && text.contains(&*root) {
        let problem = "the build backend has tied this file to the directory of the build, so it cannot work in a task; \
                       use the backend's default mode for editable installs";
        return Err(EnvironmentError::invalid(Path::new(name), problem));
    }
    packer.bytes(name, text.as_bytes(), path.metadata().is_ok_and(|facts| facts.mode() & 0o100 != 0))
}
