//! The task that the flags of `grey run` describe.

use std::path::{Path, PathBuf};

use grey_api::{BlobRequest, JobRequest, TaskRequest, TreeRequest};
use serde_json::{Value as Json, json};

use crate::document::problems::shown;
use crate::error::Error;
use crate::inputs::{Inputs, Location};
use crate::keys::flags::TaskFlag;
use crate::keys::options::{self, OPTIONS, Options};
use crate::keys::shape::Shape;
use crate::keys::tables::VERSION;

/// The values of flags, in the order in which each flag got them.
#[derive(Default, Clone)]
pub struct FlaggedTask {
    values: Vec<(TaskFlag, Json)>,
    paths: Vec<(TaskFlag, PathBuf)>,
}

impl FlaggedTask {
    /// Adds a result of [`TaskFlag::parse`].
    pub fn add(&mut self, flag: TaskFlag, value: Json) {
        self.values.push((flag, value));
    }

    /// Adds the value of a flag that takes a path.
    pub fn add_path(&mut self, flag: TaskFlag, path: PathBuf) {
        self.paths.push((flag, path));
    }

    fn paths(&self, key: &'static str) -> impl Iterator<Item = &Path> {
        self.paths.iter().filter(move |(flag, _)| flag.field.name == key).map(|(_, path)| path.as_path())
    }

    /// Whether the task gets the standard input of this process.
    pub fn reads_own_stdin(&self) -> bool {
        self.paths("stdin").any(|path| path == Path::new("-"))
    }

    /// The values by their keys, as the reader of task files returns them.
    fn keys(&self, command: &[String]) -> Result<Options, Error> {
        let mut task = Options::from_iter([("command".to_owned(), json!(command))]);
        for (TaskFlag { flag, field, table }, value) in &self.values {
            let around = match table {
                Some(table) => task.entry(table.name).or_insert_with(|| json!({})).as_object_mut(),
                None => Some(&mut task),
            };
            let Some(around) = around else { continue };
            let is_list = matches!(field.shape, Shape::List(..));
            match (
                around.entry(field.name).or_insert_with(|| if is_list { json!([]) } else { json!({}) }),
                value,
            ) {
                (Json::Array(items), _) => items.push(value.clone()),
                (Json::Object(entries), Json::Object(new)) => {
                    for (key, value) in new {
                        let differs =
                            entries.insert(key.clone(), value.clone()).is_some_and(|old| old != *value);
                        if let Some(reason) = flag.conflict.filter(|_| differs) {
                            let (long, key) = (flag.long, shown(key));
                            return Err(Error::usage(format!(
                                "--{long} names 2 values of `{key}`, and {reason}"
                            )));
                        }
                    }
                }
                (place, _) => *place = value.clone(),
            }
        }
        Ok(task)
    }

    /// The task for the HTTP API. Adds the files that it names to `inputs`.
    ///
    /// # Errors
    /// Flags contradict each other, or a file cannot be read.
    pub fn request(&self, command: &[String], inputs: &mut Inputs) -> Result<TaskRequest, Error> {
        let mut keys = self.keys(command)?;
        let trees = keys.remove("trees");
        let mut task = options::request(keys).map_err(Error::usage)?;
        inputs.gather(self.paths("inputs"), self.paths("stdin").next())?;
        (task.inputs, task.stdin) = (inputs.files.clone(), inputs.stdin.clone());
        self.paths("project").try_for_each(|project| inputs.add_project(project))?;
        task.directories.clone_from(&inputs.directories);
        if let Some(path) = self.paths("image").next() {
            let image = inputs.add_image(path, &path.display().to_string())?;
            (task.image, task.image_layers) = (Some(image.archive), image.layers);
        }
        for (path, file) in trees.iter().filter_map(Json::as_object).flatten() {
            let BlobRequest { digest, size_bytes } =
                inputs.add_archive(Path::new(file.as_str().unwrap_or_default()))?;
            task.trees.push(TreeRequest { path: path.clone(), digest, size_bytes });
        }
        Ok(task)
    }

    /// A task file in TOML with this task and the other fields of `job`. It belongs into the current directory.
    ///
    /// # Errors
    /// Flags contradict each other, or a task file cannot express one.
    pub fn task_file(&self, command: &[String], job: &JobRequest) -> Result<String, Error> {
        if self.reads_own_stdin() {
            let error = Error::usage("a task file cannot name the standard input of this command");
            return Err(error.hint("save it to a file, and name that with --stdin"));
        }
        let mut task = self.keys(command)?;
        for option in OPTIONS {
            if let (Shape::Amount(amount), Some(value)) = (&option.shape, task.get_mut(option.name)) {
                *value = json!(value.as_u64().map(amount.written));
            }
        }
        let inputs = self.paths("inputs").map(input).collect::<Result<Vec<Json>, Error>>()?;
        task.extend((!inputs.is_empty()).then(|| ("inputs".to_owned(), inputs.into())));
        for (flag, path) in self.paths.iter().filter(|(flag, _)| !flag.is_repeated()) {
            task.insert(flag.field.name.to_owned(), utf8(path)?.into());
        }
        let mut file: Options = json!(job).as_object().cloned().unwrap_or_default();
        file.retain(|key, _| !["name", "tasks"].contains(&key.as_str()));
        file.extend(task.get("name").map(|name| ("name".to_owned(), name.clone())));
        file.insert("task".to_owned(), json!([task]));
        let text = toml::to_string(&file).map_err(|error| Error::failed(error.to_string()))?;
        Ok(format!("version = {VERSION}\n{}{text}", if file.len() == 1 { "\n" } else { "" }))
    }
}

