//! Finds or downloads a Python, and copies it into the layer, because other workers may lack it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::files;
use crate::error::EnvironmentError;
use crate::tools::{BuildTask, numbers, write};

const DESCRIBE: &str = "import os, sys, sysconfig
print(sys.version.split()[0], getattr(sys.implementation, '_multiarch', ''), sep='\\n')
for path in sys.executable, sys.base_prefix, os.path.dirname(os.__file__), sysconfig.get_path('include', 'posix_prefix'):
    print(os.path.realpath(path))";
/// Entries of the standard library's directory that are large, or belong to the worker.
const LEFT_OUT: [&str; 4] = ["site-packages", "dist-packages", "sitecustomize.py", "test"];

/// A Python inside of the layer.
pub(super) struct Carried {
    pub program: PathBuf,
    pub version: String,
    /// The directory of its libpython, if the program does not find it by itself.
    pub library_path: Option<PathBuf>,
}

/// The first of these versions that the worker has or uv can download. `directory` has the project's settings.
pub(super) fn find(
    task: &BuildTask,
    versions: &[String],
    directory: &Path,
) -> Result<PathBuf, EnvironmentError> {
    let versions: Vec<&str> = match task.settings.variables.get("UV_PYTHON") {
        Some(version) => vec![version],
        None if versions.is_empty() => vec!["3"],
        None => versions.iter().map(String::as_str).collect(),
    };
    search(task, &versions, directory)
}

/// The same, whatever the user's `UV_PYTHON` says.
pub(super) fn search(
    task: &BuildTask,
    versions: &[&str],
    directory: &Path,
) -> Result<PathBuf, EnvironmentError> {
    let mut pyenv =
        task.settings.pyenv_pythons.as_deref().and_then(|all| files::list(all).ok()).unwrap_or_default();
    pyenv.sort_by_key(|path| Reverse(numbers(files::name(path))));
    let directories = task.search_path().into_iter().chain(pyenv.iter().map(|path| path.join("bin")));
    let path = std::env::join_paths(directories).unwrap_or_default();
    let downloads = task.scratch.join("pythons");
    let uv = |managed: &Path| {
        let mut uv = task.uv()?;
        uv.current_dir(directory).env("PATH", &path).env("UV_PYTHON_INSTALL_DIR", managed).arg("python");
        Ok::<_, EnvironmentError>(uv)
    };
    let search = |version: &str, managed: &Path| {
        let ran = uv(managed)?.args(["find", "--system", "--no-project", "--", version]).output();
        let ran = ran.map_err(EnvironmentError::io(Path::new("uv")))?;
        Ok::<_, EnvironmentError>(
            ran.status.success().then(|| String::from_utf8_lossy(&ran.stdout).trim().into()),
        )
    };
    for version in versions {
        if let Some(program) = search(version, task.settings.uv_pythons.as_ref().unwrap_or(&downloads))? {
            return Ok(program);
        }
        if task.run(uv(&downloads)?.args(["install", "--no-bin", "--", version])).is_ok()
            && let Some(program) = search(version, &downloads)?
        {
            return Ok(program);
        }
    }
    // If uv fails for another reason, such as wrong settings, this says so.
    task.run(uv(&downloads)?.arg("dir").arg("--quiet"))?;
    Err(EnvironmentError::Unsupported(format!(
        "the worker has no Python {}, and uv could not download it; install it there, set UV_PYTHON_INSTALL_MIRROR, \
         or use the environment `local`",
        versions.last().unwrap_or(&"")
    )))
}

pub(super) fn create_venv(task: &BuildTask, python: &Path, directory: &Path) -> Result<(), EnvironmentError> {
    let mut uv = task.uv()?;
    uv.args(["venv", "--quiet", "--no-project", "--no-config", "--allow-existing", "--python"]);
    task.run(without_preference(&mut uv).arg(python).arg(directory))
}

/// Lets uv accept the copy of a Python that it has downloaded.
pub(super) fn without_preference(uv: &mut Command) -> &mut Command {
    uv.env_remove("UV_MANAGED_PYTHON")
        .env_remove("UV_NO_MANAGED_PYTHON")
        .env("UV_PYTHON_PREFERENCE", "system")
}

