//! `grey verify` against every altered value of real and published proofs. The tests of `clients/go/proof` do the same
//! with an independent reader. For audit exports, that reader is `proofs/audit_verifier.py`.

pub(crate) mod alterations;
mod verdicts;

use std::path::{Path, PathBuf};
use std::process::Command;

use alterations::{Altered, alterations};
use grey_proof::provenance::{BundleEntry, BundleReader};
use grey_proof::{Evidence, Proof, RootFile};
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Home, Ran, require, wait_until};
use serde_json::Value;

const AUDIT_VERIFIER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/proofs/audit_verifier.py");
/// A file name for the proof of a task with outputs, and one for the proof of a task between others.
const PROOFS: [&str; 2] = ["single.json", "array.json"];

fn published(name: &str) -> PathBuf {
    grey_testkit::repository().join("crates/formats/grey-proof/tests/published").join(name)
}

fn root_in(directory: &Path) -> RootFile {
    RootFile::decode(&std::fs::read(directory.join("root.json")).unwrap()).unwrap()
}

/// Whether a command of `grey` accepts a file under the root file of a directory.
fn accepts(home: &Home, command: &[&str], directory: &Path, file: &Path) -> bool {
    let mut command = home.command(command);
    let ran = Ran::of(command.arg("--root").arg(directory.join("root.json")).arg(file).output().unwrap());
    assert!(ran.status <= 1, "{}", ran.errors);
    ran.status == 0
}

/// Whether `grey verify` accepts a proof. A process for each of some 2,000 files would take a minute, so this calls the
/// functions of the command.
fn holds(root: &RootFile, proof: &Value) -> bool {
    let proof = Proof::decode(proof.to_string().as_bytes());
    proof.is_ok_and(|proof| proof.verify(root, &Evidence::default()).holds())
}

/// Checks that a proof in a directory with `root.json` holds, and that no alteration of it does.
fn assert_alterations_are_refused(directory: &Path, name: &str) {
    let file = directory.join(name);
    assert!(accepts(&Home::new(), &["verify"], directory, &file), "{}", file.display());
    let root = root_in(directory);
    let altered = alterations(&serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap());
    assert!(altered.len() > 200, "only {} alterations", altered.len());
    for Altered { name, document } in altered {
        // A certificate of an issuer that is there twice changes nothing.
        let is_harmless = name.starts_with("/issuers repeats");
        assert_eq!(holds(&root, &document), is_harmless, "{name}");
    }
}

/// Whether the Python program accepts each audit export, under the root file of a home.
fn python_accepts(home: &Home, files: &[PathBuf]) -> Vec<bool> {
    let mut command = Command::new("python3");
    command.arg(AUDIT_VERIFIER).arg("--root").arg(home.path("root.json")).args(files);
    let ran = Ran::of(command.output().unwrap());
    assert!(ran.status <= 1 && ran.errors.is_empty(), "{}", ran.errors);
    let lines: Vec<Value> = ran.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), files.len());
    lines.iter().map(|line| line["holds"] == true).collect()
}

/// Creates the proofs with `grey`, which runs the binary as a client of a cluster.
fn prove(grey: &dyn Fn(&[&str]) -> Ran, directory: &Path) {
    let path = |name: &str| directory.join(name).to_str().unwrap().to_owned();
    let done = |arguments: &[&str], status: i32| {
        let ran = grey(arguments);
        assert_eq!(ran.status, status, "{}", ran.errors);
        ran
    };
    std::fs::write(path("root.json"), done(&["cluster", "root"], 0).stdout).unwrap();
    let script = "printf out; printf a > $GREY_OUT/a; printf b > $GREY_OUT/b; exit 3";
    let (single, results) = (path(PROOFS[0]), path("results"));
    done(&["run", "--proof", &single, "--out", "*", "--results", &results, "--", "sh", "-c", script], 3);
    let job = serde_json::json!({ "version": 1, "task": [{ "executor": "noop", "count": 50 }] });
    std::fs::write(path("job.json"), job.to_string()).unwrap();
    done(&["submit", "--wait", &path("job.json")], 0);
    done(&["task", "proof", "t30", "--out", &path(PROOFS[1])], 0);
    let proof: Value = serde_json::from_slice(&std::fs::read(path(PROOFS[1])).unwrap()).unwrap();
    assert_eq!(proof["type"], "urn:grey:proof:v2");
    for member in [&proof["leaf"], &proof["log"]] {
        assert!(!member["path"].as_array().unwrap().is_empty(), "the alterations lack a path");
    }
}

#[test]
fn grey_verify_refuses_altered_proofs_of_local_cluster() {
    let home = Home::new();
    prove(&|arguments| home.grey(arguments), &home.path(""));
    for proof in PROOFS {
        assert_alterations_are_refused(&home.path(""), proof);
    }
}

#[test]
fn grey_verify_refuses_altered_proofs_of_founded_cluster() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    prove(&|arguments| cluster.grey(arguments), &cluster.path(""));
    let proof: Value = serde_json::from_slice(&std::fs::read(cluster.path(PROOFS[1])).unwrap()).unwrap();
    assert!(proof["issuers"].is_array(), "a founded cluster has an issuing key");
    assert_alterations_are_refused(&cluster.path(""), PROOFS[1]);
}

#[test]
fn grey_verify_refuses_altered_published_proofs_of_both_versions() {
    for name in ["one", "version-2"] {
        assert_alterations_are_refused(&published(name), "proof.json");
    }
}

