//! Finds an installed environment, and selects its files and those of its Python.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use grey_image_manifest::layer::{MANIFEST, PROJECT_DIRECTORY};

use super::activation::STATE;
use super::error::{LocalError, failed};
use super::layer::Contents;
use super::listing::{Entry, children, is_library, is_site_directory, name_of, read_text, relative};
use super::relocation::{PYTHON, placeholder};

const VENV_MARK: &str = "pyvenv.cfg";
const CONDA_MARK: &str = "conda-meta";
/// Conda's caches and other environments, credentials of indexes, and the names that a layer reserves.
const NOT_SENT: [&str; 8] =
    ["pkgs", "envs", "conda-bld", "condarc", "pip.conf", "uv.toml", PROJECT_DIRECTORY, MANIFEST];
const LIBRARIES: [&str; 2] = ["lib", "lib64"];
/// A Python that is smaller than this is only a launcher for `libpython`.
const MAX_LAUNCHER_BYTES: u64 = 1 << 20;
const MAX_SHEBANG_BYTES: u64 = 512;

/// A virtual environment, or one of conda or pixi.
pub(super) struct Prefix {
    /// Its directory without symlinks.
    pub(super) root: PathBuf,
    named: PathBuf,
    /// As in the name of its library directory: `3.12`, or `3.13t`.
    pub(super) version: String,
}

impl Prefix {
    pub(super) fn find(directory: &Path) -> Result<Prefix, LocalError> {
        let is_environment = |path: &Path| path.join(VENV_MARK).is_file() || path.join(CONDA_MARK).is_dir();
        let active = ["VIRTUAL_ENV", "CONDA_PREFIX"].into_iter().find_map(|variable| {
            Some((variable, PathBuf::from(std::env::var_os(variable).filter(|value| !value.is_empty())?)))
        });
        let directory = directory.canonicalize().map_err(failed(directory))?;
        let named = match active {
            Some((_, path)) if is_environment(&path) => path.components().collect(),
            Some((variable, path)) => return Err(LocalError::NoEnvironment { variable, path }),
            None => (directory.ancestors())
                .flat_map(|above| [above.join(".venv"), above.join(".pixi/envs/default")])
                .find(|path| is_environment(path) && is_own(path, &directory))
                .ok_or_else(|| LocalError::NotFound(directory.clone()))?,
        };
        let root = named.canonicalize().map_err(failed(&named))?;
        let mut libraries = children(&root.join("lib"))?;
        libraries.retain(|path| !path.is_symlink() && path.join("site-packages").is_dir());
        // An upgrade in place leaves the directory of the earlier version behind.
        let program = root.join("bin/python").canonicalize().unwrap_or_default();
        libraries.sort_by_key(|path| name_of(path) != name_of(&program));
        let version = libraries.iter().find_map(|path| name_of(path).strip_prefix("python"));
        Ok(Prefix { root, named, version: version.unwrap_or_default().to_owned() })
    }

    pub(super) fn contents(&self) -> Result<Contents, LocalError> {
        let mut contents = Contents::new();
        contents.listing.add(
            Path::new(""),
            &self.root,
            &|path| match path.parent().and_then(Path::to_str) {
                Some("") => !name_of(path).starts_with('.') && !NOT_SENT.contains(&name_of(path)),
                // The records of packages have the URLs of channels with their tokens, and pixi writes there on each run.
                Some(CONDA_MARK) => path == Path::new(STATE),
                // Tasks need no activation, and people add their passwords to it.
                Some("bin") => !path.file_stem().is_some_and(|stem| stem.eq_ignore_ascii_case("activate")),
                _ => true,
            },
        )?;
        for spelling in self.spellings()? {
            contents.relocation.add(&spelling, placeholder());
        }
        contents.manifest.paths.insert("PATH".into(), vec![format!("{}/bin", placeholder())]);
        if self.root.join(VENV_MARK).is_file() {
            contents.manifest.variables.insert("VIRTUAL_ENV".into(), placeholder());
            // Scripts source it.
            contents.listing.insert("bin/activate", Entry::Text("deactivate() { :; }\n".to_owned()));
            self.add_python(&mut contents)?;
        } else {
            contents.manifest.variables.insert("CONDA_PREFIX".into(), placeholder());
            contents.has_padded_binaries = true;
            contents.activated = Some(self.root.clone());
        }
        Ok(contents)
    }

    /// The paths by which its files may name it. An installer keeps the symlinks in the path that it was given.
    fn spellings(&self) -> Result<Vec<PathBuf>, LocalError> {
        let mut found = vec![self.root.clone(), self.named.clone()];
        for script in children(&self.root.join("bin"))?.iter().filter(|path| path.is_file()) {
            let start = start_of(script, MAX_SHEBANG_BYTES)?;
            let text = String::from_utf8_lossy(start.strip_prefix(b"#!").unwrap_or_default());
            let directory =
                text.split_once("/bin/python").and_then(|(line, _)| line.rsplit(['\'', '"']).next());
            found.extend(directory.map(PathBuf::from));
        }
        found.sort();
        found.dedup();
        found.retain(|path| path.is_absolute() && path.canonicalize().is_ok_and(|path| path == self.root));
        Ok(found)
    }

