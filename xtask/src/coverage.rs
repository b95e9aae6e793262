//! Coverage of lines by tests, for the product and for the modules of each workflow.

mod lines;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use self::lines::{Lines, describe, lines_by_file};
use crate::pipeline::Pipeline;
use crate::process::{cargo, output_of, read_text, results, root, run_logged, text_of, write};
use crate::tools::from_conda;

/// The workflows with their targets and modules.
const TABLE: &str = ".ci/coverage";
/// Instrumented tests take about twice as long as others.
const LIMIT: Duration = Duration::from_secs(90 * 60);

/// The stages of a whole run, with their arguments of `cargo test`. Beside `--tests`, Cargo ignores `--test`.
const ALL_TESTS: [(&str, &[&str]); 2] = [("tests", &["--tests"]), ("system", &["--test", "system"])];

/// A workflow's modules.
struct Workflow {
    name: String,
    target_percent: u64,
    modules: Vec<String>,
}

fn parse(table: &str) -> Result<Vec<Workflow>, String> {
    let mut workflows: Vec<Workflow> = Vec::new();
    for (number, line) in table.lines().enumerate() {
        let mut words = line.split_whitespace();
        let Some(name) = words.next().filter(|name| !name.starts_with('#')) else { continue };
        let target = words.next().and_then(|word| word.parse().ok()).filter(|percent| *percent <= 100);
        let target_percent = target.ok_or_else(|| {
            format!("{TABLE}, line {}: the second word must be a percentage from 0 to 100", number + 1)
        })?;
        let modules = words.map(str::to_owned);
        match workflows.iter_mut().find(|workflow| workflow.name == name) {
            Some(known) if known.target_percent != target_percent => {
                return Err(format!("{TABLE}, line {}: {name} has 2 targets", number + 1));
            }
            Some(known) => known.modules.extend(modules),
            None => {
                workflows.push(Workflow { name: name.to_owned(), target_percent, modules: modules.collect() })
            }
        }
    }
    Ok(workflows)
}

