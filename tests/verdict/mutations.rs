//! Every single change to a bundle, to the inputs and to the results. The strict verifier has to refuse it.
//!
//! `GREY_TEST_EXHAUSTIVE=1` tries all changes. Otherwise, each kind of change is tried on one line of its kind.

use std::collections::BTreeSet;

use grey_proof::Digest;
use grey_testkit::Home;
use grey_testkit::cluster::TestCluster;
use grey_testkit::image::image;
use grey_testkit::user::{User, assert_has};
use serde_json::{Value, json};

use super::EXPORT;
use crate::proofs::alterations::{Altered, alterations};

const VERIFY: &str =
    "exec grey verify --strict --json --root root.json --task-file p/job.toml --results results";

/// The changes that may pass, by parts of their names, each with its reason. The verdict must then be the same.
const HARMLESS: &[(&[&str], &str)] = &[
    (
        &["line", "directory"],
        "the signed digest covers a directory, and its entries only name the file that differs",
    ),
    (&["lines", "tasks keep their order"], "the lines that tasks share have no order"),
    (&["lines", "another page of its job"], "tasks ascend within a page, and pages have no order"),
    (&["deleted; an earlier one is equal"], "each page of a bundle repeats the header and the shared lines"),
    (&["given/files repeats"], "inputs are a set"),
    (&["given/files swaps"], "inputs are a set"),
    (&["/sources swaps"], "each source has its own path"),
    (&["/issuers repeats"], "certificates are a set"),
    (&["/signatures repeats"], "signatures are a set"),
    (
        &["hit", "/task/id is incremented"],
        "the proof of a cache hit names another task, so its own number is a label",
    ),
    (&["directory", "an earlier one is equal"], "the lines of a complete directory are skipped"),
    (&["build", "/task/id"], "a build can be a cache hit, so its own number is a label"),
    (&["build", "/task/name"], "a build is found by its layer, and its name is not shown"),
    (&["file=", "/stderr;"], "standard error is no result, and the verdict says so"),
    (&["file=", ".json; rm "], "result.json and proof.json only repeat the bundle"),
    (&["file=", ".json; chmod "], "these files are never run"),
    (&["file=", "/stdout; chmod "], "standard output has no mode"),
];

/// An array with cache hits, one over its files, one that follows by item, a task that resumes, and `after_any`.
const PIPELINE: &str = r#"version = 2
[[task]]
name = "clean"
cache = true
each = { files = "samples/*" }
inputs = ["clean.sh", "table"]
env = { MODE = "fast" }
command = ["sh", "clean.sh", "{}"]
outputs = ["{/}"]
[[task]]
name = "count"
each = { from = "clean", index = true }
command = ["sh", "-c", 'wc -c < $GREY_ITEM > $GREY_OUT/n']
outputs = ["n"]
[[task]]
name = "label"
each = { after = "count" }
inputs = [{ from = "count" }]
command = ["cp", "count/n", "{}.n"]
outputs = ["{}.n"]
[[task]]
name = "train"
project = "code"
resume = true
retries = 1
command = ["sh", "train.sh"]
outputs = ["model"]
[[task]]
name = "sum"
after_any = ["label"]
inputs = [{ from = "label" }, { from = "train" }]
command = ["sh", "-c", 'cat label/* train/* > $GREY_OUT/total']
outputs = ["total"]
"#;

const FILES: &str = r#"cd p; mkdir samples code; echo 1 > samples/a; echo 22 > samples/b; echo t > table
    echo 'cp $1 $GREY_OUT' > clean.sh; echo 'echo x >> $GREY_OUT/model; cd $GREY_STATE; touch 1.done; [ -e last ]' > code/train.sh"#;

const WITH_IMAGE: &str = r#"version = 1
[[task]]
name = "note"
each = ["a", "b"]
image = "image.tar"
command = ["/bin/sh", "-c", 'echo $GREY_ITEM; echo $GREY_ITEM > $GREY_OUT/note']
outputs = ["note"]
"#;

/// A change, as the text that replaces each of some lines.
struct Mutation {
    name: String,
    lines: Vec<(usize, String)>,
}

