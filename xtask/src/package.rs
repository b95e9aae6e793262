//! A Debian package of the binary with its units, completions and example configuration. `dpkg-deb` packs it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{cargo, output_of, read, root, run, text_of};
use crate::profile::DIST;

/// Scripts that dpkg runs.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];
/// Where the units look for the binary, and where the package has it.
const UNIT_BINARY: &str = "/usr/local/bin/grey";
const PACKAGE_BINARY: &str = "/usr/bin/grey";
/// Completion scripts by shell.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/grey"),
    ("zsh", "usr/share/zsh/vendor-completions/_grey"),
    ("fish", "usr/share/fish/vendor_completions.d/grey.fish"),
];

/// The directory that cargo builds in.
pub fn target_directory() -> Result<PathBuf, String> {
    let facts =
        text_of(cargo().current_dir(root()).args(["metadata", "--no-deps", "--format-version", "1"]))?;
    let found = facts.split_once("\"target_directory\":\"").and_then(|(_, rest)| rest.split_once('"'));
    found.map(|(path, _)| PathBuf::from(path)).ok_or_else(|| "cargo names no target directory".to_owned())
}

/// Whether a program needs no other file to start. Only its headers are read.
pub fn is_static(binary: &Path) -> Result<bool, String> {
    let mut readelf = Command::new("readelf");
    let headers = text_of(readelf.env("LC_ALL", "C").args(["--program-headers", "--wide"]).arg(binary))?;
    if !headers.contains("LOAD") {
        return Err(format!("{} is no program for Linux", binary.display()));
    }
    Ok(!headers.contains("INTERP"))
}

/// The newest version of the C library whose functions the binary uses, such as 2.34.
fn libc_version(binary: &Path) -> Result<String, String> {
    let needs = text_of(Command::new("readelf").args(["--version-info", "--wide"]).arg(binary))?;
    let minor = |rest: &str| rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse::<u32>().ok();
    let newest = needs.split("GLIBC_2.").skip(1).filter_map(minor).max();
    Ok(format!("2.{}", newest.ok_or("the binary uses no GNU C library, and Debian's has no other")?))
}

/// The files of a package before they are packed.
struct Tree(PathBuf);

impl Tree {
    fn add(&self, path: &str, content: &[u8], mode: u32) -> Result<(), String> {
        let path = self.0.join(path);
        let write = || {
            if let Some(parent) = path.parent() {
                fs::create_dir_all(parent)?;
            }
            // The package must not depend on the umask.
            for directory in path.ancestors().skip(1).take_while(|above| above.starts_with(&self.0)) {
                fs::set_permissions(directory, fs::Permissions::from_mode(0o755))?;
            }
            fs::write(&path, content)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(mode))
        };
        write().map_err(|error| format!("{} cannot be written: {error}", path.display()))
    }

    /// Adds a file of the repository.
    fn copy(&self, from: &str, path: &str, mode: u32) -> Result<(), String> {
        self.add(path, &read(&root().join(from))?, mode)
    }
}

