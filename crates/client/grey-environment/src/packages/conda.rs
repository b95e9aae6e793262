//! Lets micromamba install an `environment.yml` or a `conda-lock.yml`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use grey_image_manifest::layer::LayerManifest;
use serde_json::json;

use super::conda_lock::{self, Record};
use super::prefix::Package;
use super::resolution::Pins;
use super::{activation, preferences, prefix, resolution, stubs};
use crate::error::EnvironmentError;
use crate::hashes::requirements;
use crate::recipe::{OWN_TOOL_REVISION, REQUIREMENTS_FILE, Recipe};
use crate::source::conda::{CondaLock, Specification};
use crate::source::{fit, outline};
use crate::step::Report;
use crate::text;
use crate::tools::{BuildTask, conda_platform, write};

pub(super) fn install(
    task: &BuildTask,
    recipe: &Recipe,
) -> Result<(LayerManifest, Report), EnvironmentError> {
    // Such a client has taken the section `pip` out of the file.
    if recipe.revision < OWN_TOOL_REVISION {
        let problem = "this worker builds no environment.yml for a client of 0.5.0; upgrade the client";
        return Err(EnvironmentError::Unsupported(problem.to_owned()));
    }
    let build = Build { task, recipe, root: task.scratch.join("project"), prefix: task.placeholder()? };
    stubs::lay_out(task, recipe, &build.root)?;
    let mut report = Report::default();
    let lock = recipe.lock.as_ref().map(|name| CondaLock::read(&build.root.join(name))).transpose()?;
    match recipe.lock.as_ref().zip(lock.as_ref()) {
        Some((name, lock)) => build.install_lock(name, lock, &mut report)?,
        None => build.install_specification()?,
    }
    let variables = build.activation()?;
    let mut packages = prefix::finish_site(&build.prefix)?;
    packages.extend(prefix::conda_packages(&build.prefix));
    let records = conda_lock::take_records(&build.prefix)?;
    let resolved = if lock.is_none() { Vec::from_iter(&packages) } else { Vec::new() };
    let builds = records.iter().map(|one| format!("{} =={} {}", one.name, one.version, one.build)).collect();
    resolution::record(task, recipe, &build.root, "", &resolved, builds)?;
    if lock.is_none() {
        build.offer_lock(&records)?;
    }
    let is_checked = |package: &&Package| {
        lock.as_ref().is_some_and(|lock| conda_lock::covers(lock, package, &records, &build.prefix))
    };
    report.python =
        records.iter().find(|record| record.name == "python").map(|python| python.version.clone());
    report.packages = packages.len();
    report.resolved = resolved.iter().map(ToString::to_string).collect();
    report.unchecked =
        Some(packages.iter().filter(|package| !is_checked(package)).map(ToString::to_string).collect());
    let manifest = activation::manifest(task, variables, (&build.root, &build.prefix), &mut report);
    Ok((manifest, report))
}

struct Build<'a> {
    task: &'a BuildTask,
    recipe: &'a Recipe,
    root: PathBuf,
    prefix: PathBuf,
}

