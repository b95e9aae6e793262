//! Proofs of real clusters before 2 verifiers: `grey verify`, and `proofs/verifier.py`, which was written from the page
//! `docs/reference/proof-format.md` alone. The page is sufficient as long as both say the same.

pub(crate) mod alterations;
mod verdicts;

use std::path::{Path, PathBuf};
use std::process::Command;

use alterations::{Altered, alterations};
use grey_proof::provenance::{BundleEntry, BundleReader};
use grey_proof::{Evidence, Proof, RootFile};
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Home, Ran, require, wait_until};
use serde_json::Value;

const VERIFIER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/proofs/verifier.py");
const BUNDLE_VERIFIER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/proofs/bundle_verifier.py");
/// A file name for the proof of a task with outputs, and one for the proof of a task between others.
const PROOFS: [&str; 2] = ["single.json", "array.json"];

/// Both verifiers in a directory with `root.json`.
struct Verifiers {
    home: Home,
}

impl Verifiers {
    /// `None` without Python.
    fn new(root: &[u8]) -> Option<Verifiers> {
        require("python3").then_some(())?;
        let home = Home::new();
        std::fs::write(home.path("root.json"), root).unwrap();
        Some(Verifiers { home })
    }

    /// The refusals of the Python program, `None` for each file that holds.
    fn python(&self, options: &[&str], files: &[PathBuf]) -> Vec<Option<String>> {
        self.python_program(VERIFIER, options, files)
    }

    fn python_program(&self, program: &str, options: &[&str], files: &[PathBuf]) -> Vec<Option<String>> {
        let mut command = Command::new("python3");
        command.arg(program).arg("--root").arg(self.home.path("root.json")).args(options).args(files);
        let ran = Ran::of(command.env("PYTHONDONTWRITEBYTECODE", "1").output().unwrap());
        assert!(ran.status <= 1 && ran.errors.is_empty(), "{}", ran.errors);
        let lines: Vec<Value> = ran.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines.len(), files.len());
        assert_eq!(ran.status == 0, lines.iter().all(|line| line["holds"] == true));
        lines.iter().map(|line| line["refusal"].as_str().map(str::to_owned)).collect()
    }

    /// Whether `grey` accepts a file.
    fn grey(&self, command: &[&str], file: &Path) -> bool {
        let ran = self.home.grey(&[command, &["--root", "root.json", file.to_str().unwrap()]].concat());
        assert!(ran.status <= 1, "{}", ran.errors);
        ran.status == 0
    }

    /// Checks that both verifiers accept a proof, and that they agree about every alteration of it.
    fn assert_agreement(&self, proof: &Path) {
        let bytes = std::fs::read(proof).unwrap();
        assert!(self.grey(&["verify"], proof), "{}", proof.display());
        assert_eq!(self.python(&[], &[proof.to_path_buf()]), [None], "{}", proof.display());
        let root = RootFile::decode(&std::fs::read(self.home.path("root.json")).unwrap()).unwrap();
        let altered = alterations(&serde_json::from_slice(&bytes).unwrap());
        assert!(altered.len() > 200, "only {} alterations", altered.len());
        let directory = tempfile::tempdir_in(self.home.path("")).unwrap();
        let write = |(number, altered): (usize, &Altered)| {
            let path = directory.path().join(format!("{number}.json"));
            std::fs::write(&path, altered.document.to_string()).unwrap();
            path
        };
        let files: Vec<PathBuf> = altered.iter().enumerate().map(write).collect();
        let said = self.python(&[], &files);
        for ((altered, file), refusal) in altered.iter().zip(&files).zip(said) {
            // A certificate of an issuer that is there twice changes nothing.
            let is_harmless = altered.name.starts_with("/issuers repeats");
            assert_eq!(refusal.is_none(), is_harmless, "Python: {}: {refusal:?}", altered.name);
            assert_eq!(holds(&root, file), is_harmless, "grey verify: {}", altered.name);
        }
    }
}

