//! The lines of the product in a report of llvm-cov. Tests below `src` always run, and would raise every figure.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::product::{is_product, test_items};

/// Whether each line with code has run, by its number.
pub type Lines = BTreeMap<usize, bool>;

/// The lines of each source file of the product, from a report in the format LCOV.
pub fn lines_by_file(report: &str, root: &Path) -> Result<BTreeMap<String, Lines>, String> {
    let mut files = BTreeMap::new();
    for record in report.split("\nend_of_record") {
        let Some(path) = record.lines().find_map(|line| line.strip_prefix("SF:")) else { continue };
        let file = Path::new(path).strip_prefix(root).ok().filter(|file| is_product(root, file));
        let Some(file) = file else { continue };
        let source = fs::read_to_string(path).map_err(|error| format!("{path} cannot be read: {error}"))?;
        let tests = test_items(&source);
        for entry in record.lines().filter_map(|line| line.strip_prefix("DA:")) {
            let parsed =
                entry.split_once(',').and_then(|(line, runs)| line.parse().ok().zip(runs.parse().ok()));
            let (line, runs): (usize, u64) =
                parsed.ok_or_else(|| format!("llvm-cov wrote the unreadable entry `{entry}` for {path}"))?;
            if !tests.iter().any(|item| item.contains(&line)) {
                let lines: &mut Lines = files.entry(file.display().to_string()).or_default();
                // LLVM derives counts by subtraction, which can fall below 0 if a process ends within a function.
                lines.insert(line, runs.cast_signed() > 0);
            }
        }
    }
    Ok(files)
}

/// The figures of a file, and the numbers of the lines that have not run.
pub fn describe(file: &str, lines: &Lines) -> String {
    let missed: Vec<usize> = lines.iter().filter(|(_, has_run)| !**has_run).map(|(line, _)| *line).collect();
    let mut text = format!("{:>5} of {:>5}  {file}", lines.len() - missed.len(), lines.len());
    for range in missed.chunk_by(|line, next| line + 1 == *next) {
        match range {
            [first, .., last] => text.push_str(&format!(" {first}-{last}")),
            [only] => text.push_str(&format!(" {only}")),
            [] => {}
        }
    }
    text
}
