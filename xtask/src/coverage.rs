//! Coverage of lines by tests, for the product and for the modules of each workflow.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::pipeline::Pipeline;
use crate::process::{cargo, output_of, read_text, results, root, run_logged, text_of, write};
use crate::tools::from_conda;

/// The workflows with their targets and modules.
const TABLE: &str = ".ci/coverage";
/// Crates that only test the product.
const TOOLS: [&str; 4] =
    ["crates/grey-fixtures", "crates/grey-fuzz", "crates/grey-sim", "crates/grey-testkit"];
/// Instrumented tests take about twice as long as others.
const LIMIT: Duration = Duration::from_secs(90 * 60);

/// A workflow's modules.
struct Workflow {
    name: String,
    target_percent: u64,
    modules: Vec<String>,
}

/// Covered and all lines.
type Lines = (u64, u64);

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

/// Lines of each source file of the product, from the report of llvm-cov.
fn lines_by_file(report: &Value, root: &str) -> BTreeMap<String, Lines> {
    let files = report["data"][0]["files"].as_array().into_iter().flatten();
    let found = files.filter_map(|file| {
        let path = file["filename"].as_str()?.strip_prefix(root)?.trim_start_matches('/');
        let is_product = path.starts_with("src/") || (path.starts_with("crates/") && path.contains("/src/"));
        let lines = &file["summary"]["lines"];
        let counted = (lines["covered"].as_u64()?, lines["count"].as_u64()?);
        (is_product && !TOOLS.iter().any(|tool| is_in(path, tool))).then(|| (path.to_owned(), counted))
    });
    found.collect()
}

/// The table of results, and the workflows below their targets.
fn judge(workflows: &[Workflow], files: &BTreeMap<String, Lines>) -> Result<(String, Vec<String>), String> {
    let (mut table, mut below) = ("workflow            covered   target     lines\n".to_owned(), Vec::new());
    for workflow in workflows {
        let mut sums: Lines = (0, 0);
        for module in &workflow.modules {
            let inside: Vec<&Lines> =
                files.iter().filter(|(path, _)| is_in(path, module)).map(|(_, lines)| lines).collect();
            if inside.is_empty() {
                return Err(format!("{TABLE}: {module} of {} has no measured lines", workflow.name));
            }
            sums = inside.iter().fold(sums, |sums, lines| (sums.0 + lines.0, sums.1 + lines.1));
        }
        let percent = 100.0 * sums.0 as f64 / sums.1.max(1) as f64;
        table.push_str(&format!(
            "{:18} {percent:>7.1} % {:>6} % {:>9}\n",
            workflow.name, workflow.target_percent, sums.1
        ));
        if sums.0 * 100 < workflow.target_percent * sums.1 {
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
    let mut found: Vec<PathBuf> = messages.lines().filter_map(executable).collect();
    found.sort();
    found.dedup();
    Ok(found)
}

fn profiles() -> PathBuf {
    results().join("profiles")
}

fn instrumented() -> Command {
    let mut command = cargo();
    // A wrapper instruments only our crates, and shares the dependencies with other builds.
    command.env("RUSTC_WORKSPACE_WRAPPER", root().join(".ci/instrument"));
    command.env("CARGO_INCREMENTAL", "0");
    // Processes of one binary share 4 files.
    command.env("LLVM_PROFILE_FILE", profiles().join("%4m.profraw"));
    command
}

/// Writes the report of llvm-cov about the present profiles.
fn report(binaries: &[PathBuf]) -> Result<Value, String> {
    let merged = results().join("coverage.profdata");
    let entries = fs::read_dir(profiles()).map_err(|error| format!("the tests wrote no profile: {error}"))?;
    let mut merge = llvm_tool("llvm-profdata")?;
    // A killed process leaves a damaged profile.
    merge.args(["merge", "--sparse", "--failure-mode=all", "-o"]).arg(&merged);
    output_of(merge.args(entries.flatten().map(|entry| entry.path())))?;
    let mut export = llvm_tool("llvm-cov")?;
    export.args(["export", "--summary-only", "--instr-profile"]).arg(&merged);
    for (position, binary) in binaries.iter().enumerate() {
        if position > 0 {
            export.arg("--object");
        }
        export.arg(binary);
    }
    let text = output_of(&mut export)?;
    write(&results().join("coverage.json"), &text)?;
    serde_json::from_slice(&text).map_err(|error| format!("llvm-cov wrote no JSON: {error}"))
}

/// Runs tests and compares the covered lines with the targets. `selection` are arguments of `cargo test`; all tests
/// run without them.
pub fn coverage(selection: &[&str]) -> Result<(), String> {
    let workflows = parse(&read_text(&root().join(TABLE))?)?;
    llvm_tool("llvm-profdata")?;
    let mut pipeline = Pipeline::new("coverage");
    let mut built = Vec::new();
    pipeline.stage("build", || {
        let _ = fs::remove_dir_all(profiles());
        built = binaries(selection)?;
        Ok(())
    });
    if !pipeline.has_failed() {
        pipeline.stage("tests", || {
            let mut tests = instrumented();
            tests.args(["test", "--locked", "--no-fail-fast"]).args(selection);
            run_logged(&mut tests, &results().join("logs/coverage.log"), LIMIT)
        });
        pipeline.stage("targets", || {
            let files = lines_by_file(&report(&built)?, &root().to_string_lossy());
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
    use serde_json::json;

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
    fn workflow_below_its_target_and_module_without_lines_are_refused() {
        let file = |path: &str, covered: u64| json!({"filename": path, "summary": {"lines": {"covered": covered, "count": 10}}});
        let report = json!({"data": [{"files": [
            file("/r/src/a.rs", 9), file("/r/src/ab.rs", 0), file("/r/tests/a.rs", 0), file("/other/src/a.rs", 0),
        ]}]});
        let files = lines_by_file(&report, "/r");
        assert_eq!(files.len(), 2);
        let judged = |table: &str| judge(&parse(table).unwrap(), &files);
        assert_eq!(judged("one 90 src/a.rs").unwrap().1, Vec::<String>::new());
        assert_eq!(judged("one 91 src/a.rs\nall 45 src").unwrap().1, ["one (90.0 %)"]);
        assert!(judged("one 1 src/b.rs").unwrap_err().contains("src/b.rs"));
        assert!(parse("one many src").is_err() && parse("one 101 src").is_err());
        assert!(parse("one 1 src\none 2 src").is_err());
    }
}
