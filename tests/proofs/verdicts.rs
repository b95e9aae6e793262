//! The cases of `crates/formats/grey-proof/tests/published/verdicts`, which the Go verifier runs, too. Its README has their form.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

use flate2::read::MultiGzDecoder;
use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran};
use serde::Deserialize;
use serde_json::Value;

const VERDICTS: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/crates/formats/grey-proof/tests/published/verdicts");

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    name: String,
    files: Vec<String>,
    root: Option<String>,
    edits: Vec<Edit>,
    require: BTreeMap<String, Value>,
    refused: Option<String>,
    failed: bool,
    gaps: BTreeSet<String>,
    doors: BTreeSet<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Edit {
    op: String,
    line: String,
    nth: isize,
    member: String,
    value: Value,
}

impl Edit {
    fn apply(&self, lines: &mut Vec<String>) {
        let matches: Vec<usize> = (0..lines.len()).filter(|at| lines[*at].contains(&self.line)).collect();
        let start = if self.nth < 0 { matches.len() } else { 0 };
        let at = start.checked_add_signed(self.nth).and_then(|nth| matches.get(nth));
        let at = *at.unwrap_or_else(|| panic!("only {} lines have {}", matches.len(), self.line));
        match self.op.as_str() {
            "delete" => drop(lines.remove(at)),
            "repeat" => lines.insert(at, lines[at].clone()),
            "insert" => lines.insert(at, self.value.to_string()),
            "append" => lines.push(self.value.to_string()),
            "replace" => lines[at] = lines[at].replace(&self.line, self.value.as_str().unwrap()),
            "swap" => lines.swap(at, *matches.iter().find(|next| **next > at).unwrap()),
            "truncate" => lines.truncate(at),
            _ => lines[at] = self.changed(&lines[at]),
        }
    }

    fn changed(&self, line: &str) -> String {
        let mut document: Value = serde_json::from_str(line).unwrap();
        let (parent, name) = self.member.rsplit_once('/').unwrap();
        match (self.op.as_str(), document.pointer_mut(parent)) {
            ("set", Some(Value::Object(members))) => drop(members.insert(name.into(), self.value.clone())),
            ("unset", Some(Value::Object(members))) => drop(members.remove(name).unwrap()),
            _ => panic!("cannot {} {}", self.op, self.member),
        }
        document.to_string()
    }
}

fn text_of(name: &str) -> String {
    let bytes = std::fs::read(Path::new(VERDICTS).join(name)).unwrap();
    if !name.ends_with(".bundle") {
        return String::from_utf8(bytes).unwrap();
    }
    let mut text = String::new();
    MultiGzDecoder::new(bytes.as_slice()).read_to_string(&mut text).unwrap();
    text
}

fn members(list: &Value, name: &str) -> BTreeSet<String> {
    let elements = list.as_array().into_iter().flatten();
    elements.filter_map(|element| element[name].as_str()).map(str::to_owned).collect()
}

impl Case {
    fn verify(&self, home: &Home, options: &[&str]) -> Ran {
        let mut command = home.command(&["verify", "case", "--json", "--root"]);
        command.arg(Path::new(VERDICTS).join(self.root.as_deref().unwrap_or("root.json"))).args(options);
        for (name, value) in &self.require {
            command.arg(format!("--{name}={}", value.to_string().trim_matches('"')));
        }
        Ran::of(command.output().unwrap())
    }

    /// The verdict of `grey verify`, if it is not the expected one.
    fn wrong_verdict(&self, home: &Home) -> Option<String> {
        let text: String = self.files.iter().map(|name| text_of(name)).collect();
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        self.edits.iter().for_each(|edit| edit.apply(&mut lines));
        std::fs::write(home.path("case"), lines.join("\n")).unwrap();
        if self.failed && self.verify(home, &[]).status != 1 {
            return Some(format!("{}: it holds although its job has failed", self.name));
        }
        let ran = self.verify(home, if self.failed { &["--allow-partial"] } else { &[] });
        let report: Value = serde_json::from_slice(&ran.stdout).unwrap_or_default();
        let reasons = match report.get("checks") {
            Some(checks) => Vec::from_iter(members(checks, "refusal")).join("; "),
            None => format!("{}{}", ran.text, ran.errors),
        };
        let (mut gaps, doors) = (members(&report["gaps"], "kind"), members(&report["open_doors"], "kind"));
        let is_partial = !gaps.is_empty();
        gaps.retain(|kind| kind != "task-file" && kind != "results");
        let is_expected = match &self.refused {
            Some(reason) => ran.status == 1 && report["holds"] != true && reasons.contains(reason),
            None => {
                (ran.status, &gaps, &doors) == (0, &self.gaps, &self.doors)
                    && report["holds"] == true
                    && report["partial"] == is_partial
                    && (self.verify(home, &["--strict"]).status != 0) == is_partial
            }
        };
        let (name, status) = (&self.name, ran.status);
        (!is_expected).then(|| format!("{name}: status {status}, gaps {gaps:?}, doors {doors:?}: {reasons}"))
    }
}

#[test]
fn grey_verify_gives_the_verdicts_of_the_shared_cases() {
    let cases: Vec<Case> = serde_json::from_str(&text_of("cases.json")).unwrap();
    assert!(cases.len() > 50, "only {} cases", cases.len());
    let home = Home::new();
    let wrong: Vec<String> = cases.iter().filter_map(|case| case.wrong_verdict(&home)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