/// Whether `grey verify` accepts a file. A process for each of some 2,000 files would take a minute, so this calls the
/// functions of the command.
fn holds(root: &RootFile, file: &Path) -> bool {
    let proof = Proof::decode(&std::fs::read(file).unwrap());
    proof.is_ok_and(|proof| proof.verify(root, &Evidence::default()).holds())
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
fn python_verifier_and_grey_verify_agree_on_altered_proofs_of_local_cluster() {
    let home = Home::new();
    prove(&|arguments| home.grey(arguments), &home.path(""));
    let Some(verifiers) = Verifiers::new(&std::fs::read(home.path("root.json")).unwrap()) else { return };
    PROOFS.iter().for_each(|proof| verifiers.assert_agreement(&home.path(proof)));
}

#[test]
fn python_verifier_and_grey_verify_agree_on_altered_proofs_of_founded_cluster() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    prove(&|arguments| cluster.grey(arguments), &cluster.path(""));
    let Some(verifiers) = Verifiers::new(&std::fs::read(cluster.path("root.json")).unwrap()) else { return };
    let proof: Value = serde_json::from_slice(&std::fs::read(cluster.path(PROOFS[1])).unwrap()).unwrap();
    assert!(proof["issuers"].is_array(), "a founded cluster has an issuing key");
    verifiers.assert_agreement(&cluster.path(PROOFS[1]));
}

#[test]
fn python_verifier_accepts_published_proofs_with_their_quorum() {
    let published = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/formats/grey-proof/tests/published");
    for (name, signed) in [("one", 1), ("three", 3)] {
        let directory = published.join(name);
        let Some(verifiers) = Verifiers::new(&std::fs::read(directory.join("root.json")).unwrap()) else {
            return;
        };
        let proof = [directory.join("proof.json")];
        let asking = |quorum: i32| verifiers.python(&["--quorum", &quorum.to_string()], &proof);
        assert_eq!(asking(signed), [None]);
        assert!(asking(signed + 1)[0].as_ref().unwrap().contains("are required"));
    }
}

#[test]
fn python_verifier_and_grey_verify_agree_on_altered_published_proofs_of_both_versions() {
    let published = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/formats/grey-proof/tests/published");
    for name in ["one", "version-2"] {
        let directory = published.join(name);
        let Some(verifiers) = Verifiers::new(&std::fs::read(directory.join("root.json")).unwrap()) else {
            return;
        };
        verifiers.assert_agreement(&directory.join("proof.json"));
    }
}

#[test]
fn python_verifier_and_grey_verify_agree_on_altered_manifests_of_published_bundle() {
    let published =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/formats/grey-proof/tests/published/bundle");
    let Some(verifiers) = Verifiers::new(&std::fs::read(published.join("root.json")).unwrap()) else {
        return;
    };
    let bundle = published.join("job.bundle");
    assert!(verifiers.grey(&["verify"], &bundle));
    assert_eq!(verifiers.python_program(BUNDLE_VERIFIER, &[], std::slice::from_ref(&bundle)), [None]);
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
                let (line, path) = (document.to_string(), verifiers.home.path(&files.len().to_string()));
                std::fs::write(&path, [&lines[..at], &[&line], &lines[at + 1..]].concat().join("\n"))
                    .unwrap();
                let of_items = if line_of_items { " of items" } else { "" };
                names.push(format!("line {at}: {name}{of_items}"));
                files.push(path);
            }
        }
    }
    assert!(files.len() > 150, "only {} alterations", files.len());
    let said = verifiers.python_program(BUNDLE_VERIFIER, &[], &files);
    for ((name, file), refusal) in names.iter().zip(&files).zip(said) {
        // Inputs are a set, and an item is also among the files of more tasks.
        let is_harmless = ["/files repeats", "/tasks repeats", "/0/1 is incremented of items"]
            .iter()
            .any(|part| name.contains(part));
        assert_eq!(refusal.is_none(), is_harmless, "Python: {name}: {refusal:?}");
        assert_eq!(verifiers.grey(&["verify"], file), is_harmless, "grey verify: {name}");
    }
}

