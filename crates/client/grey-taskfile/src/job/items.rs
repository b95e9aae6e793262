//! The items of `each`.

use std::collections::BTreeMap;
use std::path::Path;

use grey_api::{InputRequest, TaskRequest};
use grey_document::location::is_object;
use grey_document::problems::shown;
use grey_document::spelling::written;
use grey_document::syntax::Format;
use grey_inputs::{Inputs, Upload, read_bounded};
use grey_io::text;
use grey_request::{IN_PLACE, ListedItem, limits, parse_item};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::file_search::{alternatives, files, start_of};
use super::places::Places;
use super::sweep::{self, Axis, Rows};
use crate::keys::advice::is_table;
use crate::keys::rules::ends;
use crate::keys::tables::MAX_ITEMS;

/// The most bytes of a file of lines.
const MAX_LIST_BYTES: u64 = 256 * 1024 * 1024;

/// Exactly one source of items is set.
#[derive(Debug, Deserialize)]
pub struct Each {
    pub files: Option<String>,
    pub range: Option<String>,
    pub lines: Option<String>,
    pub items: Option<Vec<String>>,
    pub csv: Option<String>,
    pub grid: Option<Vec<(String, Axis)>>,
    pub from: Option<String>,
    #[serde(default)]
    pub after: Vec<String>,
    pub placeholders: Option<String>,
    pub hidden: Option<bool>,
    pub index: Option<bool>,
    pub allow_empty: Option<bool>,
    pub keep_going: Option<bool>,
}

/// The items of an array.
pub enum Items {
    Numbers {
        first: i64,
        count: u32,
    },
    /// One JSON value per line.
    List {
        lines: Vec<u8>,
        count: u32,
        columns: Vec<String>,
    },
    /// The server finds the items.
    OfOtherTasks,
}

fn counted(count: u64) -> Result<u32, String> {
    u32::try_from(count)
        .ok()
        .filter(|_| count <= MAX_ITEMS)
        .ok_or_else(|| format!("it makes {count} tasks; the limit is {MAX_ITEMS}; use several task files"))
}