impl Build<'_> {
    fn micromamba(&self, subcommand: &str) -> Result<Command, EnvironmentError> {
        let mut command = self.task.micromamba()?;
        command
            .arg(subcommand)
            .arg("--prefix")
            .arg(&self.prefix)
            .current_dir(self.root.join(&self.recipe.directory));
        Ok(command)
    }

    /// `micromamba create` for a file, with these further pins.
    fn create(&self, file: &str, pins: &[String]) -> Result<Command, EnvironmentError> {
        let mut settings = self.task.settings.conda.clone();
        let own = text::strings(settings.get("pinned_packages")).map(str::to_owned);
        let all = Vec::from_iter(own.chain(pins.iter().cloned()));
        settings.insert("pinned_packages".to_owned(), all.into());
        // JSON is YAML.
        write(&self.task.scratch.join("home/.condarc"), text::json(&settings)?)?;
        // Micromamba refuses a directory that is no environment, also an empty one.
        if self.prefix.exists() {
            fs::remove_dir_all(&self.prefix).map_err(EnvironmentError::io(&self.prefix))?;
        }
        let mut command = self.micromamba("create")?;
        command.args(["--yes", "--no-pyc", "--file"]).arg(self.root.join(file));
        self.set_up_pip(&mut command, "pip-report.json");
        Ok(command)
    }

    fn set_up_pip(&self, command: &mut Command, report: &str) {
        let scratch = &self.task.scratch;
        let own = self.task.settings.files.contains_key("PIP_CONSTRAINT");
        let mut constraints = OsString::from(scratch.join("pip-pins.txt"));
        if own {
            constraints.extend([" ".as_ref(), scratch.join("settings/PIP_CONSTRAINT").as_os_str()]);
        }
        command
            .env("PIP_CONSTRAINT", constraints)
            .env("PIP_REPORT", scratch.join(report))
            // An editable repository has to be a part of the layer.
            .env("PIP_SRC", self.prefix.join("src"))
            .env("PIP_COMPILE", "0")
            .env("PIP_DISABLE_PIP_VERSION_CHECK", "1")
            .env("PIP_ROOT_USER_ACTION", "ignore");
    }

    fn pin_for_pip(&self, pins: &[String]) -> Result<(), EnvironmentError> {
        write(&self.task.scratch.join("pip-pins.txt"), pins.join("\n"))
    }

    fn install_specification(&self) -> Result<(), EnvironmentError> {
        let earlier = resolution::restore(self.task, &self.root, "")?;
        if !earlier.conda.is_empty() {
            return self.install_with(&earlier);
        }
        let mut preferred = self.preferred()?;
        let installed = self.install_with(&preferred);
        if installed.is_ok() || preferred.python.is_empty() {
            return installed;
        }
        eprintln!("Trying again without the versions that pip has installed for you");
        preferred.python.clear();
        self.install_with(&preferred)
    }

    /// The user's versions that the file still allows.
    fn preferred(&self) -> Result<Pins, EnvironmentError> {
        let mut versions = preferences::read(self.task)?;
        for file in requirements::of_recipe(self.recipe, &|path| text::read(&self.root.join(path)).ok()) {
            for requirement in file.requirements {
                let name = requirement.name();
                versions
                    .python
                    .retain(|own, version| *own != name || fit::allows(&requirement.text, version));
            }
        }
        let named = Specification::read(&self.root.join(&self.recipe.file))?.packages();
        let mut conda = preferences::pins(&versions.conda);
        conda.sort_by_key(|pin| !named.iter().any(|name| pin.split('=').next() == Some(name)));
        if !conda.is_empty() {
            let solves =
                |pins: &[String]| self.task.succeeds(self.create(&self.recipe.file, pins)?.arg("--dry-run"));
            conda = preferences::kept_by_search(&conda, solves)?;
        }
        Ok(Pins { python: preferences::pins(&versions.python), conda })
    }

    fn install_with(&self, pins: &Pins) -> Result<(), EnvironmentError> {
        self.pin_for_pip(&pins.python)?;
        self.task.run(&mut self.create(&self.recipe.file, &pins.conda)?)?;
        if !self.root.join(&self.recipe.directory).join(REQUIREMENTS_FILE).exists() {
            return Ok(());
        }
        let mut pip = self.micromamba("run")?;
        self.set_up_pip(&mut pip, "pip-report-of-project.json");
        self.task.run(pip.args(["python", "-m", "pip", "install", "--requirement", REQUIREMENTS_FILE]))
    }

    fn install_lock(
        &self,
        name: &str,
        lock: &CondaLock,
        report: &mut Report,
    ) -> Result<(), EnvironmentError> {
        let platform = conda_platform();
        let packages = Vec::from_iter(lock.package.iter().filter(|package| package.platform == platform));
        // Micromamba would make an empty environment.
        if packages.is_empty() {
            let problem = format!(
                "it has no packages for {platform}; add that platform, as in `conda-lock -p {platform}`"
            );
            return Err(EnvironmentError::invalid(Path::new(name), problem));
        }
        // `conda-lock install` takes these by default.
        let mut categories = vec!["main", "dev"];
        for group in &self.recipe.selection.groups {
            let known = packages.iter().filter_map(|package| package.category.as_deref());
            let chosen = Vec::from_iter(known.filter(|category| group == "*" || category == group));
            if chosen.is_empty() {
                return Err(EnvironmentError::invalid(
                    Path::new(name),
                    format!("it has no category `{group}`"),
                ));
            }
            categories.extend(chosen);
        }
        categories.sort_unstable();
        categories.dedup();
        self.pin_for_pip(&[])?;
        self.task.run(self.create(name, &[])?.arg("--category").args(categories))?;
        if self.recipe.file.is_empty() {
            return Ok(());
        }
        let specification = Specification::read(&self.root.join(&self.recipe.file))?;
        let mut lacking = specification.packages();
        lacking.retain(|wanted| lock.package.iter().all(|package| package.name != *wanted));
        if !lacking.is_empty() {
            let file = &self.recipe.file;
            let lacking = lacking.join(", ");
            report
                .warnings
                .push(format!("{name} lacks {lacking}; `grey environment lock {file}` writes it again"));
        }
        // The format of a lock file has no variables. Conda keeps them here.
        let variables = json!({ "env_vars": specification.variables.unwrap_or_default() });
        write(&self.prefix.join("conda-meta/state"), variables.to_string())
    }

    /// The variables that the activation sets or changes.
    fn activation(&self) -> Result<BTreeMap<String, String>, EnvironmentError> {
        let file = self.task.scratch.join("activated");
        let mut run = self.micromamba("run")?;
        // Activation scripts can print.
        run.args(["/bin/sh", "-c", "env -0 >\"$0\""]).arg(&file);
        let mut before = BTreeMap::from_iter(std::env::vars_os());
        before.extend(run.get_envs().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))));
        self.task.run(&mut run)?;
        let listed = fs::read(&file).map_err(EnvironmentError::io(&file))?;
        let mut changed = BTreeMap::new();
        for (name, value) in
            String::from_utf8_lossy(&listed).split('\0').filter_map(|pair| pair.split_once('='))
        {
            if before.get(&OsString::from(name)).is_none_or(|old| old != value) {
                changed.insert(name.to_owned(), value.to_owned());
            }
        }
        Ok(changed)
    }

    fn offer_lock(&self, records: &[Record]) -> Result<(), EnvironmentError> {
        let reports =
            ["pip-report.json", "pip-report-of-project.json"].map(|name| self.task.scratch.join(name));
        let Some(content) = conda_lock::text_of(&self.root.join(&self.recipe.file), records, &reports)?
        else {
            return Ok(());
        };
        resolution::offer_lock(self.task, &outline::joined(&self.recipe.directory, "conda-lock.yml"), content)
    }
}
