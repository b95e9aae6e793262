//! The Python and the packages that an environment has on disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::local::name_of;
use crate::recipe::Kind;
use crate::text::{self, package_name};

fn children(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The versions of packages, by their names.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Versions {
    /// Those from an index of Python's packages.
    pub python: BTreeMap<String, String>,
    /// Those from a channel of conda.
    pub conda: BTreeMap<String, String>,
}

impl Versions {
    /// The version of a package of either kind.
    pub fn of(&self, name: &str) -> Option<&str> {
        self.conda.get(name).or(self.python.get(name)).map(String::as_str)
    }
}

/// An installed environment.
#[derive(Debug)]
pub struct Installed {
    /// Its directory.
    pub prefix: PathBuf,
    /// An environment of conda may have no Python.
    site: Option<PathBuf>,
}

impl Installed {
    /// The environment in this directory, if there is one.
    pub fn at(prefix: &Path) -> Option<Installed> {
        let libraries = children(&prefix.join("lib")).filter(|path| !path.is_symlink());
        let sites = libraries.map(|library| library.join("site-packages"));
        let site = sites.chain([prefix.join("Lib/site-packages")]).filter(|site| site.is_dir()).max();
        let installed = Installed { prefix: prefix.to_owned(), site };
        (installed.site.is_some() || installed.is_conda()).then_some(installed)
    }

    /// Whether conda or pixi has made it.
    pub fn is_conda(&self) -> bool {
        self.prefix.join("conda-meta").is_dir()
    }

    pub(crate) fn is_pixi(&self) -> bool {
        self.prefix.join("conda-meta/pixi").exists()
    }

    /// The version of its Python, such as `3.12`.
    pub fn python(&self) -> Option<&str> {
        name_of(self.site.as_ref()?.parent()?).strip_prefix("python")
    }

    /// Its `.dist-info` directories.
    fn records(&self) -> impl Iterator<Item = PathBuf> {
        let entries = self.site.iter().flat_map(|site| children(site));
        entries.filter(|path| name_of(path).ends_with(".dist-info"))
    }

    /// The versions of its Python packages, apart from those that were installed from a directory.
    pub fn packages(&self) -> BTreeMap<String, String> {
        self.records().filter_map(|record| self.package_of(&record)).collect()
    }

    fn package_of(&self, record: &Path) -> Option<(String, String)> {
        let (name, version) = name_of(record).strip_suffix(".dist-info")?.rsplit_once('-')?;
        // Conda's packages name the directory of their own build.
        let is_local = origin(record).get("dir_info").is_some() && !is_from_conda(record);
        (!is_local).then(|| (package_name(name), version.to_owned()))
    }

    /// The versions of the packages that conda has installed.
    pub(crate) fn conda_packages(&self) -> BTreeMap<String, String> {
        let package = |record: PathBuf| {
            let (rest, _build) = name_of(&record).strip_suffix(".json")?.rsplit_once('-')?;
            let (name, version) = rest.rsplit_once('-')?;
            Some((name.to_owned(), version.to_owned()))
        };
        children(&self.prefix.join("conda-meta")).filter_map(package).collect()
    }

    /// Its versions, as the tools of a source would name them.
    pub fn versions(&self, kind: Kind) -> Versions {
        if kind != Kind::Conda {
            return Versions { python: self.packages(), conda: BTreeMap::new() };
        }
        let from_pip = self.records().filter(|record| !is_from_conda(record));
        let python = from_pip.filter_map(|record| self.package_of(&record)).collect();
        Versions { python, conda: self.conda_packages() }
    }

    /// The core metadata of the package that was installed from a directory. It is empty after `setup.py develop`.
    pub(crate) fn metadata_of(&self, directory: &Path) -> Option<String> {
        let is_it = |path: &Path| path.canonicalize().is_ok_and(|real| real == directory);
        for record in self.records() {
            let url = origin(&record)["url"].as_str().and_then(|url| reqwest::Url::parse(url).ok());
            if url.and_then(|url| url.to_file_path().ok()).is_some_and(|path| is_it(&path)) {
                return text::read_for_search(&record.join("METADATA")).ok();
            }
        }
        for link in children(self.site.as_ref()?).filter(|path| name_of(path).ends_with(".egg-link")) {
            // Its lines are the directory of the code, and the way from there to `setup.py`.
            if text::read(&link).is_ok_and(|lines| is_it(&PathBuf::from_iter(lines.lines()))) {
                return Some(String::new());
            }
        }
        None
    }

    /// The file or directory of a top-level module.
    pub fn module(&self, name: &str) -> Option<PathBuf> {
        let is_it = |path: &PathBuf| match name_of(path).strip_prefix(name) {
            Some("" | ".py") => true,
            Some(rest) => rest.starts_with('.') && (rest.ends_with(".so") || rest.ends_with(".pyd")),
            None => false,
        };
        children(self.site.as_ref()?).find(is_it)
    }
}

fn is_from_conda(record: &Path) -> bool {
    std::fs::read(record.join("INSTALLER")).is_ok_and(|installer| installer.starts_with(b"conda"))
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
    fn versions_leave_out_own_packages_and_tell_those_of_conda_apart() {
        let prefix = tempfile::tempdir().unwrap();
        let site = prefix.path().join("lib/python3.10/site-packages");
        for name in ["Same_Name-1.0", "torch-2.0", "app-1"] {
            std::fs::create_dir_all(site.join(format!("{name}.dist-info"))).unwrap();
        }
        std::fs::write(site.join("app-1.dist-info/direct_url.json"), r#"{"dir_info": {}}"#).unwrap();
        std::fs::write(site.join("torch-2.0.dist-info/INSTALLER"), "conda").unwrap();
        std::fs::create_dir(prefix.path().join("conda-meta")).unwrap();
        std::fs::write(prefix.path().join("conda-meta/pytorch-cpu-2.0-h1_0.json"), "").unwrap();
        let installed = Installed::at(prefix.path()).unwrap();
        assert_eq!(installed.python(), Some("3.10"));
        let written = |kind| text::json(&installed.versions(kind)).unwrap();
        assert_eq!(written(Kind::Uv), r#"{"python":{"same-name":"1.0","torch":"2.0"},"conda":{}}"#);
        assert_eq!(written(Kind::Conda), r#"{"python":{"same-name":"1.0"},"conda":{"pytorch-cpu":"2.0"}}"#);
    }
}
