//! All artifacts of a release in one directory: the static binary, an image, a Debian package, bills and proofs.

pub mod binary;
mod check;
mod image;
mod provenance;
mod source;
mod task;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use binary::{Edition, Kind, check_static, crates, create_directory};
use image::sha256;
use provenance::{Artifact, Build, now};
use serde_json::json;

use crate::package::{package, target_directory};
use crate::process::{read, text_of, write};
use crate::sbom::bill_of;

/// The directory of the binary, which has nothing else, so that `grey verify --results` can compare it with a proof.
const BINARIES: &str = "bin";
const BILL: &str = "sbom.json";
/// The statement about the origin, and the same in an envelope with a signature.
const PROVENANCE: &str = "provenance.json";
const SIGNED_PROVENANCE: &str = "provenance.intoto.jsonl";
const CHECKSUMS: &str = "SHA256SUMS";

/// A call of `cargo xtask static` or `cargo xtask release`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Static { kind: Kind, to: Option<PathBuf> },
    Release { kind: Kind, is_task: bool, binary: Option<PathBuf>, key: Option<PathBuf>, to: Option<PathBuf> },
    Check { release: PathBuf, key: Option<PathBuf> },
}

/// Takes a flag out of the words, and returns whether it was there.
fn take_flag(words: &mut Vec<&str>, flag: &str) -> bool {
    let count = words.len();
    words.retain(|word| *word != flag);
    words.len() < count
}

/// Takes the flags of a binary out of the words. The rest are options with values.
fn take_kind<'a>(words: &[&'a str]) -> (Kind, Vec<&'a str>) {
    let mut rest = words.to_vec();
    let edition = if take_flag(&mut rest, "--client") { Edition::Client } else { Edition::Full };
    let is_trial = take_flag(&mut rest, "--trial");
    (Kind { edition, is_trial }, rest)
}

/// Reads the words after `static`.
pub fn parse_static(words: &[&str]) -> Option<Request> {
    let (kind, rest) = take_kind(words);
    let [to] = crate::options(&rest, ["--to"])?;
    Some(Request::Static { kind, to: to.map(PathBuf::from) })
}

/// Reads the words after `release`.
pub fn parse_release(words: &[&str]) -> Option<Request> {
    if let ["check", release, rest @ ..] = words {
        let [key] = crate::options(rest, ["--key"])?;
        return Some(Request::Check { release: PathBuf::from(release), key: key.map(PathBuf::from) });
    }
    let (kind, mut rest) = take_kind(words);
    let is_task = take_flag(&mut rest, "--as-task");
    let [binary, key, to] =
        crate::options(&rest, ["--binary", "--key", "--to"])?.map(|one| one.map(PathBuf::from));
    // Nobody knows the origin of a binary that exists already: no task made it, and no provenance can be signed.
    let is_valid = binary.is_none() || !is_task && key.is_none();
    is_valid.then_some(Request::Release { kind, is_task, binary, key, to })
}

/// An empty directory. Files of somebody else stay.
fn empty_directory(path: &Path) -> Result<(), String> {
    create_directory(path)?;
    let mut entries =
        fs::read_dir(path).map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
    match entries.next() {
        None => Ok(()),
        Some(_) => Err(format!("{} is not empty: remove it, or name another directory", path.display())),
    }
}

/// Removes an earlier release, unless it has an input of this one.
fn remove_earlier<'a>(release: &Path, inputs: impl IntoIterator<Item = &'a Path>) -> Result<(), String> {
    let Ok(release) = release.canonicalize() else { return Ok(()) };
    for input in inputs {
        if input.canonicalize().is_ok_and(|path| path.starts_with(&release)) {
            let input = input.display();
            return Err(format!(
                "{input} lies in the release that this one replaces: copy it elsewhere, or use --to"
            ));
        }
    }
    fs::remove_dir_all(&release).map_err(|error| format!("{} cannot be removed: {error}", release.display()))
}

/// Paths and digests of all files below a directory, in ascending order.
fn artifacts(release: &Path) -> Result<Vec<Artifact>, String> {
    let (mut found, mut open) = (BTreeMap::new(), vec![release.to_owned()]);
    while let Some(directory) = open.pop() {
        let entries = fs::read_dir(&directory)
            .map_err(|error| format!("{} cannot be read: {error}", directory.display()))?;
        for entry in entries.flatten() {
            let path = entry.path();
            if path.is_dir() {
                open.push(path);
                continue;
            }
            let name = path.strip_prefix(release).unwrap_or(&path).to_string_lossy().into_owned();
            found.insert(name, sha256(&read(&path)?));
        }
    }
    Ok(found.into_iter().collect())
}