#[test]
fn grey_verify_refuses_altered_manifests_of_published_bundle() {
    let home = Home::new();
    let directory = published("bundle");
    let bundle = directory.join("job.bundle");
    assert!(accepts(&home, &["verify"], &directory, &bundle));
    let text = Ran::of(Command::new("zcat").arg(&bundle).output().unwrap()).text;
    let lines: Vec<&str> = text.lines().collect();
    // Other tests alter the parts that a bundle shares with proofs.
    let is_new = |name: &str| {
        let of_task = ["/manifest", "/predicateType", "/leaf/salt", "/program_salt", "/inputs/"];
        ["/program/", "/given/", "/sources/"].iter().any(|line| name.starts_with(line))
            || (name.starts_with("/task/") && of_task.iter().any(|part| name.contains(part)))
    };
    let (mut names, mut files) = (Vec::new(), Vec::new());
    for at in lines.len() / 3..lines.len() {
        let line_of_items = lines[at].starts_with(r#"{"sources":[{"path":"","#);
        for Altered { name, document } in alterations(&serde_json::from_str(lines[at]).unwrap()) {
            // `grey verify` reads null as a missing member.
            if is_new(&name) && !name.ends_with("becomes null") {
                let (line, path) = (document.to_string(), home.path(&files.len().to_string()));
                std::fs::write(&path, [&lines[..at], &[&line], &lines[at + 1..]].concat().join("\n"))
                    .unwrap();
                let of_items = if line_of_items { " of items" } else { "" };
                names.push(format!("line {at}: {name}{of_items}"));
                files.push(path);
            }
        }
    }
    assert!(files.len() > 150, "only {} alterations", files.len());
    for (name, file) in names.iter().zip(&files) {
        // Inputs are a set, and an item is also among the files of more tasks.
        let is_harmless = ["/files repeats", "/tasks repeats", "/0/1 is incremented of items"]
            .iter()
            .any(|part| name.contains(part));
        assert_eq!(accepts(&home, &["verify"], &directory, file), is_harmless, "{name}");
    }
}

#[test]
fn grey_verify_refuses_every_altered_verdict() {
    let directory = published("verdicts/owners");
    let text = Ran::of(Command::new("zcat").arg(directory.join("reproduced.bundle")).output().unwrap()).text;
    let mut reader = BundleReader::default();
    let proof = text.lines().find_map(|line| match reader.read(line.as_bytes()).unwrap() {
        Some(BundleEntry::Task(task)) => task.proof,
        _ => None,
    });
    let mut proof = serde_json::to_value(proof.unwrap()).unwrap();
    let root = root_in(&directory);
    assert!(holds(&root, &proof));
    let altered = alterations(&proof["verdicts"][0]);
    assert!(altered.len() > 50, "only {} alterations", altered.len());
    for Altered { name, document } in altered {
        proof["verdicts"][0] = document;
        assert!(!holds(&root, &proof), "{name}");
    }
}

#[test]
fn python_verifier_and_grey_audit_verify_agree_on_altered_exports() {
    if !require("python3") {
        return;
    }
    let home = Home::new();
    home.ok(&["tenant", "create", "a"]);
    home.ok(&["run", "--", "true"]);
    home.ok(&["tenant", "create", "b"]);
    let exported = home.grey(&["audit", "export"]);
    assert_eq!(exported.status, 0, "{}", exported.errors);
    std::fs::write(home.path("root.json"), home.grey(&["cluster", "root"]).stdout).unwrap();
    let lines: Vec<Value> = exported.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let write = |name: String, lines: &[Value]| {
        let text: Vec<String> = lines.iter().map(Value::to_string).collect();
        let path = home.path(&name);
        std::fs::write(&path, text.join("\n")).unwrap();
        path
    };
    let grey_accepts = |file: &Path| accepts(&home, &["audit", "verify"], &home.path(""), file);
    let whole = write("whole".to_owned(), &lines);
    assert!(grey_accepts(&whole));
    assert_eq!(python_accepts(&home, &[whole]), [true]);
    // The header and the last record stand for all lines.
    for line in [0, lines.len() - 1] {
        let altered = alterations(&lines[line]);
        let write = |(number, altered): (usize, &Altered)| {
            let mut lines = lines.clone();
            lines[line] = altered.document.clone();
            write(format!("{line}-{number}"), &lines)
        };
        let files: Vec<PathBuf> = altered.iter().enumerate().map(write).collect();
        for ((altered, file), is_accepted) in altered.iter().zip(&files).zip(python_accepts(&home, &files)) {
            assert!(!is_accepted, "Python: line {line}: {}", altered.name);
            assert!(!grey_accepts(file), "grey: line {line}: {}", altered.name);
        }
    }
}

#[test]
fn verifiers_read_files_that_windows_has_saved() {
    let home = Home::new();
    for _ in 0..2 {
        home.ok(&["run", "--proof", "proof.json", "--", "true"]);
    }
    home.ok(&["tenant", "usage", "--proofs", "bill.jsonl"]);
    let read = |name: &str| (name.to_owned(), std::fs::read_to_string(home.path(name)).unwrap());
    let printed = |name: &str, command: &[&str]| (name.to_owned(), home.grey(command).text);
    let files = [
        read("proof.json"),
        read("bill.jsonl"),
        printed("root.json", &["cluster", "root"]),
        printed("audit.jsonl", &["audit", "export"]),
    ];
    let encodings: [fn(String) -> Vec<u8>; 2] =
        [String::into_bytes, |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect()];
    for encode in encodings {
        for (name, text) in &files {
            std::fs::write(home.path(name), encode(format!("\u{feff}{}", text.replace('\n', "\r\n"))))
                .unwrap();
        }
        for command in
            [&["verify", "proof.json"][..], &["verify", "bill.jsonl"], &["audit", "verify", "audit.jsonl"]]
        {
            let ran = home.grey(&[command, &["--root", "root.json"]].concat());
            assert_eq!(ran.status, 0, "{command:?}: {}{}", ran.text, ran.errors);
        }
    }
}
