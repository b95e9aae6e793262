//! Lets editable packages follow the task's copy of their code.
//!
//! An editable installation names its source in a `.pth` file, or in a module with an import hook. Each such path becomes
//! an expression with a variable: that of the project if tasks get the code with it, and else that of a copy in a layer.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use grey_files::{LeftOut, Purpose, Walk, is_rebuildable};
use grey_image_manifest::layer::{PROJECT_DIRECTORY, PROJECT_VARIABLE};

use super::error::{LocalError, failed};
use super::layer::Contents;
use super::listing::{Entry, Listing, is_bytecode, is_library, is_site_directory, name_of, read_text};
use super::relocation::placeholder;

/// The directory of the layer with the copies, each below its path on this machine.
const COPIES: &str = "editable";
const COPIES_VARIABLE: &str = grey_variables::EDITABLE;

/// Rewrites the paths in the environment at `root`. Returns the layer with the files that they need, and remarks.
pub(super) fn redirect(
    packages: &mut Contents,
    root: &Path,
    project: Option<&Path>,
) -> Result<(Contents, Vec<String>), LocalError> {
    let project = project.map(|project| project.canonicalize().map_err(failed(project))).transpose()?;
    let mut sources =
        Sources { root, project, left_out: None, sent: BTreeSet::new(), copied: BTreeSet::new() };
    for (place, entry) in &mut packages.listing.entries {
        let (Entry::File(path, _), name) = (&*entry, name_of(place)) else { continue };
        let is_hook = name.starts_with('_') && name.contains("editable") && name.ends_with(".py");
        if !(is_hook || name.ends_with(".pth")) || !place.parent().is_some_and(is_site_directory) {
            continue;
        }
        let text = read_text(path)?;
        if text.contains("MesonpyMetaFinder") {
            return Err(LocalError::RebuildsOnImport(path.clone()));
        }
        let rewritten = if is_hook { sources.in_code(&text)? } else { sources.in_path_file(&text, path)? };
        if rewritten != text {
            *entry = Entry::Text(rewritten);
        }
    }
    let mut layer = Contents::new();
    layer.manifest.variables.insert(COPIES_VARIABLE.into(), format!("{}/{COPIES}", placeholder()));
    sources.add_built_files(&mut layer.listing)?;
    let mut remarks = Vec::new();
    for source in &sources.copied {
        let place = Path::new(COPIES).join(source.strip_prefix("/").unwrap_or(source));
        layer.listing.add(&place, source, &|below| is_importable(source, below))?;
        if !source.ancestors().skip(1).any(|above| sources.copied.contains(above)) {
            remarks.push(format!(
                "the environment imports from {}, so that code is sent with it",
                source.display()
            ));
        }
    }
    Ok((layer, remarks))
}

struct Sources<'a> {
    root: &'a Path,
    project: Option<PathBuf>,
    /// The entries of the project that tasks do not get, once a path has led there.
    left_out: Option<Vec<LeftOut>>,
    /// The sources that tasks get with the project, and the others.
    sent: BTreeSet<PathBuf>,
    copied: BTreeSet<PathBuf>,
}

