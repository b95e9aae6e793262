//! Finds the file that names a project's packages, and reduces the project to what decides them.

mod conda;
mod outline;
mod package;
mod pixi;
mod poetry;
mod pylock;
pub(crate) mod requirements;
pub(crate) mod script;
mod survey;
#[cfg(test)]
mod tests;
mod uv;

use std::path::{Path, PathBuf};

pub(crate) use outline::Outline;
pub(crate) use outline::is_archive;
pub use survey::Survey;

use crate::choices::Choices;
use crate::error::EnvironmentError;
pub(crate) use crate::recipe::Kind;
use crate::recipe::Selection;
use crate::text;

/// The usual names of a virtual environment.
pub(crate) const VENV_NAMES: [&str; 3] = [".venv", "venv", "env"];

/// The file from which an environment is built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Its format.
    pub kind: Kind,
    /// Its absolute path. For a member of a workspace, it is the member's `pyproject.toml`.
    pub file: PathBuf,
    /// The project's root. No file outside of it reaches a build.
    pub root: PathBuf,
}

impl Source {
    /// The script of `command` if it has inline metadata, or else the nearest file from `directory` up to `root`.
    pub fn find(
        directory: &Path,
        root: Option<&Path>,
        command: &[String],
    ) -> Result<Option<Source>, EnvironmentError> {
        let directory = canonical(directory)?;
        let root = root_of(&directory, root)?;
        let script = script::of_command(command).and_then(|name| directory.join(name).canonicalize().ok());
        if let Some(file) = script.filter(|file| file.starts_with(&root) && script::has_metadata(file)) {
            return Ok(Some(Source { kind: Kind::Script, file, root }));
        }
        for directory in directory.ancestors().take_while(|directory| directory.starts_with(&root)) {
            if let Some(name) = file_in(directory, &root)? {
                return Source::at(&directory.join(name), Some(&root)).map(Some);
            }
        }
        let fallbacks = ["pylock.toml", "environment.yml", "environment.yaml"];
        let directories = directory.ancestors().take_while(|directory| directory.starts_with(&root));
        let mut files = directories.flat_map(|directory| fallbacks.map(|name| directory.join(name)));
        files.find(|file| file.is_file()).map(|file| Source::at(&file, Some(&root))).transpose()
    }

    /// The source in this file. Without `root`, the project is the Git work tree, or else the file's directory.
    pub fn at(file: &Path, root: Option<&Path>) -> Result<Source, EnvironmentError> {
        let file = canonical(file)?;
        let root = root_of(parent(&file), root)?;
        outline::inside(&root, &file)?;
        let kind = match file.file_name().and_then(|name| name.to_str()).unwrap_or_default() {
            "pixi.lock" | "pixi.toml" => Kind::Pixi,
            "pyproject.toml"
                if !file.with_file_name("uv.lock").exists() && pixi::is_manifest(&text::table(&file)?) =>
            {
                Kind::Pixi
            }
            "uv.lock" | "pyproject.toml" => Kind::Uv,
            "poetry.lock" => Kind::Poetry,
            name if name.starts_with("pylock.") && name.ends_with(".toml") => Kind::Pylock,
            name if name.ends_with(".yml") || name.ends_with(".yaml") => Kind::Conda,
            name if name.ends_with(".py") || script::has_metadata(&file) => Kind::Script,
            name if name.ends_with(".txt") || name.ends_with(".in") || name.starts_with("requirements") => {
                Kind::Requirements
            }
            _ => {
                return Err(EnvironmentError::invalid(
                    &file,
                    "an environment comes from uv.lock, pixi.lock, poetry.lock, pylock.toml, environment.yml, a \
                     requirements.txt or a script with inline metadata; export a requirements.txt with your tool, or use the environment `local`",
                ));
            }
        };
        Ok(Source { kind, file, root })
    }

    /// The directory in which the user's virtual environment belongs.
    pub fn home(&self) -> &Path {
        let is_home = |directory: &&Path| match self.kind {
            Kind::Uv => directory.join("uv.lock").is_file(),
            _ => {
                directory.join("pyproject.toml").is_file()
                    || VENV_NAMES.iter().any(|name| directory.join(name).join("pyvenv.cfg").is_file())
            }
        };
        let mut above =
            self.file.ancestors().skip(1).take_while(|directory| directory.starts_with(&self.root));
        above.find(is_home).unwrap_or(if self.kind == Kind::Uv { parent(&self.file) } else { &self.root })
    }