/// Copies a Python to `home`. It finds its standard library relative to its program.
pub(super) fn carry(task: &BuildTask, python: &Path, home: &Path) -> Result<Carried, EnvironmentError> {
    let facts = task.output(Command::new(python).args(["-ISB", "-c", DESCRIBE]))?;
    let unusual = || {
        EnvironmentError::invalid(
            python,
            "this Python cannot be copied; set UV_MANAGED_PYTHON=1 to download one",
        )
    };
    let [version, multiarch, paths @ ..] =
        <[&str; 6]>::try_from(Vec::from_iter(facts.lines())).map_err(|_| unusual())?;
    let [original, base, library, headers] = paths.map(Path::new);
    eprintln!("Using Python {version} from {}", base.display());
    let moved = |path: &Path| path.strip_prefix(base).map(|rest| home.join(rest)).map_err(|_| unusual());
    let keep = |path: &Path| {
        let name = files::name(path);
        let is_left_out = LEFT_OUT.contains(&name) && path.parent() == Some(library);
        !(is_left_out
            || name.contains(".opt-")
            || (name.starts_with("libpython") && path.starts_with(library)))
    };
    let mut carried = Carried { program: moved(original)?, version: version.to_owned(), library_path: None };
    // The Pythons of uv have a directory of their own, with all libraries that they need.
    if ["cpython-", "pypy", "graalpy"].iter().any(|start| files::name(base).starts_with(start)) {
        files::copy(base, home, &keep)?;
    } else {
        for part in [original, library, headers] {
            files::copy(part, &moved(part)?, &keep)?;
        }
        // Debian keeps the real pyconfig.h apart.
        files::copy(
            &base.join("include").join(multiarch).join(files::name(headers)),
            &moved(headers)?,
            &keep,
        )?;
        let mut programs = vec![original.to_owned()];
        let is_conda = base.join("conda-meta").is_dir();
        if is_conda {
            programs.extend(files::list(&library.join("lib-dynload"))?);
        }
        for (name, path) in shared_libraries(&programs)? {
            if name.starts_with("libpython") || (is_conda && path.starts_with(base)) {
                files::copy(&path, &home.join("lib").join(&name), &keep)?;
            }
            if name.starts_with("libpython") && !redirect(&carried.program, &path, home)? {
                carried.library_path = Some(home.join("lib"));
            }
        }
    }
    // Builds of extensions take paths from this module. Those below /usr also name the system's programs.
    for path in files::list(&moved(library)?)? {
        if files::name(&path).starts_with("_sysconfigdata") && !path.is_symlink() && !base.starts_with("/usr")
        {
            write(
                &path,
                crate::text::read(&path)?.replace(&*base.to_string_lossy(), &home.to_string_lossy()),
            )?;
        }
    }
    Ok(carried)
}

/// The libraries that programs load, by name.
fn shared_libraries(programs: &[PathBuf]) -> Result<BTreeMap<String, PathBuf>, EnvironmentError> {
    let ran = Command::new("ldd").args(programs).output().map_err(EnvironmentError::io(Path::new("ldd")))?;
    let library = |line: &str| {
        let (name, rest) = line.trim().split_once(" => ")?;
        Some((name.to_owned(), PathBuf::from(rest.rsplit_once(" (")?.0)))
    };
    Ok(String::from_utf8_lossy(&ran.stdout).lines().filter_map(library).collect())
}

/// Makes the program's RUNPATH relative, where pyenv has written the directory of libpython. Returns whether the
/// program then loads the copy.
fn redirect(program: &Path, libpython: &Path, home: &Path) -> Result<bool, EnvironmentError> {
    const RELATIVE: &[u8] = b"\0$ORIGIN/../lib";
    let absolute = [b"\0", libpython.parent().unwrap_or(libpython).as_os_str().as_encoded_bytes()].concat();
    let mut bytes = fs::read(program).map_err(EnvironmentError::io(program))?;
    let is_whole = |at: &usize| matches!(bytes.get(at + absolute.len()), Some(0 | b':'));
    if let Some(at) = memchr::memmem::find(&bytes, &absolute).filter(is_whole)
        && absolute.len() >= RELATIVE.len()
    {
        // Slashes keep the length, and with it the directories that follow.
        bytes[at..at + absolute.len()].fill(b'/');
        bytes[at..at + RELATIVE.len()].copy_from_slice(RELATIVE);
        write(program, bytes)?;
    }
    Ok(shared_libraries(&[program.to_owned()])?
        .get(files::name(libpython))
        .is_some_and(|path| path.starts_with(home)))
}
