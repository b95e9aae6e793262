//! The lines of the product in a report of llvm-cov. Tests below `src` always run, and would raise every figure.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

/// Crates that only test the product.
const TOOLS: [&str; 4] =
    ["crates/grey-fixtures", "crates/grey-fuzz", "crates/grey-sim", "crates/grey-testkit"];

/// Whether each line with code has run, by its number.
pub type Lines = BTreeMap<usize, bool>;

/// The lines of the items that only tests compile. It relies on rustfmt, which closes a block at the indentation of
/// its beginning.
fn test_items(source: &str) -> Vec<RangeInclusive<usize>> {
    let (mut items, mut lines) = (Vec::new(), (1..).zip(source.lines()));
    while let Some((first, line)) = lines.next() {
        let attribute = line.trim_start();
        if attribute != "#[cfg(test)]" && !attribute.starts_with("#[cfg(all(test,") {
            continue;
        }
        let (indentation, mut is_block) = (line.strip_suffix(attribute).unwrap_or_default(), false);
        let mut is_raw_string = false;
        let last = lines.find(|(_, line)| {
            // A raw string keeps its own indentation, and may have blocks of another language.
            let (begin, end) = (line.rfind("r#\""), line.rfind("\"#"));
            is_raw_string = if begin == end { is_raw_string } else { begin > end };
            let code =
                line.strip_prefix(indentation).filter(|code| !is_raw_string && !code.starts_with([' ', '/']));
            let Some(code) = code else { return false };
            is_block |= code.ends_with('{');
            if is_block { matches!(code, "}" | "};" | "},") } else { code.ends_with([';', ',', '}']) }
        });
        items.push(first..=last.map_or(first, |(number, _)| number));
    }
    items
}

/// Whether the module of a file, or a module above it, is declared only for tests.
fn is_test_module(root: &Path, file: &Path) -> bool {
    let module = file.with_extension("");
    module.ancestors().filter_map(|module| module.parent().zip(module.file_name())).any(|(folder, name)| {
        let declaration = format!("mod {};", name.display());
        let parents = [
            folder.with_extension("rs"),
            folder.join("mod.rs"),
            folder.join("lib.rs"),
            folder.join("main.rs"),
        ];
        parents.iter().filter_map(|parent| fs::read_to_string(root.join(parent)).ok()).any(|source| {
            let items = test_items(&source);
            let mut declared = (1..).zip(source.lines()).filter(|(_, line)| line.ends_with(&declaration));
            declared.any(|(number, _)| items.iter().any(|item| *item.end() == number))
        })
    })
}

fn is_product(root: &Path, file: &Path) -> bool {
    let is_of_a_crate = file.starts_with("crates") && file.iter().nth(2).is_some_and(|part| part == "src");
    (file.starts_with("src") || is_of_a_crate)
        && !TOOLS.iter().any(|tool| file.starts_with(tool))
        && !is_test_module(root, file)
}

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