#[test]
fn python_verifier_and_grey_verify_refuse_contradictions_and_every_altered_verdict() {
    let published = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("crates/formats/grey-proof/tests/published/verdicts/owners");
    let root = std::fs::read(published.join("root.json")).unwrap();
    let Some(verifiers) = Verifiers::new(&root) else { return };
    let bundles = ["reproduced.bundle", "contradicted.bundle"].map(|name| published.join(name));
    let said = verifiers.python_program(BUNDLE_VERIFIER, &[], &bundles);
    assert_eq!(said, [None, Some("the result is contradicted".to_owned())]);

    let (text, mut reader) =
        (Ran::of(Command::new("zcat").arg(&bundles[0]).output().unwrap()).text, BundleReader::default());
    let proof = text.lines().find_map(|line| match reader.read(line.as_bytes()).unwrap() {
        Some(BundleEntry::Task(task)) => task.proof,
        _ => None,
    });
    let mut proof = serde_json::to_value(proof.unwrap()).unwrap();
    let mut altered = alterations(&proof["verdicts"][0]);
    assert!(altered.len() > 50, "only {} alterations", altered.len());
    altered.push(Altered { name: "unchanged".to_owned(), document: proof["verdicts"][0].clone() });
    let files = Vec::from_iter(altered.iter().enumerate().map(|(number, altered)| {
        let path = verifiers.home.path(&number.to_string());
        proof["verdicts"][0] = altered.document.clone();
        std::fs::write(&path, proof.to_string()).unwrap();
        path
    }));
    let root = RootFile::decode(&root).unwrap();
    for ((Altered { name, .. }, file), refusal) in
        altered.iter().zip(&files).zip(verifiers.python(&[], &files))
    {
        assert_eq!([refusal.is_none(), holds(&root, file)], [name == "unchanged"; 2], "{name}: {refusal:?}");
    }
}

#[test]
fn python_verifier_and_grey_audit_verify_agree_on_altered_exports() {
    let home = Home::new();
    assert_eq!(home.grey(&["tenant", "create", "a"]).status, 0);
    assert_eq!(home.grey(&["run", "--", "true"]).status, 0);
    assert_eq!(home.grey(&["tenant", "create", "b"]).status, 0);
    let exported = home.grey(&["audit", "export"]);
    assert_eq!(exported.status, 0, "{}", exported.errors);
    let Some(verifiers) = Verifiers::new(&home.grey(&["cluster", "root"]).stdout) else { return };
    let lines: Vec<Value> = exported.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let write = |name: String, lines: &[Value]| {
        let text: Vec<String> = lines.iter().map(Value::to_string).collect();
        let path = verifiers.home.path(&name);
        std::fs::write(&path, text.join("\n")).unwrap();
        path
    };
    let whole = write("whole".to_owned(), &lines);
    assert_eq!(verifiers.python(&["--audit"], std::slice::from_ref(&whole)), [None]);
    assert!(verifiers.grey(&["audit", "verify"], &whole));
    // The header and the last record stand for all lines.
    for line in [0, lines.len() - 1] {
        let altered = alterations(&lines[line]);
        let write = |(number, altered): (usize, &Altered)| {
            let mut lines = lines.clone();
            lines[line] = altered.document.clone();
            write(format!("{line}-{number}"), &lines)
        };
        let files: Vec<PathBuf> = altered.iter().enumerate().map(write).collect();
        for ((altered, file), refusal) in
            altered.iter().zip(&files).zip(verifiers.python(&["--audit"], &files))
        {
            assert!(refusal.is_some(), "Python: line {line}: {}", altered.name);
            assert!(!verifiers.grey(&["audit", "verify"], file), "grey: line {line}: {}", altered.name);
        }
    }
}

#[test]
fn verifiers_read_files_that_windows_has_saved() {
    let home = Home::new();
    for _ in 0..2 {
        assert_eq!(home.grey(&["run", "--proof", "proof.json", "--", "true"]).status, 0);
    }
    assert_eq!(home.grey(&["tenant", "usage", "--proofs", "bill.jsonl"]).status, 0);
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
