//! `--dry-run`: the files that a command would send, those that it leaves out, and the stages that would run.

use grey_api::DryRunStage;
use grey_client::error::Error;
use grey_client::files::upload::report_remarks;
use grey_client::units::shown_size;
use grey_client::{Reporter, harmless};
use grey_inputs::{Inputs, Previewed};
use serde::Serialize;

use crate::cli::output::{Output, table};

/// A line of the output for programs.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
enum Line<'a> {
    Stage(&'a DryRunStage),
    #[serde(untagged)]
    Path(&'a Previewed),
}

fn stages_table(stages: &[DryRunStage]) -> String {
    let mut rows = Vec::new();
    for stage in stages {
        let mut reasons = stage.reasons.iter().map(|reason| harmless(reason));
        let name = if stage.name.is_empty() { "-".to_owned() } else { harmless(&stage.name) };
        let [cached, run, unknown] = [stage.cached, stage.run, stage.unknown].map(|count| count.to_string());
        rows.push(vec![name, cached, run, unknown, reasons.next().unwrap_or_default()]);
        rows.extend(reasons.map(|reason| [vec![String::new(); 4], vec![reason]].concat()));
    }
    table(&["STAGE", "CACHED", "RUN", "UNKNOWN", "BECAUSE"], &rows)
}

fn row(entry: &Previewed) -> Vec<String> {
    let path = match (entry.kind, &entry.target) {
        ("data", Some(name)) => format!("{} ({name})", entry.path),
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
pub fn print(inputs: &Inputs, output: &Output) -> Result<u8, Error> {
    print_with_stages(inputs, &[], output)
}

/// Like [`print()`]. The stages come last, where a long list of files does not hide them.
pub fn print_with_stages(inputs: &Inputs, stages: &[DryRunStage], output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let mut entries = inputs.take_preview();
    entries.sort_by_key(|entry| entry.left_out.is_some());
    let lines = Vec::from_iter(entries.iter().map(Line::Path).chain(stages.iter().map(Line::Stage)));
    output.results(&lines, || {
        let files = (!entries.is_empty()).then(|| table(&[], &Vec::from_iter(entries.iter().map(row))));
        Vec::from_iter(files.into_iter().chain((!stages.is_empty()).then(|| stages_table(stages)))).join("\n")
    })?;
    report_remarks(inputs, output);
    let (sent, left_out): (Vec<_>, Vec<_>) = entries.iter().partition(|entry| entry.left_out.is_none());
    output.note(&format!(
        "{} file(s) with {} would be sent, and {} path(s) are left out; nothing was submitted",
        sent.iter().filter(|entry| !["directory", "data"].contains(&entry.kind)).count(),
        shown_size(sent.iter().filter_map(|entry| entry.size_bytes).sum()),
        left_out.len()
    ));
    Ok(0)
}