impl Sources<'_> {
    fn in_path_file(&mut self, text: &str, file: &Path) -> Result<String, LocalError> {
        let (directory, mut rewritten) = (file.parent().unwrap_or(file), String::new());
        for line in text.split_inclusive('\n') {
            let path = directory.join(line.trim_end());
            if line.starts_with("import ") || line.starts_with("import\t") {
                rewritten += &self.in_code(line)?;
            } else if path.canonicalize().is_ok_and(|path| !path.starts_with(directory))
                && let Some(path) = self.expression(&path)?
            {
                // Python reads the file twice in a virtual environment.
                rewritten += &format!("import sys; p = {path}; p in sys.path or sys.path.append(p)\n");
            } else {
                rewritten += line;
            }
        }
        Ok(rewritten)
    }

    /// Replaces the string literals that are absolute paths. Each has at least 2 names, unless it is the project.
    fn in_code(&mut self, code: &str) -> Result<String, LocalError> {
        let (mut rewritten, mut copied) = (String::new(), 0);
        for (start, quote) in code.match_indices(['\'', '"']) {
            if start >= copied
                && let Some((literal, _)) = code[start + 1..].split_once(quote)
                && let path = Path::new(literal)
                && path.is_absolute()
                && (path.iter().count() > 2 || self.project.as_deref() == Some(path))
                && let Some(expression) = self.expression(path)?
            {
                let before = &code[copied..start];
                rewritten += before.strip_suffix('r').unwrap_or(before);
                rewritten += &expression;
                copied = start + literal.len() + 2;
            }
        }
        Ok(rewritten + &code[copied..])
    }

    /// The Python expression for a path in a task. `None` if it leads nowhere or moves with the environment.
    fn expression(&mut self, named: &Path) -> Result<Option<String>, LocalError> {
        let (path, source) = match named.canonicalize() {
            Ok(path) => (path.clone(), path),
            // Setuptools names a single module or extension without its suffix.
            Err(_) => {
                let Some(Ok(directory)) = named.parent().map(Path::canonicalize) else { return Ok(None) };
                let mut files =
                    directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
                let stem = format!("{}.", name_of(named));
                let Some(file) = files.find(|file| is_module(file) && name_of(file).starts_with(&stem))
                else {
                    return Ok(None);
                };
                (directory.join(name_of(named)), file)
            }
        };
        if path.starts_with(self.root) {
            return Ok(None);
        }
        let (variable, rest) = match self.project_with(&source)?.and_then(|top| path.strip_prefix(top).ok()) {
            Some(below) => (PROJECT_VARIABLE, Path::new("/").join(below)),
            None => (COPIES_VARIABLE, path.clone()),
        };
        let sources = if variable == PROJECT_VARIABLE { &mut self.sent } else { &mut self.copied };
        sources.insert(source);
        let rest = python_literal(rest.to_string_lossy().trim_end_matches('/'));
        // A program that has cleared its variables then lacks the package, instead of finding another copy.
        Ok(Some(format!("(__import__('os').environ.get('{variable}', '/nonexistent') + {rest})")))
    }

    /// The project, if tasks get a path with it.
    fn project_with(&mut self, path: &Path) -> Result<Option<&Path>, LocalError> {
        let Some(project) = self.project.as_deref().filter(|project| path.starts_with(project)) else {
            return Ok(None);
        };
        if self.left_out.is_none() {
            let report = Walk::default().run::<LocalError>(project, Purpose::Project, &mut |_| Ok(()))?;
            self.left_out = Some(report.left_out);
        }
        Ok((!self.left_out.iter().flatten().any(|left| path.starts_with(&left.local))).then_some(project))
    }

    /// Adds the files that a build has left among the sources, and that the project ignores. Other ignored files may be
    /// private, and stay here.
    fn add_built_files(&self, listing: &mut Listing) -> Result<(), LocalError> {
        for LeftOut { local, path, is_directory, .. } in self.left_out.iter().flatten() {
            let is_imported =
                |source: &PathBuf| local.strip_prefix(source).is_ok_and(|below| is_importable(source, below));
            if !self.sent.iter().any(is_imported) {
                continue;
            }
            let (place, name) =
                (Path::new(PROJECT_DIRECTORY).join(grey_files::local_path(path)), name_of(local));
            if is_library(local)
                || (name.contains("version") && name.ends_with(".py"))
                || name.ends_with(".egg-info")
            {
                listing.add(&place, local, &|_| true)?;
            } else if *is_directory && local.parent().is_some_and(is_package) {
                listing.add(&place, local, &is_library)?;
                listing.entries.remove(&place);
            }
        }
        Ok(())
    }
}

fn is_package(directory: &Path) -> bool {
    directory.join("__init__.py").is_file()
}

fn is_module(path: &Path) -> bool {
    name_of(path).ends_with(".py") || is_library(path)
}

/// Whether an import may need an entry below a directory that has other files too, such as the top of a repository.
/// Packages count with their data. Bytecode does not, because it misses an edit within the same second.
fn is_importable(source: &Path, below: &Path) -> bool {
    let (path, name) = (source.join(below), name_of(below));
    let is_whole = |directory: &Path| {
        let name = name_of(directory);
        name.ends_with(".egg-info") || name.ends_with(".dist-info") || is_package(directory)
    };
    if name.starts_with('.') || is_bytecode(below) {
        return false;
    }
    if is_site_directory(source)
        || is_module(below)
        || below.ancestors().any(|one| is_whole(&source.join(one)))
    {
        return true;
    }
    // Any directory with such a name is a namespace package.
    name.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
        && name != "node_modules"
        && path.read_dir().is_ok()
        && !is_rebuildable(&path)
}

/// Some versions of Python read `.pth` files in the encoding of the locale, so this is ASCII.
fn python_literal(text: &str) -> String {
    let escaped = text.chars().map(|letter| match letter {
        ' '..='~' if !matches!(letter, '\'' | '\\') => letter.to_string(),
        _ => format!("\\U{:08x}", u32::from(letter)),
    });
    format!("'{}'", escaped.collect::<String>())
}
