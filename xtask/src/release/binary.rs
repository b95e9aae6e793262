//! The static binary of a release. It runs on any Linux of its architecture, and in an empty root.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::read::ZlibDecoder;
use flate2::write::ZlibEncoder;
use serde_json::{Value, json};

use crate::package::{is_static, target_directory};
use crate::process::{cargo, output_of, read, root, run, temporary_directory, text_of, write};
use crate::profile::DIST;

/// The section with the list of linked crates, where scanners look for it. The format is that of `cargo auditable`: JSON
/// that zlib compresses. `cargo auditable` itself would list the crates of the whole workspace.
const CRATES_SECTION: &str = ".dep-v0";
/// The longest list that is read.
const MAX_CRATES_BYTES: u64 = 8 * 1024 * 1024;
/// The object that keeps the C library from loading modules. Cargo links from the root of the repository, and a relative
/// name is the same in every clone.
const NAMES_OBJECT: &str = "target/static/names.o";
/// Separates flags in `CARGO_ENCODED_RUSTFLAGS`, so that they may have spaces.
const FLAG_SEPARATOR: &str = "\u{1f}";

/// The parts of Grey in a binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Edition {
    #[default]
    Full,
    /// Without everything that runs nodes.
    Client,
}

impl Edition {
    /// The name of its image.
    pub fn name(self) -> &'static str {
        match self {
            Edition::Full => "grey",
            Edition::Client => "grey-client",
        }
    }
}

/// The kind of a binary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Kind {
    pub edition: Edition,
    /// Whether it is compiled without optimisation, which takes a fraction of the time.
    pub is_trial: bool,
}

impl Kind {
    /// The words of the command line that ask for it.
    pub fn flags(self) -> Vec<&'static str> {
        let all = [("--client", self.edition == Edition::Client), ("--trial", self.is_trial)];
        all.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).collect()
    }
}

/// The target of this machine. Its standard library is part of every toolchain, unlike that for musl.
pub fn target() -> String {
    format!("{}-unknown-linux-gnu", std::env::consts::ARCH)
}

/// Cargo's own directory, which has the sources of all crates.
pub fn cargo_home() -> PathBuf {
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".cargo");
    std::env::var_os("CARGO_HOME").map_or_else(home, PathBuf::from)
}

/// Flags of the compiler. Paths of this machine do not reach the binary, so that every clone builds the same.
fn flags() -> String {
    let home = cargo_home();
    let mut renamed = vec![(home.clone(), "/cargo"), (root(), "/grey")];
    // Each registry has a directory of its own name.
    let registries = fs::read_dir(home.join("registry/src")).into_iter().flatten().flatten();
    renamed.extend(registries.map(|entry| (entry.path(), "/crates")));
    let mut flags = vec!["-Ctarget-feature=+crt-static".to_owned(), format!("-Clink-arg={NAMES_OBJECT}")];
    flags.extend(renamed.iter().map(|(from, to)| format!("--remap-path-prefix={}={to}", from.display())));
    flags.join(FLAG_SEPARATOR)
}

/// Compiles the static binary, and copies it into a directory. Returns its path there.
pub fn build(kind: Kind, to: &Path) -> Result<PathBuf, String> {
    run(cargo().args(["fetch", "--locked", "--target", &target()]))?;
    let object = root().join(NAMES_OBJECT);
    create_directory(object.parent().unwrap_or(&object))?;
    let mut compile = Command::new("cc");
    compile.args(["-O2", "-Wall", "-Werror", "-c"]).arg("deploy/static/names.c").arg("-o").arg(NAMES_OBJECT);
    run(compile.current_dir(root()))?;
    let mut build = cargo();
    let (profile, directory) = if kind.is_trial { ("dev", "debug") } else { (DIST, DIST) };
    build.args(["build", "--profile", profile, "--locked", "--package", "grey", "--bin", "grey"]);
    build.args(["--target", &target()]);
    if kind.edition == Edition::Client {
        build.arg("--no-default-features");
    }
    build.env("CARGO_ENCODED_RUSTFLAGS", flags());
    // Backtraces keep the names of functions. Lines of the source are half of the file.
    for name in ["DEV", "DIST"] {
        build.env(format!("CARGO_PROFILE_{name}_DEBUG"), "0");
        build.env(format!("CARGO_PROFILE_{name}_STRIP"), "debuginfo");
    }
    run(&mut build)?;
    let built = target_directory()?.join(target()).join(directory).join("grey");
    let binary = to.join("grey");
    create_directory(to)?;
    add_crates(&built, &binary, &linked_crates(kind.edition)?)?;
    check_static(&binary)?;
    Ok(binary)
}

