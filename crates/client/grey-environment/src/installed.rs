//! The Python and the packages that an environment has on disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::local::name_of;
use crate::step::Report;
use crate::text::{self, package_name};

/// Packages that the tools put into an environment for themselves.
const INSTALLERS: [&str; 4] = ["pip", "setuptools", "wheel", "uv"];
const MAX_NAMED: usize = 5;

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

/// An installed environment.
#[derive(Debug)]
pub struct Installed {
    /// Its directory.
    pub prefix: PathBuf,
    site: PathBuf,
}

impl Installed {
    /// The environment in this directory, if it has a Python.
    pub fn at(prefix: &Path) -> Option<Installed> {
        let libraries = children(&prefix.join("lib")).filter(|path| !path.is_symlink());
        let sites = libraries.map(|library| library.join("site-packages"));
        let site = sites.chain([prefix.join("Lib/site-packages")]).filter(|site| site.is_dir()).max()?;
        Some(Installed { prefix: prefix.to_owned(), site })
    }

    /// The environment in which the user works on the project in `directory`. Conda's `base` belongs to no project.
    pub fn active(directory: &Path) -> Option<Installed> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let conda = variable("CONDA_PREFIX")
            .filter(|_| variable("CONDA_DEFAULT_ENV").is_none_or(|name| name != "base"));
        Installed::at(
            &variable("VIRTUAL_ENV").or(conda).map_or_else(|| directory.join(".venv"), PathBuf::from),
        )
    }

    /// The version of its Python, such as `3.12`.
    pub fn python(&self) -> Option<&str> {
        name_of(self.site.parent()?).strip_prefix("python")
    }

    /// The versions of its packages, apart from those that were installed from a directory.
    pub fn packages(&self) -> BTreeMap<String, String> {
        let is_conda = self.prefix.join("conda-meta").is_dir();
        let package = |path: PathBuf| {
            let (name, version) = name_of(&path).strip_suffix(".dist-info")?.rsplit_once('-')?;
            let origin = origin(&path);
            // Conda's packages name the directory of their own build.
            let is_local = origin.get("dir_info").is_some() && !is_conda;
            let is_editable = origin["dir_info"]["editable"] == true;
            (!is_local && !is_editable).then(|| (package_name(name), version.to_owned()))
        };
        children(&self.site).filter_map(package).collect()
    }

    /// Names its Python and its packages that a build lacks, or has in another version.
    pub fn difference(&self, report: &Report) -> Option<String> {
        let built = &report.installed;
        let mut own = self.packages();
        own.retain(|name, version| built.get(name) != Some(version) && !INSTALLERS.contains(&name.as_str()));
        let described = own.iter().take(MAX_NAMED).map(|(name, version)| {
            format!("{name} {version} (task: {})", built.get(name).map_or("none", String::as_str))
        });
        let pythons = self.python().zip(report.python.as_deref());
        let pythons =
            pythons.filter(|(own, built)| !built.starts_with(&format!("{}.", own.trim_end_matches('t'))));
        let python = pythons.map(|(own, built)| format!("Python {own} (task: {built})"));
        let mut parts = Vec::from_iter(python.into_iter().chain(described));
        parts.extend((own.len() > MAX_NAMED).then(|| format!("and {} more", own.len() - MAX_NAMED)));
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

/// The origin of a package that came from no index (PEP 610), by its `.dist-info` directory.
pub(crate) fn origin(record: &Path) -> serde_json::Value {
    let json = text::read(&record.join("direct_url.json")).unwrap_or_default();
    serde_json::from_str(&json).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_names_other_versions_but_no_installers_or_own_packages() {
        let prefix = tempfile::tempdir().unwrap();
        let site = prefix.path().join("lib/python3.10/site-packages");
        for name in ["Same_Name-1.0", "newer-2.0", "only-1.0", "pip-24.0", "app-1"] {
            std::fs::create_dir_all(site.join(format!("{name}.dist-info"))).unwrap();
        }
        std::fs::write(site.join("app-1.dist-info/direct_url.json"), r#"{"dir_info": {}}"#).unwrap();
        let installed = Installed::at(prefix.path()).unwrap();
        assert_eq!(installed.python(), Some("3.10"));
        let built = ["same-name", "newer"].map(|name| (name.to_owned(), "1.0".to_owned())).into();
        let report = |python: &str, installed| Report {
            python: Some(python.to_owned()),
            installed,
            ..Report::default()
        };
        assert_eq!(
            installed.difference(&report("3.11.7", built)).unwrap(),
            "Python 3.10 (task: 3.11.7), newer 2.0 (task: 1.0), only 1.0 (task: none)"
        );
        assert_eq!(installed.difference(&report("3.10.1", installed.packages())), None);
    }
}
