//! Scripts with inline metadata (PEP 723).

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::outline::{Outline, joined};
use super::requirements::pinned;
use crate::error::EnvironmentError;
use crate::text;

const OPENING: &str = "# /// script";
const CLOSING: &str = "# ///";

/// The file that a command such as `python -u train.py` or `./train.py` runs.
pub(super) fn of_command(command: &[String]) -> Option<&str> {
    let mut words = command.iter().map(String::as_str);
    let program = words.next()?;
    let version = program.strip_prefix("python");
    if !version.is_some_and(|version| version.chars().all(|one| one.is_ascii_digit() || one == '.')) {
        return Some(program);
    }
    loop {
        match words.next()? {
            "-W" | "-X" => drop(words.next()),
            word if word.starts_with("-W") || word.starts_with("-X") => {}
            word if !word.starts_with('-') => return Some(word),
            flags if flags.contains(['c', 'm']) => return None,
            _ => {}
        }
    }
}

pub(super) fn has_metadata(file: &Path) -> bool {
    let mut start = [0; 2];
    let is_script = file.is_file()
        && (file.extension().is_some_and(|extension| extension == "py")
            || (File::open(file).and_then(|mut file| file.read_exact(&mut start)).is_ok()
                && start == *b"#!"));
    is_script
        && text::read_for_search(file).is_ok_and(|text| text.lines().any(|line| line.trim_end() == OPENING))
}

/// The TOML of the block, at the line numbers that it has in the script.
fn block(script: &str) -> Option<String> {
    let start = script.lines().position(|line| line.trim_end() == OPENING)? + 1;
    let lines = script.lines().skip(start).map(str::trim_end);
    let comments: Vec<_> = lines.take_while(|line| *line == "#" || line.starts_with("# ")).collect();
    let end = comments.iter().rposition(|line| *line == CLOSING)?;
    let content: Vec<_> = comments[..end].iter().map(|line| line.get(2..).unwrap_or_default()).collect();
    Some("\n".repeat(start) + &content.join("\n"))
}

pub(crate) fn metadata(file: &Path) -> Result<toml::Table, EnvironmentError> {
    let Some(block) = block(&text::read(file)?) else {
        let problem =
            format!("expected comment lines from `{OPENING}` to `{CLOSING}`; `uv add --script` writes them");
        return Err(EnvironmentError::invalid(file, problem));
    };
    text::parse(&block, file)
}

/// A script that has this metadata and no code.
pub(crate) fn with_only(metadata: &toml::Table) -> String {
    let comments: Vec<_> = metadata.to_string().lines().map(|line| format!("# {line}")).collect();
    format!("{OPENING}\n{}\n{CLOSING}\n", comments.join("\n"))
}

pub(super) fn describe(outline: &mut Outline, file: &Path) -> Result<(), EnvironmentError> {
    let mut table = metadata(file)?;
    if text::get(&table, "tool.pixi").is_some() {
        let name = outline.name(file)?;
        outline
            .warnings
            .push(format!("the build ignores [tool.pixi] in {name}; put conda's packages into a pixi.toml"));
    }
    let tool = text::only(table.get("tool"), &["uv"]);
    table.insert("tool".to_owned(), tool.into());
    let directory = file.parent().unwrap_or(file);
    let base = outline.name(directory)?;
    outline.add_lock(&file.with_added_extension("lock"))?;
    // Scripts of one directory with equal metadata share their environment.
    let name = if outline.recipe.lock.is_some() { outline.name(file)? } else { joined(&base, "script.py") };
    outline.put(name.clone(), &with_only(&table));
    for source in outline.add_sources(directory, &table)? {
        outline.add_package(&source, true)?;
    }
    let list = |key| text::strings(table.get(key)).map(str::to_owned).collect::<Vec<_>>();
    outline.recipe.pinned.extend(text::strings(table.get("dependencies")).filter_map(pinned));
    outline.follow(list("dependencies"), Some((&base, &table)))?;
    outline.add_uv_settings(directory)?;
    outline.choose_python(directory, &list("requires-python"));
    (outline.recipe.directory, outline.recipe.file) = (base, name);
    Ok(())
}
