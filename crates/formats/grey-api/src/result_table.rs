//! The results of a job as one table: items, outcomes and short outputs.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;

use crate::items::columns_of;
use crate::{Client, ClientError, EndedTasksRequest, SmallContent, TaskStatus, calls};

/// The most columns for items, and for output files.
pub const MAX_COLUMNS: usize = 512;

/// The most lines of an output in a cell.
pub const MAX_LINES: usize = 20;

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

/// Short output that is text, without its last line end.
fn text(base64: &str) -> Option<String> {
    let text = String::from_utf8(base64::engine::general_purpose::STANDARD.decode(base64).ok()?).ok()?;
    (!text.contains('\0') && text.lines().count() <= MAX_LINES)
        .then(|| text.trim_end_matches(['\n', '\r']).to_owned())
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
        let mut wanted: Vec<String> =
            tasks.iter().filter(|task| task.ended()).map(|task| task.id.clone()).collect();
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
        for task in tasks {
            let content = contents.remove(&task.id).unwrap_or_default();
            self.add(task, content);
        }
        Ok(())
    }

    /// Whether an output is no short text, or there are too many columns.
    pub fn is_partial(&self) -> bool {
        self.left_out > 0 || self.items.has_lost || self.files.has_lost
    }

    fn add(&mut self, task: TaskStatus, content: SmallContent) {
        let result = task.last_result();
        let stdout = content.stdout.as_deref().and_then(text);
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
