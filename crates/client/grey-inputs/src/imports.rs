//! Finds the files that a script may import or start.

use std::path::{Component, Path, PathBuf};

use crate::mentions::is_source;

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

/// The paths that the words of a script may mean, from the working directory or from the script's own.
fn named_files(source: &str, script: &Path) -> Vec<PathBuf> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"_./-$".contains(letter);
    let mut paths = Vec::new();
    for word in source.split(is_separator) {
        // A path can follow a variable, as in `$HERE/fit.sh` and `${HERE}/fit.sh`.
        let word = match word.split_once('/') {
            Some((start, rest)) if start.is_empty() || start.starts_with('$') => rest,
            _ => word,
        };
        let mut names = Vec::new();
        if word.starts_with("./") || word.starts_with("../") {
            // Programs have no extension, and JavaScript leaves it out.
            names.extend(["", ".js", ".ts", "/index.js"].map(|ending| format!("{word}{ending}")));
        } else if word.contains('.') && is_source(Path::new(word), false) {
            names.push(word.to_owned());
        }
        for name in names {
            paths.extend(joined(Path::new(""), &name));
            paths.extend(script.parent().and_then(|directory| joined(directory, &name)));
        }
    }
    paths
}

/// The path without `.` and `..`, unless it leads above the working directory.
fn joined(directory: &Path, name: &str) -> Option<PathBuf> {
    let mut path = PathBuf::new();
    for part in directory.join(name).components() {
        match part {
            Component::Normal(part) => path.push(part),
            Component::ParentDir if !path.pop() => return None,
            _ => {}
        }
    }
    Some(path)
}

/// The paths at which the modules of a script may lie. `main` is the script that the command names.
pub(crate) fn candidates(source: &str, script: &Path, main: &Path) -> Vec<PathBuf> {
    let mut paths = named_files(source, script);
    if script.extension().is_none_or(|extension| extension != "py") {
        return paths;
    }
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
    fn candidates_have_the_scripts_that_a_script_names() {
        for (script, source, expected) in [
            ("Makefile", "go:\n\tnode p.js data.csv", "p.js"),
            ("bin/all.sh", "sh $HERE/fit.sh", "bin/fit.sh"),
            ("lib/a/main.js", "require('../util')", "lib/util.js"),
            ("main.py", "run(['./tools/fit'])", "tools/fit"),
        ] {
            let found = candidates(source, Path::new(script), Path::new(script));
            assert!(found.contains(&expected.into()) && !found.contains(&"data.csv".into()), "{found:?}");
        }
    }

    #[test]
    fn modules_are_found_in_each_form_of_import() {
        let source = "import os, a.b as c; import d\n  from .e import (\n f,\n)\nfrom . import g\n# import h";
        assert_eq!(modules(source), ["os", "a.b", "d", ".e", ".e.f", ".", ".g"]);
    }
}
