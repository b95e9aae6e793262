//! The task that the flags of `grey run` describe.

use std::path::{Path, PathBuf};

use grey_api::{BlobRequest, JobRequest, TaskRequest, TreeRequest};
use grey_document::Location;
use grey_document::problems::shown;
use grey_inputs::{Error, Inputs};
use serde_json::{Value as Json, json};

use crate::keys::flags::TaskFlag;
use crate::keys::options::{self, OPTIONS, Options};
use crate::keys::shape::Shape;
use crate::keys::tables::VERSION;
use crate::project::{ProjectDefaults, WantedEnvironment};

/// The values of flags, in the order in which each flag got them.
#[derive(Default, Clone)]
pub struct FlaggedTask {
    values: Vec<(TaskFlag, Json)>,
    paths: Vec<(TaskFlag, PathBuf)>,
    defaults: Option<ProjectDefaults>,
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

    /// These flags on top of the defaults of a project, as seen from the current directory.
    #[must_use]
    pub fn with_defaults(self, defaults: Option<ProjectDefaults>) -> FlaggedTask {
        FlaggedTask { defaults, ..self }
    }

    fn has(&self, key: &str) -> bool {
        self.values.iter().any(|(flag, _)| flag.field.name == key)
    }

    /// The defaults, if the task gets their project.
    fn own_project(&self) -> Option<&ProjectDefaults> {
        let named = self.paths("project").next();
        self.defaults.as_ref().filter(|own| named.map_or(own.sends_project(), |named| own.is_root(named)))
    }

    /// Whether the task gets the project of the defaults, and these have the key `like_shell`.
    pub fn is_like_shell(&self) -> bool {
        self.own_project().is_some_and(|own| own.like_shell == Some(true))
    }

    /// The project that the task gets.
    pub fn project(&self) -> Option<&Path> {
        self.paths("project").next().or_else(|| Some(Path::new(&self.own_project()?.top)))
    }

    /// The path of the current directory in the task, if its program starts there. It is empty, or ends with `/`.
    pub(super) fn below(&self) -> &str {
        self.own_project().filter(|_| !self.has("workdir")).map_or("", |own| &own.below)
    }

    /// The directory for the results of `grey run`: the one that is named, or else the project of the defaults.
    ///
    /// # Errors
    /// One is named, and the task keeps no files.
    pub fn results(&self, named: Option<&Path>) -> Result<Option<PathBuf>, Error> {
        let has_outputs = ["outputs", "optional_outputs", "output_paths"].iter().any(|key| self.has(key));
        if named.is_some() && !has_outputs && self.project().is_none() {
            return Err(Error::usage("--results needs files to fetch")
                .hint("add --out, --optional-out, --output-path or --project"));
        }
        Ok(named.map(Path::to_owned).or_else(|| Some(PathBuf::from(&self.own_project()?.top))))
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
                (Json::Array(items), Json::Array(new)) => items.extend(new.iter().cloned()),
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
        if let Some(below) = self.below().strip_suffix('/') {
            task.insert("workdir".to_owned(), below.into());
            // The worker looks for outputs from the top of the project, and of $GREY_OUT.
            let uses_out = command.iter().any(|word| word.contains(grey_variables::OUT));
            let pattern = if uses_out { String::new() } else { grey_io::pattern::escape(self.below()) };
            for (key, prefix) in
                [("outputs", &*pattern), ("optional_outputs", &*pattern), ("output_paths", self.below())]
            {
                for path in task.get_mut(key).and_then(Json::as_array_mut).into_iter().flatten() {
                    *path = format!("{prefix}{}", path.as_str().unwrap_or_default()).into();
                }
            }
        }
        Ok(task)
    }

    /// The keys together with the defaults, and the environment that they ask for.
    fn options(&self, command: &[String]) -> Result<(Options, Option<WantedEnvironment>), Error> {
        let mut keys = self.keys(command)?;
        for key in ["project", "image", "environment"] {
            keys.extend(self.paths(key).map(|path| (key.to_owned(), path.to_string_lossy().into())));
        }
        if let Some(defaults) = &self.defaults {
            keys = defaults.apply(keys);
            keys.entry("keep_on_cancel").or_insert(true.into());
        }
        keys.remove("project");
        let environment =
            WantedEnvironment::take(&mut keys, Path::new("."), self.project(), self.defaults.is_some());
        Ok((keys, environment))
    }