fn release(
    kind: Kind,
    is_task: bool,
    given: Option<&Path>,
    key: Option<&Path>,
    to: Option<&Path>,
) -> Result<(), String> {
    let source = source::read_source()?;
    if !source.is_clean && given.is_none() {
        return Err("the checkout has changes that its commit lacks: commit or remove them first, and keep a key outside of it".to_owned());
    }
    let usual = target_directory()?.join("artifacts").join(kind.edition.name());
    if to.is_none() {
        remove_earlier(&usual, given.into_iter().chain(key))?;
    }
    let to = to.unwrap_or(&usual);
    empty_directory(to)?;
    // The task's command runs in another directory.
    let to = &fs::canonicalize(to).map_err(|error| format!("{} cannot be read: {error}", to.display()))?;
    let begun = now()?;
    let directory = to.join(BINARIES);
    let binary = match given {
        Some(given) => {
            check_static(given)?;
            create_directory(&directory)?;
            let binary = directory.join("grey");
            fs::copy(given, &binary)
                .map_err(|error| format!("{} cannot be copied: {error}", given.display()))?;
            binary
        }
        None if is_task => task::build(kind, &source, to, BINARIES)?,
        None => binary::build(kind, &directory)?,
    };
    let finished = now()?;
    let version = text_of(Command::new(&binary).arg("--version"))?;
    let version = version.split_whitespace().last().unwrap_or_default();

    let mut bill = bill_of(&json!(crates(&binary)?), &sha256(&read(&binary)?), &source.time)?;
    bill["components"].as_array_mut().into_iter().for_each(|listed| listed.push(image::roots_component()));
    write(&to.join(BILL), format!("{bill:#}\n").as_bytes())?;
    let name = kind.edition.name();
    let image = format!("{name}-{version}-{}.oci.tar", image::architecture());
    image::write_image(&to.join(image), &binary, name, version, &source)?;
    // The package has units of servers and workers.
    if kind.edition == Edition::Full {
        package(Some(&binary), Some(to), Some(source.time_s))?;
    }
    if given.is_none() {
        let cluster = match is_task {
            true => task::parsed(&to.join(task::ROOT))?["cluster"].as_str().map(str::to_owned),
            false => None,
        };
        let build = Build { kind, source: &source, begun, finished, cluster };
        let statement = provenance::statement(&build, &artifacts(to)?)?;
        match key {
            Some(key) => {
                let envelope = provenance::sign(&statement, key)?;
                write(&to.join(SIGNED_PROVENANCE), format!("{envelope}\n").as_bytes())?;
            }
            None => write(&to.join(PROVENANCE), format!("{statement:#}\n").as_bytes())?,
        }
    } else {
        println!("no provenance: nobody knows here which sources made {}", binary.display());
    }
    let sums: String = artifacts(to)?.iter().map(|(name, digest)| format!("{digest}  {name}\n")).collect();
    write(&to.join(CHECKSUMS), sums.as_bytes())?;
    check::check(to, None)?;
    println!("{}", to.display());
    Ok(())
}

pub fn run_request(request: &Request) -> Result<(), String> {
    match request {
        Request::Static { kind, to } => {
            let to = match to {
                Some(to) => to.clone(),
                None => target_directory()?.join("static").join(kind.edition.name()),
            };
            println!("{}", binary::build(*kind, &to)?.display());
            Ok(())
        }
        Request::Release { kind, is_task, binary, key, to } => {
            release(*kind, *is_task, binary.as_deref(), key.as_deref(), to.as_deref())
        }
        Request::Check { release, key } => check::check(release, key.as_deref()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_built_here_or_as_task_or_from_a_binary() {
        let parse = |line: &str| parse_release(&line.split_whitespace().collect::<Vec<_>>());
        let built = Request::Release {
            kind: Kind { edition: Edition::Client, is_trial: false },
            is_task: true,
            binary: None,
            key: Some(PathBuf::from("key.pem")),
            to: None,
        };
        assert_eq!(parse("--as-task --key key.pem --client"), Some(built));
        assert_eq!(parse("check out"), Some(Request::Check { release: PathBuf::from("out"), key: None }));
        for line in [
            "--as-task --binary grey",
            "--key key.pem --binary grey",
            "--binary",
            "check",
            "check out --client",
            "now",
        ] {
            assert_eq!(parse(line), None, "{line}");
        }
        assert!(parse_static(&["--client", "--to", "out"]).is_some());
        assert_eq!(parse_static(&["--binary", "grey"]), None);
    }

    #[test]
    fn directory_with_files_is_refused() {
        let directory = std::env::temp_dir().join(format!("grey-release-{}", std::process::id()));
        empty_directory(&directory).unwrap();
        fs::write(directory.join("letter"), "").unwrap();
        assert!(empty_directory(&directory).unwrap_err().contains("is not empty"));
        let letter = directory.join("letter");
        assert!(remove_earlier(&directory, [letter.as_path()]).is_err() && letter.exists());
        remove_earlier(&directory, []).unwrap();
        assert!(!directory.exists());
    }
}