impl Each {
    /// The key that has the items.
    pub fn key(&self) -> &'static str {
        match self {
            Each { files: Some(_), .. } => "files",
            Each { range: Some(_), .. } => "range",
            Each { lines: Some(_), .. } => "lines",
            Each { csv: Some(_), .. } => "csv",
            Each { grid: Some(_), .. } => "grid",
            Each { from: Some(_), .. } => "from",
            Each { items: None, .. } => "after",
            _ => "items",
        }
    }

    /// The keys that all listed items have, if these are tables.
    pub fn common_keys(&self) -> Vec<String> {
        let keys =
            |item: &String| serde_json::from_str::<BTreeMap<String, IgnoredAny>>(item).unwrap_or_default();
        let common = self.items.iter().flatten().map(keys).reduce(|mut common, own| {
            common.retain(|key, _| own.contains_key(key));
            common
        });
        common.into_iter().flat_map(BTreeMap::into_keys).filter(|key| !key.is_empty()).collect()
    }

    /// Whether it searches a directory that does not exist, as after a typo or with a share that is not mounted.
    pub fn lacks_directory(&self, directory: &Path) -> bool {
        self.files
            .as_ref()
            .is_some_and(|pattern| !Path::new(".").join(directory).join(start_of(pattern)).exists())
    }

    /// A key that some listed items have beside the `common` ones, and that a task uses as a placeholder.
    pub fn partial_key(&self, common: &[String], task: &TaskRequest) -> Option<String> {
        let tables = self
            .items
            .iter()
            .flatten()
            .flat_map(|item| serde_json::from_str::<BTreeMap<String, IgnoredAny>>(item));
        tables.flat_map(BTreeMap::into_keys).filter(|key| !key.is_empty() && !common.contains(key)).find(
            |key| {
                let mut words = task.command.iter().chain(task.env.values()).chain(outputs(task));
                words.any(|word| word.replace(&format!("${{{key}}}"), "").contains(&format!("{{{key}}}")))
            },
        )
    }

    /// The items of a range, if there is one.
    pub fn numbers(&self) -> Option<Result<Items, String>> {
        self.range.as_deref().map(numbers)
    }

    /// Reads the items. Adds files among them to the inputs. `given` has the files that every task gets.
    ///
    /// # Errors
    /// The problem with the value of `key`.
    pub fn read(
        self,
        directory: &Path,
        given: &[InputRequest],
        inputs: &mut Inputs,
        notes: &mut Vec<String>,
    ) -> Result<Items, String> {
        let (mut lines, mut count) = (Vec::new(), 0);
        let mut add = |item: serde_json::Result<Vec<u8>>| {
            lines.extend_from_slice(&item.map_err(|error| error.to_string())?);
            lines.push(b'\n');
            count += 1;
            Ok::<(), String>(())
        };
        if [&self.files, &self.lines, &self.csv].into_iter().flatten().any(|path| is_object(path)) {
            return Err("only local files can be items; name objects in `inputs`".to_owned());
        }
        let of_rows = |Rows { columns, lines, count }| Items::List { lines, count, columns };
        if self.from.is_some() || !self.after.is_empty() {
            return Ok(Items::OfOtherTasks);
        } else if let Some(axes) = self.grid {
            return sweep::grid(axes).map(of_rows);
        } else if let Some(path) = &self.csv {
            let bytes = read_bounded(&directory.join(path), MAX_LIST_BYTES).map_err(|error| error.message)?;
            inputs.note_list(directory.join(path), &bytes);
            let mut own = Vec::new();
            let rows = sweep::table(bytes, &mut own).map_err(|problem| format!("{path}: {problem}"))?;
            notes.extend(own.into_iter().map(|note| format!("{path}: {note}")));
            return Ok(of_rows(rows));
        } else if let Some(numbers) = self.numbers() {
            notes.extend(self.range.as_deref().and_then(dropped_zeros));
            return numbers;
        } else if let Some(pattern) = &self.files {
            let (places, mut clash) = (Places::of(given), None);
            let hidden = self.hidden.unwrap_or(true);
            let mut names = files(pattern, hidden, directory, notes)?;
            let start = start_of(pattern);
            for below in alternatives(pattern.strip_prefix(start).unwrap_or(pattern)) {
                inputs.note_pattern(directory.join(start), &below, hidden);
            }
            // Otherwise the results of one run are samples of the next, unless the pattern asks for them.
            let real =
                |name: &str| Path::new(".").join(directory).join(name).canonicalize().unwrap_or_default();
            if let Some(results) = inputs.results_directory().filter(|top| !real(start).starts_with(top)) {
                let count = names.extract_if(.., |name| real(name).starts_with(results)).count();
                notes.extend(
                    (count > 0).then(|| format!("skipped {count} file(s) in the directory of --results")),
                );
            }
            for name in names {
                let file = inputs.add_item(&directory.join(&name), &name).map_err(|error| error.message)?;
                clash = clash.or_else(|| places.clash(&file, inputs));
                add(serde_json::to_vec(&file))?;
            }
            // The tasks of the other items succeed.
            notes.extend(clash);
        } else if let Some(path) = &self.lines {
            let bytes = read_bounded(&directory.join(path), MAX_LIST_BYTES).map_err(|error| error.message)?;
            inputs.note_list(directory.join(path), &bytes);
            let text = text::decode(bytes).map_err(|error| format!("{path}: {error}"))?;
            // Spreadsheets for macOS end the lines of a CSV file with a carriage return alone.
            let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
            if is_table(path) {
                notes.push(format!("{path}: `lines` makes a task of each line, also of a header; `csv` reads its rows and columns"));
            }
            let is_blank = |line: &&str| line.trim().is_empty();
            let blank = text.lines().filter(is_blank).count();
            if blank > 0 {
                notes.push(format!("{path}: skipped {blank} blank line(s)"));
            }
            let mut spaced =
                (1..).zip(text.lines()).filter(|(_, line)| !is_blank(line) && line.trim_end() != *line);
            if let Some((first, _)) = spaced.next() {
                let count = spaced.count() + 1;
                notes.push(format!("{path}: {count} item(s) end with white space, which they keep; the first is in line {first}"));
            }
            check(text.lines(), |number| format!("line {number} of {path}"))?;
            text.lines().filter(|line| !is_blank(line)).map(serde_json::to_vec).try_for_each(add)?;
        } else {
            check(self.items.iter().flatten().map(String::as_str), |number| format!("item {number}"))?;
            self.items.iter().flatten().map(serde_json::to_vec).try_for_each(add)?;
        }
        Ok(Items::List { lines, count: counted(count)?, columns: Vec::new() })
    }
}

