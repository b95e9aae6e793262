//! The items of `each`.

use std::collections::BTreeMap;
use std::path::Path;

use grey_api::{InputRequest, TaskRequest};
use grey_document::location::is_object;
use grey_document::problems::shown;
use grey_document::spelling::written;
use grey_document::syntax::Format;
use grey_inputs::{Inputs, Upload, read_bounded};
use grey_io::pattern::Hidden;
use grey_request::{IN_PLACE, ListedItem, limits, parse_item};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::file_search::{Search, start_of};
use super::mentions::Mentions;
use super::places::Places;
use super::released::{self, Rules};
use super::sweep::{self, Axis, Rows};
use super::table::{self, json_lines};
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
    pub encoding: Option<String>,
    pub separator: Option<String>,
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
        /// Whether its author may expect columns, even if it has none.
        is_table: bool,
    },
    /// The server finds the items.
    OfOtherTasks,
}

/// The task file in which an `each` stands.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    pub directory: &'a Path,
    pub rules: Rules,
    pub mentions: &'a Mentions,
}

impl From<Rows> for Items {
    fn from(Rows { columns, lines, count }: Rows) -> Items {
        Items::List { lines, count, columns, is_table: true }
    }
}

/// The list of these items.
fn listed(
    items: impl IntoIterator<Item = impl Serialize>,
    columns: Vec<String>,
    is_table: bool,
) -> Result<Items, String> {
    let mut lines = Vec::new();
    let mut count = 0;
    for item in items {
        serde_json::to_writer(&mut lines, &item).map_err(|error| error.to_string())?;
        lines.push(b'\n');
        count += 1;
    }
    Ok(Items::List { lines, count: counted(count)?, columns, is_table })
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
        origin: Origin<'_>,
        given: &[InputRequest],
        inputs: &mut Inputs,
        notes: &mut Vec<String>,
    ) -> Result<Items, String> {
        if [&self.files, &self.lines, &self.csv].into_iter().flatten().any(|path| is_object(path)) {
            return Err("only local files can be items; name objects in `inputs`".to_owned());
        }
        self.check_file_keys(origin.rules)?;
        if self.from.is_some() || !self.after.is_empty() {
            Ok(Items::OfOtherTasks)
        } else if let Some(axes) = self.grid {
            sweep::grid(axes).map(Items::from)
        } else if let Some(path) = self.csv.as_ref().or(self.lines.as_ref()) {
            let local = origin.directory.join(path);
            let bytes = read_bounded(&local, MAX_LIST_BYTES).map_err(|error| error.message)?;
            inputs.note_list(local, &bytes);
            self.of_file(path, &bytes, origin, notes)
        } else if let Some(numbers) = self.numbers() {
            notes.extend(self.range.as_deref().and_then(dropped_zeros));
            numbers
        } else if let Some(pattern) = &self.files {
            let hidden = if self.hidden == Some(false) { Hidden::Skipped } else { Hidden::Matched };
            let search = Search { directory: origin.directory, rules: origin.rules, inputs };
            let mut names = search.files(pattern, hidden, notes)?;
            skip_results(&mut names, origin.directory, pattern, inputs, notes);
            of_files(&names, origin.directory, given, inputs, notes)
        } else {
            check(self.items.iter().flatten().map(String::as_str), |number| format!("item {number}"))?;
            listed(self.items.iter().flatten(), Vec::new(), false)
        }
    }

    /// Checks that the keys which describe a file have one.
    fn check_file_keys(&self, rules: Rules) -> Result<(), String> {
        if self.separator.is_some() && self.csv.is_none() {
            return Err("`separator` needs `csv`".to_owned());
        }
        if self.encoding.is_some() && self.csv.is_none() && self.lines.is_none() {
            return Err("`encoding` needs `csv` or `lines`".to_owned());
        }
        if rules == Rules::Released && (self.encoding.is_some() || self.separator.is_some()) {
            return Err("Grey 0.5.0 has no keys `encoding` and `separator`".to_owned());
        }
        Ok(())
    }

    /// The items of the file that `csv` or `lines` names.
    fn of_file(
        &self,
        path: &str,
        bytes: &[u8],
        origin: Origin<'_>,
        notes: &mut Vec<String>,
    ) -> Result<Items, String> {
        let in_file = |problem: String| format!("{path}: {problem}");
        let is_csv = self.csv.is_some();
        if is_csv && origin.rules == Rules::Released {
            return released::table(bytes).map(Items::from).map_err(in_file);
        }
        let text = table::decode(bytes, self.encoding.as_deref()).map_err(in_file)?;
        // Spreadsheets for macOS end the lines with a carriage return alone.
        let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
        let is_json = json_lines::is_json_lines(&text);
        if is_csv && !is_json {
            return table::rows(&text, self.separator.as_deref(), origin.mentions)
                .map(Items::from)
                .map_err(in_file);
        }
        let may_have_columns =
            is_csv || (origin.rules == Rules::Present && self.placeholders.as_deref() != Some("off"));
        let mut columns = Vec::new();
        if is_json && may_have_columns {
            columns = json_lines::columns(&text, origin.mentions).map_err(in_file)?;
            // A task of `lines` may only want the whole line, whose other keys need not fit into variables.
            columns.retain(|column| is_csv || origin.mentions.has(column));
        }
        if !is_json && is_table(path) {
            notes.push(format!(
                "{path}: `lines` makes a task of each line, also of a header; `csv` reads its rows and columns"
            ));
        }
        note_white_space(path, &text, notes);
        check(text.lines(), |number| format!("line {number} of {path}"))?;
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        listed(lines, columns, may_have_columns && (json_lines::has_objects(&text) || is_table(path)))
    }
}

