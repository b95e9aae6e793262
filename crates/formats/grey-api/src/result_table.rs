//! The results of a job as one table: items, outcomes and short outputs.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::items::columns_of;
use crate::{Client, ClientError, EndedTasksRequest, SmallContent, StreamName, TaskStatus, calls};

/// The most columns for items, and for output files.
pub const MAX_COLUMNS: usize = 512;

/// The most lines of an output in a cell.
pub const MAX_LINES: usize = 20;

/// The most bytes of an output in a cell.
pub const MAX_BYTES: u64 = 4 * 1024;

/// The sign before the end of an output that is too long for its cell.
pub const CUT_MARK: char = '…';

/// Logs whose ends are fetched at the same time.
const CONCURRENT_LOGS: usize = 16;

const OF_TASK: [&str; 3] = ["task", "name", "index"];
const OF_RESULT: [&str; 6] = ["state", "outcome", "exit_code", "duration_s", "cached_from", "stdout"];

/// Columns whose names come with the rows.
#[derive(Default)]
struct Columns {
    names: Vec<String>,
    numbers: BTreeMap<String, usize>,
    has_lost: bool,
}

impl Columns {
    fn cells(&mut self, values: Vec<(String, String)>) -> Vec<String> {
        let mut cells = Vec::new();
        for (name, value) in values {
            if !self.numbers.contains_key(&name) && self.names.len() < MAX_COLUMNS {
                self.numbers.insert(name.clone(), self.names.len());
                self.names.push(name.clone());
            }
            let Some(number) = self.numbers.get(&name).copied() else {
                self.has_lost = true;
                continue;
            };
            cells.resize(cells.len().max(number + 1), String::new());
            cells[number] = value;
        }
        cells
    }
}

/// The last bytes of an output as text. `is_cut` tells whether it has earlier ones. `None` for binary data.
pub fn text_of_end(bytes: &[u8], is_cut: bool) -> Option<&str> {
    // The cut can fall within a character.
    let is_inner_byte = |byte: &&u8| is_cut && **byte & 0xc0 == 0x80;
    let start = bytes.iter().take(3).take_while(is_inner_byte).count();
    let text = core::str::from_utf8(bytes.get(start..)?).ok()?;
    Some(text).filter(|text| !text.contains('\0'))
}

/// The last lines of a text, without the final line end. They follow [`CUT_MARK`] if they are not all of the output.
pub fn last_lines(text: &str, is_cut: bool, max_lines: usize) -> String {
    let text = text.trim_end_matches(['\n', '\r']);
    match text.rmatch_indices('\n').nth(max_lines.saturating_sub(1)) {
        Some((end, _)) => format!("{CUT_MARK}{}", text.get(end + 1..).unwrap_or_default()),
        None if is_cut => format!("{CUT_MARK}{text}"),
        None => text.to_owned(),
    }
}

fn cell(bytes: &[u8], is_cut: bool) -> Option<String> {
    text_of_end(bytes, is_cut).map(|text| last_lines(text, is_cut, MAX_LINES))
}

/// The cell of a small output, which a response has in Base64.
fn text(base64: &str) -> Option<String> {
    cell(&base64::engine::general_purpose::STANDARD.decode(base64).ok()?, false)
}