/// The texts of the items of an array, if they are known before it runs.
pub fn texts(task: &TaskRequest, inputs: &Inputs) -> Option<Vec<String>> {
    if let Some(first) = task.first_item {
        return Some((0..task.count?).map(|index| ListedItem::number(first, index).text).collect());
    }
    let Upload::Bytes(lines) = inputs.open(&task.items.as_ref()?.digest).ok()?? else { return None };
    Some(lines.split(|byte| *byte == b'\n').flat_map(parse_item).map(|item| item.text).collect())
}

/// The note for a list of items whose first one names a file, for a task that gets none.
pub fn unsent_file(lines: &[u8], directory: &Path, format: Format) -> Option<String> {
    let item =
        parse_item(lines.split(|byte| *byte == b'\n').next()?).ok().filter(|item| item.file.is_none())?;
    let columns = serde_json::from_str::<BTreeMap<String, String>>(&item.text);
    let columns = columns.unwrap_or_else(|_| [(String::new(), item.text)].into());
    let is_file = |path: &String| Path::new(path).is_relative() && directory.join(path).is_file();
    let (column, path) = columns.iter().find(|(_, path)| is_file(path))?;
    let inputs = written(format, "inputs", &serde_json::json!([format!("{{{}}}", shown(column))]));
    Some(format!("an item names the file `{}`, which its task does not get; {inputs} sends it", shown(path)))
}

/// The note for a program that is told to write into a directory that its task lacks.
pub fn missing_directory(task: &TaskRequest, format: Format) -> Option<String> {
    let output = task.outputs.iter().find(|output| output.contains('/') && task.command.contains(output))?;
    let (directory, _) = output.split_once('/').filter(|(first, _)| !first.contains('{'))?;
    let places =
        task.inputs.iter().map(|file| &file.path).chain(task.inputs_from.iter().map(|input| &input.path));
    let is_given = |place: &String| place == IN_PLACE || place.split('/').next() == Some(directory);
    let paths = written(format, "output_paths", &serde_json::json!([shown(output)]));
    (task.directories.is_empty() && !places.into_iter().any(is_given)).then(|| {
        format!(
            "tasks start without the directory `{}`; {paths} in place of `outputs` creates it",
            shown(directory)
        )
    })
}

/// All patterns and paths of the files that a task keeps.
pub fn outputs(task: &TaskRequest) -> impl Iterator<Item = &String> {
    task.outputs.iter().chain(&task.optional_outputs).chain(&task.output_paths)
}

/// Each task, and the one whose items it has: itself, unless it follows another one item by item.
pub fn roots(tasks: &[TaskRequest]) -> impl Iterator<Item = (&TaskRequest, &TaskRequest)> {
    let named: BTreeMap<&String, &TaskRequest> =
        tasks.iter().filter_map(|task| Some((task.name.as_ref()?, task))).collect();
    tasks.iter().map(move |task| {
        let chain = core::iter::successors(Some(task), |task| named.get(task.items_after.first()?).copied());
        (task, chain.take(limits::STAGES).last().unwrap_or(task))
    })
}

