//! Finds the files that a Python script may import.

use std::path::{Path, PathBuf};

/// The most lines of one statement that are read.
const MAX_LINES: usize = 200;

/// The dotted names in the `import` statements of a text. A name after `from` may be a module too.
fn modules(source: &str) -> Vec<String> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"_.".contains(letter);
    let mut found = Vec::new();
    let mut statements = source.split(['\n', ';']).map(str::trim);
    while let Some(statement) = statements.next() {
        if let Some(names) = statement.strip_prefix("import ") {
            found.extend(
                names.split(',').filter_map(|name| name.split_whitespace().next()).map(str::to_owned),
            );
        }
        let Some((package, names)) =
            statement.strip_prefix("from ").and_then(|rest| rest.split_once(" import"))
        else {
            continue;
        };
        let mut names = names.to_owned();
        if names.contains('(') && !names.contains(')') {
            names.extend(
                statements
                    .clone()
                    .take_while(|line| !line.starts_with(')'))
                    .take(MAX_LINES)
                    .flat_map(|line| [" ", line]),
            );
        }
        let package = package.trim();
        let dot = if package.ends_with('.') { "" } else { "." };
        found.push(package.to_owned());
        for name in names.split(is_separator).filter(|name| !name.is_empty()) {
            found.push(format!("{package}{dot}{name}"));
        }
    }
    found
}

/// The paths at which the modules of a script may lie. `main` is the script that the command names.
pub(crate) fn candidates(source: &str, script: &Path, main: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for module in modules(source) {
        let name = module.trim_start_matches('.');
        let roots = match module.len() - name.len() {
            0 => vec![main.parent(), Some(Path::new("")), Some(Path::new("src"))],
            levels => vec![script.ancestors().nth(levels)],
        };
        for root in roots.into_iter().flatten() {
            let mut path = root.to_owned();
            for part in name.split('.').filter(|part| !part.is_empty()) {
                path.push(part);
                paths.extend([path.with_extension("py"), path.join("__init__.py")]);
            }
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_are_found_in_each_form_of_import() {
        let source = "import os, a.b as c; import d\n  from .e import (\n f,\n)\nfrom . import g\n# import h";
        assert_eq!(modules(source), ["os", "a.b", "d", ".e", ".e.f", ".", ".g"]);
    }
}