/// Adds everything that a machine needs: the binary, and files that the repository and the binary itself provide.
/// Returns the name of the package's file.
fn fill(tree: &Tree, binary: &Path) -> Result<String, String> {
    tree.add("usr/bin/grey", &read(binary)?, 0o755)?;
    let installed = tree.0.join("usr/bin/grey");
    let is_static = is_static(binary)?;
    // Backtraces keep the names of functions. Lines of the source are half of the file. The static binary of a release
    // has none, and keeps its digest.
    if !is_static {
        run(Command::new("strip").arg("--strip-debug").arg(&installed))?;
    }
    for (shell, path) in COMPLETIONS {
        tree.add(path, &output_of(Command::new(&installed).args(["completions", shell]))?, 0o644)?;
    }
    for unit in ["grey-server.service", "grey-worker.service"] {
        let text = read(&root().join("deploy/systemd").join(unit))?;
        let text = String::from_utf8_lossy(&text).replace(UNIT_BINARY, PACKAGE_BINARY);
        tree.add(&format!("usr/lib/systemd/system/{unit}"), text.as_bytes(), 0o644)?;
    }
    tree.copy("deploy/systemd/grey.sysusers.conf", "usr/lib/sysusers.d/grey.conf", 0o644)?;
    tree.copy("deploy/apparmor/grey", "usr/share/grey/apparmor", 0o644)?;
    tree.copy("docs/grey.toml", "usr/share/doc/grey/examples/grey.toml", 0o644)?;
    tree.copy("LICENSE", "usr/share/doc/grey/copyright", 0o644)?;
    for script in SCRIPTS {
        tree.copy(&format!("deploy/debian/{script}"), &format!("DEBIAN/{script}"), 0o755)?;
    }
    let version = text_of(Command::new(&installed).arg("--version"))?;
    let version = version.split_whitespace().last().unwrap_or_default();
    let architecture = text_of(Command::new("dpkg").arg("--print-architecture"))?;
    let needs = if is_static {
        String::new()
    } else {
        let libc = libc_version(&installed)?;
        format!("Depends: libc6 (>= {libc}), libgcc-s1\n")
    };
    let control = format!(
        "Package: grey\n\
         Version: {version}\n\
         Architecture: {architecture}\n\
         Maintainer: The Grey developers\n\
         Section: admin\n\
         Priority: optional\n\
         {needs}\
         Recommends: ca-certificates\n\
         Description: multi-tenant task cluster whose results can be proved\n \
         Grey runs tasks of several tenants in sandboxes on one machine or many. Every\n \
         execution has a signed proof that anyone can verify offline.\n"
    );
    tree.add("DEBIAN/control", control.as_bytes(), 0o644)?;
    Ok(format!("grey_{version}_{architecture}.deb"))
}

/// Packs a binary, or the one that the profile `dist` makes, into a directory. Prints the path of the package. With a time,
/// the same files make the same package.
pub fn package(binary: Option<&Path>, to: Option<&Path>, time_s: Option<u64>) -> Result<(), String> {
    let target = target_directory()?;
    let binary = match binary {
        Some(binary) => binary.to_owned(),
        None => {
            run(cargo().current_dir(root()).args(["build", "--locked", "--profile", DIST, "-p", "grey"]))?;
            target.join(DIST).join("grey")
        }
    };
    let to = to.map_or_else(|| target.join("package"), Path::to_owned);
    let time = time_s.map(|time_s| ("SOURCE_DATE_EPOCH", time_s.to_string()));
    println!("{}", pack(&binary, &to, time.as_slice())?.display());
    Ok(())
}

/// Packs a binary into a directory, with variables for `dpkg-deb`. Returns the path of the package.
pub fn pack(binary: &Path, to: &Path, environment: &[(&str, String)]) -> Result<PathBuf, String> {
    // The binary runs from there, which the system's temporary directory may forbid.
    let scratch = fs::create_dir_all(to).and_then(|()| tempfile::tempdir_in(to));
    let scratch = scratch.map_err(|error| format!("{} cannot be written: {error}", to.display()))?;
    let tree = Tree(scratch.path().join("grey"));
    let file = to.join(fill(&tree, binary)?);
    let mut pack = Command::new("dpkg-deb");
    pack.envs(environment.iter().cloned());
    output_of(pack.args(["--root-owner-group", "--build"]).arg(&tree.0).arg(&file))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_of_a_package_have_one_mode() {
        let tree = Tree(std::env::temp_dir().join(format!("grey-package-{}", std::process::id())));
        fs::create_dir_all(tree.0.join("usr")).unwrap();
        fs::set_permissions(tree.0.join("usr"), fs::Permissions::from_mode(0o700)).unwrap();
        tree.add("usr/bin/grey", b"", 0o755).unwrap();
        assert_eq!(tree.0.join("usr").metadata().unwrap().permissions().mode() & 0o777, 0o755);
        fs::remove_dir_all(tree.0).unwrap();
    }
}
