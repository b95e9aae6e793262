//! Rewrites the paths by which an editable package finds its sources, because each attempt has them elsewhere.

use grey_image_manifest::layer::PROJECT_VARIABLE;

use super::sources::suffix;

/// Whether backends write the project's path into such a file.
pub(super) fn applies_to(path: &str) -> bool {
    matches!(suffix(path), "pth" | "py") || path.ends_with(".dist-info/direct_url.json")
}

/// The text of the file at `path`, which was written for a project at `root`.
pub(super) fn relocated(path: &str, text: &str, root: &str) -> String {
    match suffix(path) {
        "pth" => text.lines().map(|line| path_line(line, root) + "\n").collect(),
        "py" => literals(text, root),
        "json" => text.replace(root, &format!("/${PROJECT_VARIABLE}")),
        _ => text.to_owned(),
    }
}

fn in_project(literal: &str) -> String {
    format!("(__import__('os').environ['{PROJECT_VARIABLE}'] + {literal})")
}

/// A line of a `.pth` file is a directory, or code if it begins with `import`.
fn path_line(line: &str, root: &str) -> String {
    let Some(rest) = line.strip_prefix(root) else { return literals(line, root) };
    let rest = serde_json::Value::from(rest.trim_end().trim_end_matches("/.").trim_end_matches('/'));
    // Python reads the `.pth` files of a virtual environment twice.
    format!("import sys; path = {}; path in sys.path or sys.path.append(path)", in_project(&rest.to_string()))
}

/// Replaces the plain string literals that begin with `root`.
fn literals(code: &str, root: &str) -> String {
    let (mut done, mut rest) = (String::new(), code);
    while let Some((before, after)) = rest.split_once(root) {
        let literal = ['\'', '"'].into_iter().find_map(|quote| {
            let start = before
                .strip_suffix(quote)
                .filter(|start| start.ends_with([' ', '(', '[', '{', ',', ':', '=']))?;
            let (inside, end) = after.split_once(quote).filter(|(inside, _)| !inside.ends_with('\\'))?;
            Some((start, in_project(&format!("{quote}{inside}{quote}")), end))
        });
        let (start, middle, end) = literal.unwrap_or_else(|| (before, root.to_owned(), after));
        done.extend([start, middle.as_str()]);
        rest = end;
    }
    done + rest
}