fn kind_of(line: &Value) -> &str {
    let own = &line["task"]["attempt"]["v3"]["statement"]["predicate"]["attempt"]["task_id"];
    match line.as_object().unwrap().keys().next().unwrap().as_str() {
        "task" if *own != line["task"]["id"] => "hit",
        "task" if line["task"]["name"].as_str().unwrap().starts_with("environment: ") => "build",
        "job_id" | "type" => "header",
        kind => kind,
    }
}

/// Each value of a document with its JSON pointer.
fn fields(value: &Value, pointer: String) -> Vec<(String, &Value)> {
    let members = value.as_object().into_iter().flatten().map(|(name, member)| (name.clone(), member));
    let elements =
        value.as_array().into_iter().flatten().enumerate().map(|(at, element)| (at.to_string(), element));
    let below = members.chain(elements).flat_map(|(name, inner)| fields(inner, format!("{pointer}/{name}")));
    below.chain([(pointer.clone(), value)]).collect()
}

fn with(line: &Value, pointer: &str, value: &Value) -> String {
    let mut line = line.clone();
    *line.pointer_mut(pointer).unwrap() = value.clone();
    line.to_string()
}

fn mutations(lines: &[Value]) -> Vec<Mutation> {
    let mut all = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let kind = kind_of(line);
        let mut add =
            |change: String, lines| all.push(Mutation { name: format!("{kind} {at}: {change}"), lines });
        let again = if lines[..at].contains(line) { "; an earlier one is equal" } else { "" };
        add(format!("the line is deleted{again}"), vec![(at, String::new())]);
        add("the line comes twice".to_owned(), vec![(at, format!("{line}\n{line}"))]);
        let later = || lines.iter().enumerate().skip(at + 1).filter(|(_, other)| *other != line);
        for (there, other) in later() {
            let is_task = |line: &&Value| line.get("task").is_some();
            let reorders =
                (is_task(&line) || is_task(&other)) && lines[at..=there].iter().filter(is_task).count() > 1;
            let tasks = match reorders {
                false => "; the tasks keep their order",
                true if lines[at..=there].contains(&lines[0]) => "; a task moves to another page of its job",
                true => "",
            };
            add(
                format!("it swaps lines with {} {there}{tasks}", kind_of(other)),
                vec![(at, other.to_string()), (there, line.to_string())],
            );
        }
        for Altered { name, document } in alterations(line) {
            add(name + again, vec![(at, document.to_string())]);
        }
        for (pointer, value) in
            fields(line, String::new()).into_iter().filter(|(pointer, _)| !pointer.is_empty())
        {
            let differing = later().find_map(|(there, other)| {
                Some((there, other, other.pointer(&pointer).filter(|its| *its != value)?))
            });
            // A swap of the only member of 2 lines is a swap of these lines.
            if let Some((there, other, its)) = differing.filter(|_| pointer != format!("/{kind}")) {
                add(
                    format!("{pointer} is swapped with that of {there}"),
                    vec![(at, with(line, &pointer, its)), (there, with(other, &pointer, value))],
                );
            }
            let elements = value.as_array().cloned().unwrap_or_default();
            for second in (1..elements.len()).filter(|second| elements[second - 1] != elements[*second]) {
                let mut elements = elements.clone();
                elements.swap(second - 1, second);
                add(
                    format!("{pointer} swaps element {second}"),
                    vec![(at, with(line, &pointer, &elements.into()))],
                );
            }
        }
    }
    all
}

/// One change of each kind, and of these one in `stride`. `tests/proofs.rs` tries the fields of a proof, so fewer do here.
fn sample(mut all: Vec<Mutation>, stride: u8) -> Vec<Mutation> {
    if std::env::var_os("GREY_TEST_EXHAUSTIVE").is_none() {
        let mut seen = BTreeSet::new();
        all.sort_by_cached_key(|one| Digest::of(one.name.as_bytes()));
        all.retain(|one| {
            let kind = one.name.replace(|letter: char| letter.is_ascii_digit(), "");
            let is_of_proof = ["/attempt/", "/report", "/certificate", "/checkpoint"]
                .iter()
                .any(|part| kind.contains(part));
            Digest::of(kind.as_bytes()).0[0].is_multiple_of(if is_of_proof { 16 * stride } else { stride })
                && seen.insert(kind)
        });
    }
    all
}