fn utf8(path: &Path) -> Result<&str, Error> {
    path.to_str().ok_or_else(|| {
        Error::usage(format!("a task file cannot name {}: it is not UTF-8 text", path.display()))
    })
}

/// The input of a task file for `--in`, which keeps only the last name of a path.
fn input(path: &Path) -> Result<Json, Error> {
    if Location::of(path)?.is_some() || path.file_name() == Some(path.as_os_str()) {
        return Ok(utf8(path)?.into());
    }
    Ok(json!({ "path": utf8(path)?, "to": utf8(&Inputs::last_name(path)?)? }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::file::read;
    use crate::keys::flags::task_flags;

    fn flagged(words: &[(&str, &str)]) -> FlaggedTask {
        let mut task = FlaggedTask::default();
        for (long, text) in words {
            let flag = task_flags().into_iter().find(|flag| flag.long() == *long).unwrap();
            match flag.takes_path() {
                true => task.add_path(flag, text.into()),
                false => task.add(flag, flag.parse(text).unwrap()),
            }
        }
        task
    }

    /// A valid value of a flag. A new flag of a plain form needs no line here.
    fn example(flag: &TaskFlag, file: &str) -> String {
        match (flag.long(), &flag.field.shape) {
            ("project", _) => format!("{file}.d"),
            _ if flag.takes_path() => file.to_owned(),
            ("tree", _) => format!("/opt/env={file}"),
            ("executor", _) => "process".to_owned(),
            (_, Shape::Amount(amount)) => amount.example.to_owned(),
            (_, Shape::Whole(from, _)) => (from + 7).to_string(),
            (_, Shape::Word(words) | Shape::Switch(words)) => words[words.len() - 1].to_owned(),
            ("preemptible" | "enter", _) => "false".to_owned(),
            (_, Shape::Flag) => "true".to_owned(),
            (_, Shape::Map(..)) => "gpu=2".to_owned(),
            _ => "data".to_owned(),
        }
    }

    #[test]
    fn each_flag_sets_its_field_and_prints_a_task_file_with_the_same_task() {
        let directory = tempfile::tempdir().unwrap();
        let (file, saved) = (directory.path().join("data.tar"), directory.path().join("job.toml"));
        std::fs::write(&file, "content").unwrap();
        std::fs::create_dir(directory.path().join("data.tar.d")).unwrap();
        let command = ["echo".to_owned(), "a \"b\"\n\u{7f}".to_owned()];
        for flag in task_flags() {
            let task = flagged(&[(flag.long(), &example(&flag, file.to_str().unwrap()))]);
            let request = task.request(&command, &mut Inputs::default()).unwrap();
            let field = format!("/{}", flag.api_field().replace('.', "/"));
            assert!(json!(request).pointer(&field).is_some(), "--{} does not set {field}", flag.long());
            let job = JobRequest { after: vec!["j3".to_owned()], ..JobRequest::default() };
            std::fs::write(&saved, task.task_file(&command, &job).unwrap()).unwrap();
            let name = request.name.clone().unwrap_or_default();
            let expected = JobRequest { name, tasks: vec![request], ..job };
            assert_eq!(read(&saved, Inputs::default()).unwrap().request, expected, "--{}", flag.long());
        }
    }

    #[test]
    fn printed_size_is_exact() {
        let text = flagged(&[("memory", "1234567B"), ("disk", "1536MiB")])
            .task_file(&[], &JobRequest::default())
            .unwrap();
        assert!(text.contains("memory = \"1234567B\"") && text.contains("disk = \"1.5GiB\""), "{text}");
    }

    #[test]
    fn repeated_flags_add_up_and_contradictions_are_refused() {
        let request = |words: &[(&str, &str)]| flagged(words).request(&[], &mut Inputs::default());
        let task = request(&[("env", "A=1"), ("env", "B=2"), ("env", "A=3"), ("out", "./a/"), ("out", "b")])
            .unwrap();
        assert_eq!(
            (json!(task.env), json!(task.outputs)),
            (json!({ "A": "3", "B": "2" }), json!(["a", "b"]))
        );
        assert!(request(&[("constraint", "zone=a"), ("constraint", "zone=a")]).is_ok());
        for (long, one, other) in [("constraint", "zone=a", "zone=b"), ("tree", "/a=x", "/a=y")] {
            let error = request(&[(long, one), (long, other)]).unwrap_err();
            assert!(error.message.starts_with(&format!("--{long} names 2 values")), "{error}");
        }
    }
}