    /// The files for which `uv run` needs no other packages than those of this source.
    pub(crate) fn manifests(&self, selection: &Selection) -> Vec<PathBuf> {
        if self.kind == Kind::Script {
            return vec![self.file.clone()];
        }
        let directory = parent(&self.file);
        let table = |directory: &Path| package::pyproject(directory, &self.root).unwrap_or_default();
        let has_all =
            self.kind == Kind::Uv && (selection.all_packages || !table(directory).contains_key("project"));
        let mut directories = vec![directory.to_owned()];
        if let Ok(Some(workspace)) = package::workspace_of(directory, &self.root)
            && has_all
        {
            directories.extend(package::members(&workspace, &table(&workspace)));
            directories.push(workspace);
        }
        directories.iter().map(|directory| directory.join("pyproject.toml")).collect()
    }

    pub(crate) fn outline(&self, choices: &Choices) -> Result<Outline, EnvironmentError> {
        let mut outline = Outline::new(&self.root, self.kind);
        match &choices.python {
            Some(python) if !outline::is_python_version(python) => {
                return Err(EnvironmentError::Unsupported(format!(
                    "`python` takes a version such as 3.12, not `{python}`"
                )));
            }
            Some(_) if matches!(self.kind, Kind::Pixi | Kind::Conda) => {
                outline.warnings.push(
                    "`python` has no effect; conda and pixi take it from their dependencies".to_owned(),
                );
            }
            python => outline.python.clone_from(python),
        }
        let mut selection = choices.selection.clone();
        selection.all_packages &= self.kind == Kind::Uv;
        for names in [&mut selection.extras, &mut selection.groups] {
            names.sort();
            names.dedup();
        }
        match self.kind {
            Kind::Uv => uv::describe(&mut outline, parent(&self.file), selection)?,
            Kind::Pixi => pixi::describe(&mut outline, parent(&self.file), selection)?,
            // A script stands alone, also in a project whose defaults select extras.
            Kind::Script => script::describe(&mut outline, &self.file)?,
            Kind::Poetry => {
                outline.recipe.selection = selection;
                poetry::describe(&mut outline, parent(&self.file))?;
            }
            Kind::Pylock => {
                outline.recipe.selection = selection;
                pylock::describe(&mut outline, &self.file)?;
            }
            Kind::Requirements | Kind::Conda if selection != Selection::default() => {
                let problem =
                    "this file has no extras or groups; add a line such as `-e .[NAME]` for pip to it";
                return Err(EnvironmentError::invalid(&self.file, problem));
            }
            Kind::Requirements => requirements::describe(&mut outline, &self.file)?,
            Kind::Conda => conda::describe(&mut outline, &self.file)?,
        }
        Ok(outline)
    }
}

/// The file of a directory that says most exactly which packages its project has.
fn file_in(directory: &Path, root: &Path) -> Result<Option<&'static str>, EnvironmentError> {
    let first = |names: &[&'static str]| names.iter().copied().find(|name| directory.join(name).is_file());
    if let Some(lock) = first(&["uv.lock", "pixi.lock"]) {
        return Ok(Some(lock));
    }
    if package::workspace_of(directory, root)?.is_some() {
        return Ok(Some("pyproject.toml"));
    }
    let is_below =
        |lock: &str| directory.ancestors().any(|above| above.starts_with(root) && above.join(lock).is_file());
    // `uv run` and `pixi run` also pass over files such as `docs/requirements.txt`.
    if first(&["pyproject.toml", "pixi.toml"]).is_none() && (is_below("uv.lock") || is_below("pixi.lock")) {
        return Ok(None);
    }
    // The lock files of PDM and Pipenv get a refusal, because `pyproject.toml` alone would give other versions.
    if let Some(name) = first(&["requirements.txt", "pixi.toml", "poetry.lock", "pdm.lock", "Pipfile.lock"]) {
        return Ok(Some(name));
    }
    let table = package::pyproject(directory, root)?;
    // Pixi also passes over the packages below its manifest.
    let in_pixi = is_below("pixi.lock");
    Ok((pixi::is_manifest(&table) || (table.contains_key("project") && !in_pixi)).then_some("pyproject.toml"))
}

fn root_of(directory: &Path, root: Option<&Path>) -> Result<PathBuf, EnvironmentError> {
    canonical(
        root.or_else(|| directory.ancestors().find(|above| above.join(".git").exists())).unwrap_or(directory),
    )
}

fn canonical(path: &Path) -> Result<PathBuf, EnvironmentError> {
    path.canonicalize().map_err(EnvironmentError::io(path))
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}