/// Notes the lines of a list that are blank, and those that end with white space.
fn note_white_space(path: &str, text: &str, notes: &mut Vec<String>) {
    let is_blank = |line: &&str| line.trim().is_empty();
    let blank = text.lines().filter(is_blank).count();
    if blank > 0 {
        notes.push(format!("{path}: skipped {blank} blank line(s)"));
    }
    let mut spaced = (1..).zip(text.lines()).filter(|(_, line)| !is_blank(line) && line.trim_end() != *line);
    if let Some((first, _)) = spaced.next() {
        let count = spaced.count() + 1;
        notes.push(format!(
            "{path}: {count} item(s) end with white space, which they keep; the first is in line {first}"
        ));
    }
}

/// Keeps the results of one run from becoming items of the next, unless the pattern asks for them.
fn skip_results(
    names: &mut Vec<String>,
    directory: &Path,
    pattern: &str,
    inputs: &Inputs,
    notes: &mut Vec<String>,
) {
    let Some(results) = inputs.results_directory() else { return };
    let is_result = |name: &str| {
        let real = Path::new(".").join(directory).join(name).canonicalize();
        real.is_ok_and(|real| real.starts_with(results))
    };
    if is_result(start_of(pattern)) {
        return;
    }
    let count = names.extract_if(.., |name| is_result(name)).count();
    if count > 0 {
        notes.push(format!("skipped {count} file(s) in the directory of --results"));
    }
}

/// The items of files, which become inputs.
fn of_files(
    names: &[String],
    directory: &Path,
    given: &[InputRequest],
    inputs: &mut Inputs,
    notes: &mut Vec<String>,
) -> Result<Items, String> {
    let places = Places::of(given);
    let mut clash = None;
    let mut files = Vec::new();
    for name in names {
        let file = inputs.add_item(&directory.join(name), name).map_err(|error| error.message)?;
        clash = clash.or_else(|| places.clash(&file, inputs));
        files.push(file);
    }
    // The tasks of the other items succeed.
    notes.extend(clash);
    listed(files, Vec::new(), false)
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