/// Name, version and directory of each crate behind some kinds of dependencies, as `cargo tree` prints them.
fn tree(edition: Edition, edges: &str) -> Result<BTreeSet<String>, String> {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--package", "grey", "--target", &target(), "--edges", edges]);
    tree.args(["--prefix", "none"]);
    if edition == Edition::Client {
        tree.arg("--no-default-features");
    }
    let lines = text_of(&mut tree)?;
    // A star replaces the dependencies of a crate that was printed before.
    Ok(lines.lines().map(|line| line.replace(" (proc-macro)", "").replace(" (*)", "")).collect())
}

/// The list of the crates in a binary, and of those that its build runs.
fn linked_crates(edition: Edition) -> Result<Value, String> {
    let linked = tree(edition, "normal,no-proc-macro")?;
    let package = |line: &String| {
        let mut words = line.split(' ');
        let (name, version) = (words.next()?, words.next()?.strip_prefix('v')?);
        let source = if words.next().is_some() { "local" } else { "crates.io" };
        let mut package = json!({"name": name, "version": version, "source": source});
        if !linked.contains(line) {
            package["kind"] = json!("build");
        }
        if name == "grey" {
            package["root"] = json!(true);
        }
        Some(package)
    };
    let packages = tree(edition, "normal,build")?.iter().map(package).collect::<Option<Vec<Value>>>();
    Ok(json!({"packages": packages.ok_or("`cargo tree` prints no crates")?}))
}

/// Copies a binary, and adds a list of crates to the copy.
fn add_crates(from: &Path, to: &Path, crates: &Value) -> Result<(), String> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::best());
    let list = encoder.write_all(crates.to_string().as_bytes()).and_then(|()| encoder.finish());
    let list = list.map_err(|error| format!("the list of crates cannot be compressed: {error}"))?;
    let file = to.with_extension("crates");
    write(&file, &list)?;
    let mut add = Command::new("objcopy");
    add.arg("--add-section").arg(format!("{CRATES_SECTION}={}", file.display())).arg(from).arg(to);
    let added = output_of(&mut add);
    let _ = fs::remove_file(&file);
    added.map(drop)
}

pub fn create_directory(path: &Path) -> Result<(), String> {
    fs::create_dir_all(path).map_err(|error| format!("{} cannot be made: {error}", path.display()))
}

pub fn check_static(binary: &Path) -> Result<(), String> {
    if is_static(binary)? {
        return Ok(());
    }
    Err(format!("{} needs shared libraries: `cargo xtask static` makes a static one", binary.display()))
}

/// The crates in a binary, by its own list.
pub fn crates(binary: &Path) -> Result<Vec<Value>, String> {
    let missing =
        || format!("{} has no list of its crates: build it by `cargo xtask static`", binary.display());
    let directory = temporary_directory("crates")?;
    let list = directory.path().join("list");
    let mut dump = Command::new("objcopy");
    dump.arg("--dump-section").arg(format!("{CRATES_SECTION}={}", list.display())).arg(binary);
    // It always writes a copy of the binary.
    let dumped = output_of(dump.arg(directory.path().join("copy"))).and_then(|_| read(&list));
    let mut text = Vec::new();
    let list = dumped.map_err(|_| missing())?;
    ZlibDecoder::new(list.as_slice())
        .take(MAX_CRATES_BYTES)
        .read_to_end(&mut text)
        .map_err(|error| format!("the list of crates in {} is damaged: {error}", binary.display()))?;
    let list: Value = serde_json::from_slice(&text)
        .map_err(|error| format!("the list of crates in {} is damaged: {error}", binary.display()))?;
    list["packages"].as_array().cloned().ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_keeps_working_with_its_list_of_crates() {
        let directory = std::env::temp_dir().join(format!("grey-listed-{}", std::process::id()));
        create_directory(&directory).unwrap();
        let (source, program, listed) =
            (directory.join("main.c"), directory.join("program"), directory.join("listed"));
        write(&source, b"int main(void) { return 7; }").unwrap();
        run(Command::new("cc").arg("-static").arg(&source).arg("-o").arg(&program)).unwrap();
        assert!(crates(&program).unwrap_err().contains("has no list of its crates"));
        let list = json!({"packages": [{"name": "grey", "version": "1"}]});
        add_crates(&program, &listed, &list).unwrap();
        assert_eq!(json!(crates(&listed).unwrap()), list["packages"]);
        assert_eq!(Command::new(&listed).status().unwrap().code(), Some(7));
        assert!(is_static(&listed).unwrap() && is_static(&source).is_err());
        fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn client_links_no_crates_of_servers() {
        let names = |edition| {
            let list = linked_crates(edition).unwrap();
            let packages = list["packages"].as_array().unwrap().clone();
            let linked = packages.iter().filter(|package| package["kind"].is_null());
            linked.map(|package| package["name"].as_str().unwrap().to_owned()).collect::<BTreeSet<_>>()
        };
        let (all, client) = (names(Edition::Full), names(Edition::Client));
        assert!(all.contains("grey") && all.contains("raft") && !all.contains("syn"), "{all:?}");
        assert!(client.contains("grey") && !client.contains("raft") && client.is_subset(&all), "{client:?}");
    }
}
