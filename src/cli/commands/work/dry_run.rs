//! `--dry-run`: the files that a command would send, and those that it leaves out.

use grey_taskfile::inputs::{Inputs, Previewed};

use crate::cli::error::CliError;
use crate::cli::files::upload::print_remarks;
use crate::cli::output::{Output, harmless, table};
use crate::cli::units::shown_size;

fn row(entry: &Previewed) -> Vec<String> {
    let path = match (entry.kind, &entry.target) {
        (_, Some(target)) => format!("{} -> {target}", entry.path),
        ("directory", _) => format!("{}/", entry.path),
        ("stdin", _) => format!("{} (standard input)", entry.path),
        ("archive", _) => format!("{} (image or tree)", entry.path),
        _ => entry.path.clone(),
    };
    match &entry.left_out {
        Some(reason) => vec!["left out".to_owned(), harmless(&format!("{path}  ({reason})"))],
        None => vec![entry.size_bytes.map(shown_size).unwrap_or_default(), harmless(&path)],
    }
}

/// Prints the list of inputs that were read with [`Inputs::previewing`].
pub fn print(inputs: &Inputs, output: &Output) -> Result<u8, CliError> {
    output.must_not_be_names()?;
    let mut entries = inputs.take_preview();
    entries.sort_by_key(|entry| entry.left_out.is_some());
    output.results(&entries, || table(&[], &entries.iter().map(row).collect::<Vec<_>>()))?;
    print_remarks(inputs, output);
    let (sent, left_out): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.left_out.is_none());
    output.note(&format!(
        "{} file(s) with {} would be sent, and {} path(s) are left out; nothing was submitted",
        sent.iter().filter(|entry| entry.kind != "directory").count(),
        shown_size(sent.iter().filter_map(|entry| entry.size_bytes).sum()),
        left_out.len()
    ));
    Ok(0)
}
