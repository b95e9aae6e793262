//! The metrics of a study. They come only from those of the reader's files whose digests a worker has signed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use grey_api::comparison::{ColumnKind, Row, Table, is_parameter};
use grey_api::metrics::{MAX_FILE_BYTES, MetricsFiles, TaskMetrics};
use grey_client::error::Error;
use grey_proof::Digest;

use super::Comparisons;
use super::results::Signed;

/// The most rows without `--verbose`.
const MAX_SHOWN_ROWS: usize = 30;

/// The files of metrics below a directory, by their digests. Their place depends on the layout, and has been checked.
fn contents(results: &Path, files: &MetricsFiles, signed: &BTreeSet<Digest>) -> BTreeMap<Digest, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in walkdir::WalkDir::new(results).into_iter().flatten() {
        let path = entry.path().to_string_lossy().replace(std::path::MAIN_SEPARATOR, "/");
        if !entry.file_type().is_file() || !files.has(&path) {
            continue;
        }
        let Ok(bytes) = grey_inputs::read_bounded(entry.path(), MAX_FILE_BYTES) else { continue };
        // Git may have converted the line endings.
        let unconverted = String::from_utf8_lossy(&bytes).replace("\r\n", "\n").into_bytes();
        for version in [bytes, unconverted] {
            let digest = Digest::of(&version);
            if signed.contains(&digest) {
                found.insert(digest, version);
            }
        }
    }
    found
}

/// A row for each task that has metrics. `named` has the patterns of the task file.
pub(super) fn table(signed: &Signed<'_>, results: &Path, named: &BTreeSet<String>) -> Result<Table, Error> {
    let mut files = MetricsFiles::default();
    // The task file has been read, so its patterns are valid.
    named.iter().for_each(|pattern| drop(files.add(pattern)));
    let mut tasks = Vec::new();
    for (id, task) in &signed.tasks {
        let mut outputs = signed.chain.files_of(*id).unwrap_or_default();
        outputs.retain(|file| files.has(&String::from_utf8_lossy(&file.path)));
        if !outputs.is_empty() {
            tasks.push((id, task, outputs));
        }
    }
    if tasks.is_empty() {
        return Ok(Table::default());
    }
    let digests = tasks.iter().flat_map(|(.., outputs)| outputs).map(|file| file.digest);
    let contents = contents(results, &files, &digests.collect());
    let mut rows = Vec::new();
    for (id, task, outputs) in tasks {
        let mut found = TaskMetrics::default();
        for file in outputs {
            let path = String::from_utf8_lossy(&file.path);
            if found.wants(&path, file.size_bytes)
                && let Some(bytes) = contents.get(&file.digest)
            {
                found.add(&path, bytes);
            }
        }
        let (metrics, problems) = found.finish();
        // The reader lacks its files, which the verdict says.
        if metrics.is_empty() && problems.is_empty() {
            continue;
        }
        let variables = task.program().into_iter().flat_map(|program| &program.environment);
        rows.push(Row {
            task: format!("t{id}"),
            name: task.name.clone(),
            item: task.inputs().and_then(|inputs| Some(inputs.item.as_ref()?.text.clone())),
            command: task.program().map(|program| program.command.clone()).unwrap_or_default(),
            variables: variables.filter(|(name, value)| is_parameter(name, value)).cloned().collect(),
            metrics,
            problems,
            ..Row::default()
        });
    }
    let mut table = Table::of(rows)?;
    table.retain_columns(|column, _| {
        use ColumnKind::*;
        matches!(column.kind, Task | Name | Parameter | Metric | Problem)
    });
    Ok(table)
}

pub(super) fn text(mut table: Table, given: &Comparisons<'_>) -> String {
    if table.rows.is_empty() {
        return String::new();
    }
    let mut more = String::new();
    if table.rows.len() > MAX_SHOWN_ROWS && !given.is_verbose {
        more = format!("  and {} more, which --verbose lists\n", table.rows.split_off(MAX_SHOWN_ROWS).len());
    }
    let lines = String::from_iter((given.show_table)(&table).lines().map(|line| format!("  {line}\n")));
    format!("{lines}{more}\n")
}