    /// The environment that the task asks for.
    ///
    /// # Errors
    /// Flags contradict each other.
    pub fn environment(&self) -> Result<Option<WantedEnvironment>, Error> {
        Ok(self.options(&[])?.1)
    }

    /// Whether the project is sent although no flag names it.
    pub fn has_unnamed_project(&self) -> bool {
        self.paths("project").next().is_none() && self.own_project().is_some()
    }

    fn add_project(&self, project: &Path, inputs: &mut Inputs) -> Result<(), Error> {
        if self.has_unnamed_project() {
            inputs.confine(project);
        }
        inputs.add_project(project, grey_inputs::ProjectPart::default())?;
        match self.below().strip_suffix('/') {
            Some(below)
                if inputs.paths_of(project).is_some_and(|paths| !paths.contains(below.as_bytes())) =>
            {
                let below = shown(below);
                Err(Error::usage(format!("the project leaves out `{below}`, so the task cannot start there"))
                    .hint(format!(
                        "change the directory, add `!/{below}/` to .greyignore, let --results name another one, or use --no-defaults"
                    )))
            }
            _ => Ok(()),
        }
    }

    /// The task for the HTTP API. Adds the files that it names to `inputs`.
    ///
    /// # Errors
    /// Flags contradict each other, or a file cannot be read.
    pub fn request(&self, command: &[String], inputs: &mut Inputs) -> Result<TaskRequest, Error> {
        inputs.gather(self.paths("inputs"), (self.below(), self.paths("stdin").next()))?;
        self.project().map(|project| self.add_project(project, inputs)).transpose()?;
        let mut task = self.without_files(command, inputs)?;
        (task.inputs, task.stdin) = (inputs.files.clone(), inputs.stdin.clone());
        task.directories.clone_from(&inputs.directories);
        Ok(task)
    }

    /// Like [`FlaggedTask::request`], with an empty working directory and without standard input.
    ///
    /// # Errors
    /// Flags contradict each other, or an archive cannot be read.
    pub fn without_files(&self, command: &[String], inputs: &mut Inputs) -> Result<TaskRequest, Error> {
        let (mut keys, _) = self.options(command)?;
        let (trees, image) = (keys.remove("trees"), keys.remove("image"));
        let mut task = options::request(keys).map_err(Error::usage)?;
        if let Some(path) = self.paths("image").next().or_else(|| image.as_ref()?.as_str().map(Path::new)) {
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

    /// A task file in TOML with this task and the other fields of `job`. It belongs in the current directory, where
    /// it gets the same defaults.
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
        let inputs = self
            .paths("inputs")
            .map(|path| input(path, self.below()))
            .collect::<Result<Vec<Json>, Error>>()?;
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
fn input(path: &Path, below: &str) -> Result<Json, Error> {
    let location = Location::of(path)?;
    if below.is_empty() && (location.is_some() || path.file_name() == Some(path.as_os_str())) {
        return Ok(utf8(path)?.into());
    }
    let name = location.map_or_else(|| Inputs::last_name(path), |location| Ok(location.name().into()))?;
    Ok(json!({ "path": utf8(path)?, "to": format!("{below}{}", utf8(&name)?) }))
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
            ("any-labels", _) | (_, Shape::Map(..)) => "gpu=2".to_owned(),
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
            let value = example(&flag, file.to_str().unwrap());
            let mut words = vec![(flag.long(), value.as_str())];
            words.extend((flag.long() == "include-workers").then_some(("gang", "2")));
            let task = flagged(&words);
            let request = task.request(&command, &mut Inputs::default()).unwrap();
            let field = format!("/{}", flag.api_field().replace('.', "/"));
            let keys = |wanted: WantedEnvironment| (wanted.choice, wanted.extras, wanted.groups);
            let environment = task.environment().unwrap().map(keys);
            let is_set = match field.as_str() {
                "/environment_layers" => environment.is_some(),
                field => json!(request).pointer(field).is_some(),
            };
            assert!(is_set, "--{} does not set {field}", flag.long());
            let job = JobRequest { after: vec!["j3".to_owned()], ..JobRequest::default() };
            std::fs::write(&saved, task.task_file(&command, &job).unwrap()).unwrap();
            let name = request.name.clone().unwrap_or_default();
            let expected = JobRequest { name, tasks: vec![request], ..job };
            let mut found = read(&saved, Inputs::default()).unwrap();
            assert_eq!(found.request, expected, "--{}", flag.long());
            assert_eq!(found.environments.pop().map(|(_, wanted)| keys(wanted)), environment);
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