/// A script for each added, removed and changed file. `inputs` are files and directories.
fn changes_of_files(user: &impl User, inputs: &str) -> Vec<String> {
    let mut scripts = Vec::new();
    for file in user.runs(&format!("find {inputs} results -type f")).lines() {
        let changes = ["rm $file", "echo x >> $file", "mv $file $file.old", "chmod +x $file"];
        // An image is only read.
        let changes = changes.into_iter().take(if file.ends_with(".tar") { 3 } else { 4 });
        scripts.extend(changes.map(|change| format!("file={file}; {change}")));
    }
    for directory in user.runs(&format!("find {inputs} results -type d")).lines() {
        scripts.extend([format!("echo 1 > {directory}/new"), format!("rm -r {directory}")]);
    }
    scripts
}

/// With `is_committed`, the verifier reads the last commit of `p`, and each change of a file is committed.
fn assert_each_is_refused(user: &impl User, inputs: &str, stride: u8, is_committed: bool) {
    let verify = if is_committed { format!("{VERIFY} --commit HEAD") } else { VERIFY.to_owned() };
    let commit = if is_committed { "git -C p add -A; git -C p commit -qm 2 --allow-empty" } else { "" };
    user.runs(&format!("{EXPORT}; mkdir kept; cp -a p results kept"));
    let verdict = user.runs(&format!("{verify} job.bundle"));
    let lines: Vec<Value> =
        user.runs("zcat job.bundle").lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let (mut passed, mut tried, mut harmless) = (Vec::new(), 0, 0);
    let mut check = |name: String, script: String| {
        let ran = user.tries(&script);
        let is_harmless = HARMLESS.iter().any(|(parts, _)| parts.iter().all(|part| name.contains(part)));
        match ran.status {
            0 if is_harmless && ran.text == verdict => harmless += 1,
            1 | 2 if !ran.errors.contains("panicked") => {}
            status => passed.push(format!("{name}: status {status}")),
        }
        tried += 1;
    };
    let texts = Vec::from_iter(lines.iter().map(Value::to_string));
    user.writes("changed", texts.join("\n"));
    assert_eq!(user.runs(&format!("{verify} changed")), verdict);
    for Mutation { name, lines } in sample(mutations(&lines), stride) {
        let mut texts = texts.clone();
        lines.into_iter().for_each(|(at, text)| texts[at] = text);
        texts.retain(|text| !text.is_empty());
        user.writes("changed", texts.join("\n"));
        check(name, format!("{verify} changed"));
    }
    for script in changes_of_files(user, inputs) {
        user.runs(&format!("rm -rf p results; cp -a kept/* .; {script}\n{commit}"));
        check(script, format!("{verify} job.bundle"));
    }
    assert!(
        passed.is_empty(),
        "{} of {tried} changes were not refused:\n{}",
        passed.len(),
        passed.join("\n")
    );
    assert!(tried > 50 && harmless < tried / 4, "{harmless} of {tried} changes were harmless");
    eprintln!("{tried} changes, of which {harmless} were harmless");
}

#[test]
fn strict_verifier_refuses_each_change_of_a_pipeline() {
    let home = Home::new();
    home.writes("p/job.toml", PIPELINE);
    home.runs(FILES);
    home.runs("grey submit p/job.toml --wait; echo 333 > p/samples/b; grey submit p/job.toml --wait --results results");
    assert_has(
        &home.runs(&format!("{EXPORT}; grey verify job.bundle")),
        &["1 from the cache", "a checkpoint"],
    );
    assert_each_is_refused(&home, "p/samples p/code p/clean.sh p/table", 1, false);
}

#[test]
fn strict_verifier_refuses_each_change_of_an_array_with_an_image() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    if !cluster.isolates_fully() {
        return;
    }
    cluster.writes("p/job.toml", WITH_IMAGE);
    cluster.writes("p/image.tar", image(&json!({})));
    cluster.runs("grey submit p/job.toml --wait --results results");
    assert_each_is_refused(&cluster, "p/image.tar", 4, false);
}

#[test]
fn strict_verifier_refuses_each_change_of_a_commit_and_its_environment() {
    let Some((author, _index)) = super::study::author() else { return };
    author.exits(0, &format!("{}; git clone -q . ../p; cp .git/config ../p/.git", super::study::SUBMIT));
    assert_each_is_refused(&author.home, "p/data/*.csv p/study p/fit.py p/uv.lock p/pyproject.toml", 2, true);
}