/// Whether a path is that of a module or lies below it.
fn is_in(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The table of results, and the workflows below their targets.
fn judge(workflows: &[Workflow], files: &BTreeMap<String, Lines>) -> Result<(String, Vec<String>), String> {
    let (mut table, mut below) = ("workflow            covered   target     lines\n".to_owned(), Vec::new());
    for workflow in workflows {
        let is_measured = |module: &str| files.keys().any(|path| is_in(path, module));
        if let Some(module) = workflow.modules.iter().find(|module| !is_measured(module)) {
            return Err(format!("{TABLE}: {module} of {} has no measured lines", workflow.name));
        }
        let inside =
            files.iter().filter(|(path, _)| workflow.modules.iter().any(|module| is_in(path, module)));
        let lines = inside.flat_map(|(_, lines)| lines.values());
        let (covered, all) = (lines.clone().filter(|has_run| **has_run).count() as u64, lines.count() as u64);
        let percent = 100.0 * covered as f64 / all.max(1) as f64;
        table.push_str(&format!(
            "{:18} {percent:>7.1} % {:>6} % {all:>9}\n",
            workflow.name, workflow.target_percent
        ));
        if covered * 100 < workflow.target_percent * all {
            below.push(format!("{} ({percent:.1} %)", workflow.name));
        }
    }
    Ok((table, below))
}

/// A tool of the compiler's own LLVM, or of the same version from conda-forge. Other versions refuse its profiles.
fn llvm_tool(name: &str) -> Result<Command, String> {
    let library = text_of(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let tool = Path::new(&library).with_file_name("bin").join(name);
    if tool.exists() {
        return Ok(Command::new(tool));
    }
    let about = text_of(Command::new("rustc").arg("-vV"))?;
    let version = about.lines().find_map(|line| line.strip_prefix("LLVM version: ")).unwrap_or_default();
    from_conda("llvm-tools", version, name).map(Command::new).map_err(|error| {
        format!("{} is missing: run `rustup component add llvm-tools` ({error})", tool.display())
    })
}

/// All binaries of the instrumented build: the tests and `grey`.
fn binaries(selection: &[&str]) -> Result<Vec<PathBuf>, String> {
    let mut build = instrumented();
    build.args(["test", "--locked", "--no-run", "--message-format=json"]).args(selection);
    let messages = output_of(&mut build)?;
    let messages = String::from_utf8_lossy(&messages).into_owned();
    let executable = |line: &str| {
        let message: Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from)
    };
    Ok(messages.lines().filter_map(executable).collect())
}

fn profiles() -> PathBuf {
    results().join("profiles")
}

fn instrumented() -> Command {
    let mut command = cargo();
    // A wrapper instruments only our crates, and shares the dependencies with other builds.
    command.env("RUSTC_WORKSPACE_WRAPPER", root().join(".ci/instrument"));
    command.env("CARGO_INCREMENTAL", "0");
    // Processes of one binary share 4 files. With `%c` they count directly in them, because tests kill their nodes.
    command.env("LLVM_PROFILE_FILE", profiles().join("%c%4m.profraw"));
    command
}

/// Writes the report of llvm-cov about the present profiles.
fn report(binaries: &BTreeSet<PathBuf>) -> Result<String, String> {
    let merged = results().join("coverage.profdata");
    let entries = fs::read_dir(profiles()).map_err(|error| format!("the tests wrote no profile: {error}"))?;
    let mut merge = llvm_tool("llvm-profdata")?;
    // A process that is killed while it starts leaves a damaged profile.
    merge.args(["merge", "--sparse", "--failure-mode=all", "-o"]).arg(&merged);
    output_of(merge.args(entries.flatten().map(|entry| entry.path())))?;
    let mut export = llvm_tool("llvm-cov")?;
    export.args(["export", "--format=lcov", "--skip-functions", "--instr-profile"]).arg(&merged);
    for (position, binary) in binaries.iter().enumerate() {
        if position > 0 {
            export.arg("--object");
        }
        export.arg(binary);
    }
    let text = text_of(&mut export)?;
    write(&results().join("coverage.lcov"), text.as_bytes())?;
    Ok(text)
}

/// Runs tests and compares the covered lines with the targets. `selection` are arguments of `cargo test`; all tests
/// run without them.
pub fn coverage(selection: &[&str]) -> Result<(), String> {
    let workflows = parse(&read_text(&root().join(TABLE))?)?;
    let runs = if selection.is_empty() { ALL_TESTS.to_vec() } else { vec![("tests", selection)] };
    llvm_tool("llvm-profdata")?;
    let mut pipeline = Pipeline::new("coverage");
    let mut built = BTreeSet::new();
    pipeline.stage("build", || {
        let _ = fs::remove_dir_all(profiles());
        runs.iter().try_for_each(|(_, selection)| binaries(selection).map(|found| built.extend(found)))
    });
    if !pipeline.has_failed() {
        for (name, selection) in runs {
            pipeline.stage(name, || {
                let mut tests = instrumented();
                tests.args(["test", "--locked", "--no-fail-fast"]).args(selection);
                run_logged(&mut tests, &results().join(format!("logs/coverage-{name}.log")), LIMIT)
            });
        }
        pipeline.stage("targets", || {
            let files = lines_by_file(&report(&built)?, &root())?;
            let described: Vec<String> =
                files.iter().map(|(file, lines)| describe(file, lines) + "\n").collect();
            write(&results().join("coverage-files.txt"), described.concat().as_bytes())?;
            let (table, below) = judge(&workflows, &files)?;
            print!("{table}");
            write(&results().join("coverage.txt"), table.as_bytes())?;
            if below.is_empty() { Ok(()) } else { Err(format!("below the target: {}", below.join(", "))) }
        });
    }
    pipeline.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_of_modules_names_existing_files() {
        let workflows = parse(&read_text(&root().join(TABLE)).unwrap()).unwrap();
        assert_eq!(workflows.len(), 7);
        for module in workflows.iter().flat_map(|workflow| &workflow.modules) {
            assert!(root().join(module).exists(), "{module}");
        }
    }

    #[test]
    fn only_lines_of_the_product_count() {
        let directory = tempfile::tempdir().unwrap();
        let library = "#[cfg(test)]\nmod checks;\n\
                       #[cfg(any(test, windows))]\nmod both;\n\
                       impl A {\n    #[cfg(test)]\n    fn helper(\n        a: u8,\n    ) {\n    }\n    fn used() {}\n}\n\
                       #[cfg(all(test, unix))]\nmod tests {\n    const A: &str = r#\"\n}\n\"#;\n}\n\
                       fn last() {}";
        let others = [
            "crates/base/a/src/both.rs",
            "crates/base/a/src/checks/mod.rs",
            "crates/base/a/src/checks/deep.rs",
            "crates/base/a/tests/src/a.rs",
            "crates/testing/grey-sim/src/lib.rs",
        ];
        let mut report = "SF:/other/src/a.rs\nDA:1,1\nend_of_record\n".to_owned();
        for (file, source) in
            others.map(|file| (file, "fn a() {}")).into_iter().chain([("crates/base/a/src/lib.rs", library)])
        {
            let path = directory.path().join(file);
            write(&path, source.as_bytes()).unwrap();
            report.push_str(&format!("SF:{}\n", path.display()));
            for line in 1..=source.lines().count() {
                report.push_str(&format!("DA:{line},{}\n", u8::from(line == 1)));
            }
            report.push_str("end_of_record\n");
        }
        let files = lines_by_file(&report, directory.path()).unwrap();
        let described: Vec<String> = files.iter().map(|(file, lines)| describe(file, lines)).collect();
        assert_eq!(
            described,
            [
                "    1 of     1  crates/base/a/src/both.rs",
                "    0 of     6  crates/base/a/src/lib.rs 3-5 11-12 19"
            ]
        );
    }

    #[test]
    fn workflow_below_its_target_and_module_without_lines_are_refused() {
        let lines = |covered: usize| (1..=10).map(|line| (line, line <= covered)).collect::<Lines>();
        let files = BTreeMap::from([("src/a.rs".to_owned(), lines(9)), ("src/ab.rs".to_owned(), lines(0))]);
        let judged = |table: &str| judge(&parse(table).unwrap(), &files);
        assert_eq!(judged("one 90 src/a.rs").unwrap().1, Vec::<String>::new());
        assert_eq!(judged("one 91 src/a.rs\nall 45 src").unwrap().1, ["one (90.0 %)"]);
        assert_eq!(judged("twice 46 src src/a.rs").unwrap().1, ["twice (45.0 %)"]);
        assert!(judged("one 1 src/b.rs").unwrap_err().contains("src/b.rs"));
        assert!(parse("one many src").is_err() && parse("one 101 src").is_err());
        assert!(parse("one 1 src\none 2 src").is_err());
    }
}