/// The cell of a standard output that is too large for the list of results.
async fn end_of_stdout(client: &Client, task: &TaskStatus) -> Result<Option<String>, ClientError> {
    let Some(result) = task.last_result() else { return Ok(None) };
    let offset = result.stdout.size_bytes.saturating_sub(MAX_BYTES);
    if offset == 0 {
        return Ok(None);
    }
    let end =
        calls::get_task_logs(&task.id).stream(StreamName::Stdout).attempt(result.attempt).offset(offset);
    match client.call(end).await {
        Ok(bytes) => Ok(cell(&bytes, true)),
        // The log has expired or is deleted, and the table says that it lacks output.
        Err(ClientError::Refused(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The short outputs of those tasks that have finished, by their ids.
pub async fn small_contents(
    client: &Client,
    tasks: impl Iterator<Item = &TaskStatus>,
) -> Result<BTreeMap<String, SmallContent>, ClientError> {
    let mut wanted: Vec<String> = tasks.filter(|task| task.ended()).map(|task| task.id.clone()).collect();
    let mut contents = BTreeMap::new();
    while !wanted.is_empty() {
        let request = EndedTasksRequest { tasks: wanted.clone(), with_content: true };
        let found = client.call(calls::list_ended_tasks(&request)).await?;
        let before = wanted.len();
        contents.extend(found.ended.into_iter().map(|task| (task.id, task.content.unwrap_or_default())));
        wanted.retain(|task| !contents.contains_key(task));
        if wanted.len() == before {
            break;
        }
    }
    Ok(contents)
}

/// A row for each task. Its columns follow from the rows.
#[derive(Default)]
pub struct ResultTable {
    items: Columns,
    files: Columns,
    /// The cells of each task: its own, and those of its item, its result and its files.
    rows: Vec<[Vec<String>; 4]>,
    /// The name and the text of the only file of a task, by its row. Their column depends on the rest of its stage.
    single_files: BTreeMap<usize, (String, String)>,
    /// The stages in which a task has several files.
    with_several_files: BTreeSet<String>,
    left_out: u64,
}

impl ResultTable {
    /// Adds tasks, and fetches the short outputs of those that have finished.
    pub async fn add_tasks(&mut self, client: &Client, tasks: Vec<TaskStatus>) -> Result<(), ClientError> {
        let mut contents = small_contents(client, tasks.iter()).await?;
        let requests = Vec::from_iter(tasks.iter().map(|task| end_of_stdout(client, task)));
        let ends: Vec<Option<String>> =
            stream::iter(requests).buffered(CONCURRENT_LOGS).try_collect().await?;
        for (task, end) in tasks.into_iter().zip(ends) {
            let content = contents.remove(&task.id).unwrap_or_default();
            self.add(task, content, end);
        }
        Ok(())
    }

    /// Whether an output is binary or a large file, or there are too many columns.
    pub fn is_partial(&self) -> bool {
        self.left_out > 0 || self.items.has_lost || self.files.has_lost
    }

    fn add(&mut self, task: TaskStatus, content: SmallContent, end_of_stdout: Option<String>) {
        let result = task.last_result();
        let stdout = content.stdout.as_deref().and_then(text).or(end_of_stdout);
        let count = result.map_or(0, |result| result.files.len());
        let mut files: Vec<_> =
            content.files.iter().filter_map(|(path, content)| Some((path.clone(), text(content)?))).collect();
        let lacks_stdout = stdout.is_none() && result.is_some_and(|result| result.stdout.size_bytes > 0);
        self.left_out += (count.saturating_sub(files.len()) + usize::from(lacks_stdout)) as u64;
        self.with_several_files.extend((count > 1).then(|| task.name.clone()));
        self.single_files.extend(files.pop_if(|_| count == 1).map(|file| (self.rows.len(), file)));
        let of_result = [
            Some(task.state.clone()),
            result.map(|result| result.outcome.clone()),
            result.map(|result| result.exit_code.to_string()),
            result.map(|result| {
                format!("{}.{:03}", result.duration_us / 1_000_000, result.duration_us / 1_000 % 1_000)
            }),
            result.and_then(|result| result.cached_from.clone()),
            stdout,
        ];
        let item = task.item.map(|item| columns_of(&item).unwrap_or_else(|| vec![("item".to_owned(), item)]));
        let own = vec![task.id, task.name, task.index.map(|index| index.to_string()).unwrap_or_default()];
        let of_result = of_result.map(Option::unwrap_or_default).into();
        self.rows.push([own, self.items.cells(item.unwrap_or_default()), of_result, self.files.cells(files)]);
    }

    /// The names of the columns, and then the cells of each task.
    pub fn rows(&mut self) -> impl Iterator<Item = Vec<String>> + use<> {
        for (row, (name, text)) in core::mem::take(&mut self.single_files) {
            let stage = &self.rows[row][0][1];
            let name = if self.with_several_files.contains(stage) { name } else { "output".to_owned() };
            self.rows[row][3] = self.files.cells(vec![(name, text)]);
        }
        let is_taken = |name: &str| OF_TASK.contains(&name) || OF_RESULT.contains(&name);
        let distinct =
            |prefix: &str, name: &String, others: &[String]| match is_taken(name) || others.contains(name) {
                true => format!("{prefix}.{name}"),
                false => name.clone(),
            };
        let header: [Vec<String>; 4] = [
            OF_TASK.map(str::to_owned).into(),
            self.items.names.iter().map(|name| distinct("item", name, &[])).collect(),
            OF_RESULT.map(str::to_owned).into(),
            self.files.names.iter().map(|name| distinct("file", name, &self.items.names)).collect(),
        ];
        let widths = header.each_ref().map(Vec::len);
        [header].into_iter().chain(core::mem::take(&mut self.rows)).map(move |mut parts| {
            parts.iter_mut().zip(widths).for_each(|(cells, width)| cells.resize(width, String::new()));
            parts.concat()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cell_of_a_long_output_has_its_end_behind_a_mark() {
        let lines = |count: usize| String::from_iter((1..=count).map(|number| format!("{number}\n")));
        assert_eq!(cell(lines(20).as_bytes(), false).unwrap(), lines(20).trim_end());
        let long = cell(lines(21).as_bytes(), false).unwrap();
        assert!(long.starts_with("…2\n3\n") && long.ends_with("\n21"), "{long}");
        assert_eq!(cell(&"äb\n".as_bytes()[1..], true).unwrap(), "…b");
        assert_eq!([cell(b"\xa4b", false), cell(b"a\0", false)], [None, None]);
    }
}