/// Refuses an item that cannot be the value of a variable.
fn check<'a>(items: impl Iterator<Item = &'a str>, named: impl Fn(u64) -> String) -> Result<(), String> {
    for (number, item) in (1..).zip(items).filter(|(_, item)| !item.trim().is_empty()) {
        if item.contains('\0') {
            return Err(format!("{} contains a NUL byte; separate items with newlines", named(number)));
        }
        if item.len() > limits::COMMAND_BYTES {
            let (item, limit) = (named(number), limits::COMMAND_BYTES);
            return Err(format!("{item} is longer than {limit} bytes; put such data into `files`"));
        }
    }
    Ok(())
}

fn numbers(range: &str) -> Result<Items, String> {
    let (first, last) = ends(range).ok_or("a range is written FIRST..LAST, such as 1..100")?;
    if first > last {
        return Err(format!("the first number is larger than the last; write {last}..{first}"));
    }
    let count = last.abs_diff(first).saturating_add(1);
    Ok(Items::Numbers { first, count: counted(count)? })
}

/// The note for a range such as `001..100`. A shell would keep its zeros.
fn dropped_zeros(range: &str) -> Option<String> {
    let (first, _) = range.split_once("..").filter(|(first, _)| first.len() > 1 && first.starts_with('0'))?;
    let digits = first.len();
    Some(format!(
        "the items of `{range}` have no leading zeros; `printf %0{digits}d \"$GREY_ITEM\"` adds them"
    ))
}

/// The note for a command that has a variable of arrays as a whole argument. Only a shell replaces it.
pub fn unexpanded_variable(command: &[String]) -> Option<String> {
    let is_variable = |word: &&String| {
        let name = word.strip_prefix('$').map(|name| name.trim_matches(['{', '}', '(', ')']));
        matches!(name, Some(grey_variables::ITEM | grey_variables::INDEX))
    };
    // After `-c`, the variable is the script of a shell.
    let word = command.iter().take_while(|word| *word != "-c").find(is_variable)?;
    Some(format!(
        "the program gets the text `{word}`, not its value; a shell replaces variables: [\"sh\", \"-c\", \"LINE\"]"
    ))
}

/// The note for a variable that extends itself or names one of Grey's, such as `PATH = "$PATH:/opt"`.
pub fn variable_in_value(env: &BTreeMap<String, String>) -> Option<String> {
    let of_grey = env.iter().find(|(_, value)| value.starts_with("$GREY_") || value.starts_with("${GREY_"));
    if let Some((name, value)) = of_grey {
        return Some(format!(
            "`env` replaces no variables, so {} is the text `{}`; set it in a shell command",
            shown(name),
            shown(value)
        ));
    }
    let names_itself = |(name, value): &(&String, &String)| {
        value
            .split(':')
            .any(|part| part.strip_prefix('$').is_some_and(|rest| rest.trim_matches(['{', '}']) == *name))
    };
    let (name, _) = env.iter().find(names_itself)?;
    Some(format!("`env` does not replace `${name}`; write the whole value, or extend it in a shell command"))
}

/// The problem of a pattern of `outputs` that has one of Grey's variables.
pub fn variable_in_output(pattern: &str) -> Option<String> {
    if !pattern.contains('$') {
        return None;
    }
    let mut repaired = pattern.to_owned();
    for name in [
        grey_variables::OUT,
        grey_variables::INDEX,
        grey_variables::ITEM,
        grey_variables::TASK,
        grey_variables::JOB,
        grey_variables::ATTEMPT,
    ] {
        for variable in [format!("${name}"), format!("${{{name}}}"), format!("$({name})")] {
            repaired = match name {
                grey_variables::OUT => repaired.replace(&format!("{variable}/"), ""),
                _ => repaired.replace(&variable, "*"),
            };
        }
    }
    let repaired = (repaired != pattern).then(|| shown(&repaired))?;
    Some(format!("variables are not replaced in patterns, which start at $GREY_OUT; write \"{repaired}\""))
}