    /// Adds the Python of a virtual environment, and connects the environment to that copy.
    fn add_python(&self, contents: &mut Contents) -> Result<(), LocalError> {
        let text = read_text(&self.root.join(VENV_MARK))?;
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let mut settings: BTreeMap<_, _> = pairs.map(|(key, value)| (key.trim(), value.trim())).collect();
        let name = format!("python{}", self.version);
        // With `venv --copies`, only the settings lead to the installation.
        let home = Path::new(settings.get("home").copied().unwrap_or_default());
        let python = [self.root.join("bin/python"), home.join(&name)]
            .iter()
            .find_map(|program| Python::of(program, &name))
            .ok_or_else(|| LocalError::NoPython(self.root.clone()))?;
        let has_system_packages = settings
            .get("include-system-site-packages")
            .is_none_or(|value| value.eq_ignore_ascii_case("true"));
        python.add_to(contents, has_system_packages)?;

        for link in ["python", "python3", &name, name.trim_end_matches('t')] {
            let link = Path::new("bin").join(link);
            let target = relative(&link, &python.place_of_program());
            contents.listing.insert(link, Entry::Symlink(target));
        }
        let home = format!("{}/{PYTHON}/bin", placeholder());
        settings.retain(|_, value| !value.contains('/'));
        settings.insert("home", &home);
        let lines: Vec<_> = settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
        contents.listing.insert(VENV_MARK, Entry::Text(lines.concat()));
        Ok(())
    }
}

/// Whether the way from `start` to an environment belongs to the user or to the owner of `start`. Anybody can put one
/// into a directory such as `/tmp`, and its code would run with the user's rights.
#[cfg(unix)]
fn is_own(environment: &Path, start: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let owners = [Path::new("/proc/self"), start].map(|path| path.metadata().ok().map(|facts| facts.uid()));
    let mut way = environment.ancestors().take_while(|path| *path == environment || !start.starts_with(path));
    way.all(|path| path.symlink_metadata().is_ok_and(|facts| owners.contains(&Some(facts.uid()))))
}

#[cfg(not(unix))]
fn is_own(_environment: &Path, _start: &Path) -> bool {
    false
}

/// An installation of Python. Its prefix may have much else, as `/usr` does.
struct Python {
    prefix: PathBuf,
    program: PathBuf,
    /// Such as `python3.12`.
    name: String,
}

impl Python {
    fn of(program: &Path, name: &str) -> Option<Python> {
        let program = program.canonicalize().ok()?;
        let prefix = program.parent()?.parent()?.to_owned();
        let has_library =
            LIBRARIES.iter().any(|library| prefix.join(library).join(name).join("os.py").is_file());
        has_library.then(|| Python { prefix, program, name: name.to_owned() })
    }

    fn place_of_program(&self) -> PathBuf {
        Path::new(PYTHON).join("bin").join(&self.name)
    }

    fn add_to(&self, contents: &mut Contents, has_packages: bool) -> Result<(), LocalError> {
        let Python { prefix, program, name } = self;
        let is_shared = ["/usr", "/usr/local", "/"].iter().any(|shared| prefix == Path::new(shared));
        let is_conda = prefix.join(CONDA_MARK).is_dir();
        let is_libpython =
            |path: &Path| is_library(path) && name_of(path).starts_with(&format!("lib{name}."));
        // Some packages compile code while they run, and need the headers.
        let mut directories = vec![format!("include/{name}")];
        directories.extend(LIBRARIES.map(|library| format!("{library}/{name}")));
        if has_packages {
            directories.push("lib/python3/dist-packages".into());
            directories.extend(LIBRARIES.map(|library| format!("local/{library}/{name}")));
        }
        if is_conda {
            directories.extend(["ssl", "share/terminfo", "share/zoneinfo"].map(String::from));
        }
        let keeps = |path: &Path| {
            let is_unused = path == Path::new("test")
                || name_of(path).starts_with("libpython")
                || name_of(path).contains(".opt-");
            !is_unused && (has_packages || !is_site_directory(path))
        };
        let (listing, top) = (&mut contents.listing, Path::new(PYTHON));
        listing.add(&self.place_of_program(), program, &keeps)?;
        for directory in directories {
            listing.add(&top.join(&directory), &prefix.join(&directory), &keeps)?;
        }
        for library in LIBRARIES {
            let keeps = |path: &Path| if is_shared { is_libpython(path) } else { is_library(path) };
            listing.add(&top.join(library), &prefix.join(library), &keeps)?;
        }
        if self.needs_library_path()? {
            // All programs of a task search this directory, so it has nothing else.
            let found = listing.entries.keys().filter(|path| is_libpython(path) && path.starts_with(top));
            for library in found.cloned().collect::<Vec<_>>() {
                let link = top.join("libpython").join(name_of(&library));
                listing.insert(&link, Entry::Symlink(relative(&link, &library)));
            }
            let directory = format!("{}/{PYTHON}/libpython", placeholder());
            contents.manifest.paths.insert("LD_LIBRARY_PATH".into(), vec![directory]);
        }
        if !is_shared {
            contents.relocation.add(prefix, format!("{}/{PYTHON}", placeholder()));
        }
        contents.has_padded_binaries = is_conda;
        Ok(())
    }

    /// Whether the program loads `libpython` from a fixed path, as those of pyenv and Fedora do.
    fn needs_library_path(&self) -> Result<bool, LocalError> {
        let start = start_of(&self.program, MAX_LAUNCHER_BYTES)?;
        Ok((start.len() as u64) < MAX_LAUNCHER_BYTES && memchr::memmem::find(&start, b"$ORIGIN").is_none())
    }
}

fn start_of(path: &Path, size_bytes: u64) -> Result<Vec<u8>, LocalError> {
    let mut start = Vec::new();
    File::open(path).and_then(|file| file.take(size_bytes).read_to_end(&mut start)).map_err(failed(path))?;
    Ok(start)
}
