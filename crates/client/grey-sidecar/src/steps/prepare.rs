//! Makes the task for the calls of a function by the sequence of every command, and sends its files and packages.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use grey_api::TaskRequest;
use grey_client::connection::session::Target;
use grey_client::environment::{BuildSettings, Built, find_defaults, is_version_of};
use grey_client::error::{Error, USAGE};
use grey_client::files::local_inputs::Reading;
use grey_client::files::upload;
use grey_client::submission::env_file::EnvFile;
use grey_client::submission::prepare::{Mode, Preparation, answer_to_all};
use grey_client::submission::{Origin, Sent, Submission};
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter, harmless};
use grey_inputs::{Inputs, ProjectPart};
use grey_io::pattern::Pattern;
use grey_proof::Digest;
use grey_taskfile::{CallOptions, EnvironmentChoice, Prepared, ProjectDefaults};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::{changes, reads, target_of};
use crate::Host;
use crate::snapshot::Snapshot;

/// The fields of a task that follow from its files. A process can take calls that differ in them.
const FILE_FIELDS: [&str; 7] =
    ["inputs", "directories", "input_times", "time_order", "private_inputs", "absent_files", "commit"];

#[derive(Deserialize)]
pub struct Request {
    cluster: String,
    tenant: Option<String>,
    /// The options of the executor, and then those of the function.
    options: Vec<Json>,
    has_defaults: bool,
    /// The variables that the code of the calls names.
    mentioned: Vec<String>,
    interpreter: Interpreter,
    /// The minor version of the program's Python.
    python: String,
    refreshes: bool,
    /// The file for the snapshot, and that of the one before.
    snapshot: PathBuf,
    earlier: Option<PathBuf>,
    /// The file for the difference between the two.
    changes: PathBuf,
}

/// The Python that runs the calls unless they have an environment.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Interpreter {
    /// The one of the program, whose machine has the cluster.
    Own,
    /// The program has named one on the workers.
    Named,
    /// One of the same version.
    OfWorkers,
    /// The program wants only the environment, for commands.
    Unused,
}

pub fn prepare(request: &Request, host: Host, reporter: &dyn Reporter) -> Result<Json, Error> {
    let begun = SystemTime::now();
    let target = target_of(&request.cluster, host)?;
    let mut options = CallOptions::default();
    for keys in &request.options {
        options = CallOptions::read(keys)?.over(options);
    }
    let defaults = find_defaults(Path::new("."), !request.has_defaults, reporter)?;
    let defaults = defaults.map(ProjectDefaults::with_personal).transpose()?;
    let here =
        Path::new(".").canonicalize().map_err(|error| Error::io("find", "the current directory", &error))?;
    let submission = submission(request, &options, defaults.as_ref(), (&target, &here), reporter)?;
    let build = BuildSettings { refresh: request.refreshes, network: None, variables: Default::default() };
    let (mut task, inputs, built, data) = block_on(async {
        let Sent { client, mut request, inputs, built, data, .. } =
            submission.send(&build, &target, reporter).await?;
        let mut task = request.tasks.pop().ok_or_else(|| Error::failed("the call has no task"))?;
        let empty = empty_project(&mut task)?;
        upload::send(&empty, &client, reporter).await?;
        Ok((task, inputs, built, data))
    })?;
    if request.interpreter != Interpreter::Unused {
        built.iter().try_for_each(|built| must_run_bytecode(built, &request.python))?;
    }
    task.command.clear();
    add_patterns_for_out(&mut task);
    let mut members = fields(&task);
    let files = Map::from_iter(FILE_FIELDS.iter().filter_map(|name| members.remove_entry(*name)));
    let sent = inputs.take_sent_files();
    let project = sent.projects.first().cloned();
    // A running process catches up only with local files, so another version of a data set needs a new one.
    let versions = Vec::from_iter(data.values().map(|version| &version.digest));
    let setup = json!([members, project.as_deref().map(Path::to_string_lossy), versions]);
    let setup = Digest::of(setup.to_string().as_bytes()).0;
    let unnumbered = data.iter().filter(|(name, _)| name.version.is_none());
    let latest_data =
        Map::from_iter(unnumbered.map(|(name, version)| (name.name.clone(), version.version.into())));
    let mut snapshot = Snapshot { begun, sent, files: vec![], directories: vec![], absent: vec![], setup };
    reads::add(&mut snapshot, &inputs, &built, &here);
    snapshot.write(&request.snapshot)?;
    let earlier = request.earlier.as_deref().map(Snapshot::read).transpose()?;
    let changes_bytes = match earlier.filter(|earlier| earlier.setup == setup) {
        Some(earlier) => changes::write(&earlier.sent, &snapshot.sent, &request.changes)?,
        None => None,
    };
    let mut without_hints = task.clone();
    without_hints.drop_hints();
    let kept = fields(&without_hints);
    Ok(json!({
        "members": members,
        "files": files,
        "latest_data": latest_data,
        "hints": Vec::from_iter(fields(&task).keys().filter(|name| !kept.contains_key(*name))),
        "changes_bytes": changes_bytes,
        "project": project.as_deref().map(crate::paths::written),
        "rehashes": Reading::default().rehashes(),
        "is_isolated": is_isolated(&task),
        "has_packages": built.iter().any(|built| built.has_packages),
        "output_ends": Vec::from_iter(task.optional_outputs.iter().flat_map(|pattern| ends_of(pattern))),
    }))
}

fn submission(
    request: &Request,
    options: &CallOptions,
    defaults: Option<&ProjectDefaults>,
    (target, here): (&Target, &Path),
    reporter: &dyn Reporter,
) -> Result<Submission<'static>, Error> {
    let preparation = Preparation {
        reading: Reading::default(),
        results: Some(defaults.map_or(here, ProjectDefaults::root)),
        env_file: EnvFile::of(None),
        answer: answer_to_all(None)?,
        mode: Mode::Submit,
        target,
    };
    let command = [&["python".to_owned()], &request.mentioned[..]].concat();
    let ready = preparation.run(reporter, |inputs| {
        let mut prepared = options.prepare(&command, defaults, inputs)?;
        prepared.request.tenant.clone_from(&request.tenant);
        if !needs_environment(&prepared, options, request.interpreter) {
            prepared.environments.retain(|(_, wanted)| wanted.setup.is_some());
            for (_, wanted) in &mut prepared.environments {
                wanted.choice = EnvironmentChoice::None;
            }
        }
        Ok(prepared)
    });
    // No cluster is involved so far, so a file or a setting is at fault.
    let ready = ready.map_err(|error| Error { exit_status: USAGE, ..error })?;
    for remark in ready.prepared.inputs.take_remarks() {
        reporter.notify(NoticeKind::InputsDiffer, &harmless(&remark.to_string()));
    }
    let mut submission = Submission::new(ready, &preparation.reading, None, Origin::Call)?;
    if request.interpreter != Interpreter::Unused {
        submission.environments.choose_python(&request.python);
    }
    Ok(submission)
}

fn fields(task: &TaskRequest) -> Map<String, Json> {
    match json!(task) {
        Json::Object(fields) => fields,
        _ => Map::new(),
    }
}

/// Whether a task sees only the system directories of its worker.
fn is_isolated(task: &TaskRequest) -> bool {
    let level = task.constraints.as_ref().and_then(|constraints| constraints.sandbox.as_deref());
    level == Some("full")
        || task.network.as_deref().is_some_and(|network| network != "host")
        || task.image.is_some()
        || !task.trees.is_empty()
        || !task.mounts.is_empty()
}

/// False if the calls have their packages anyway, by the interpreter that runs them.
fn needs_environment(prepared: &Prepared, options: &CallOptions, interpreter: Interpreter) -> bool {
    let is_local = prepared.environments.iter().any(|(_, wanted)| wanted.choice == EnvironmentChoice::Local);
    match interpreter {
        Interpreter::Own if prepared.request.tasks.iter().any(is_isolated) => true,
        Interpreter::Own => options.names_environment() && !is_local,
        Interpreter::Named => options.names_environment(),
        Interpreter::OfWorkers | Interpreter::Unused => true,
    }
}

fn must_run_bytecode(built: &Built, own: &str) -> Result<(), Error> {
    match built.python.as_deref().filter(|version| !is_version_of(version, own)) {
        Some(other) => Err(Error::usage(format!(
            "this program runs Python {own}, and the environment of {} has Python {other}; calls need the same minor version",
            built.source.display()
        ))
        .hint("start the program in that environment, as `pixi run` and `conda run` do")),
        None => Ok(()),
    }
}

/// Only with a project does a pattern match both in the working directory and in `$GREY_OUT`, which has the results of
/// the calls. So a task that names outputs gets an empty one if it has none.
fn empty_project(task: &mut TaskRequest) -> Result<Inputs, Error> {
    let mut inputs = Inputs::default();
    let names_outputs =
        task.reproducible || task.verify.is_some() || (task.has_outputs() && !task.keeps_everything());
    if names_outputs && !task.has_project() {
        let empty =
            tempfile::tempdir().map_err(|error| Error::io("create", "a temporary directory", &error))?;
        inputs.add_project(empty.path(), ProjectPart::default())?;
        task.directories.append(&mut inputs.directories);
    }
    Ok(inputs)
}

/// The patterns of a task that starts below the top of its project begin with that directory, which `$GREY_OUT` lacks.
fn add_patterns_for_out(task: &mut TaskRequest) {
    let Some(start) = &task.workdir else { return };
    let prefix = format!("{}/", grey_io::pattern::escape(start));
    let short =
        Vec::from_iter(task.optional_outputs.iter().filter_map(|pattern| pattern.strip_prefix(&prefix)));
    let short = Vec::from_iter(short.into_iter().map(str::to_owned));
    task.optional_outputs.extend(short);
}

/// For each word of a pattern, the text before its first wildcard and after its last one, and whether it has none. So a
/// process can leave out most files that do not match, without knowing what wildcards mean.
fn ends_of(pattern: &str) -> Vec<(String, String, bool)> {
    const SPECIAL: [char; 5] = ['*', '?', '[', ']', '\\'];
    let mut ends = Vec::new();
    for word in Pattern::new(pattern).iter().flat_map(Pattern::words) {
        let word = word.trim_end_matches('/');
        let start = word.split(SPECIAL).next().unwrap_or_default();
        let end = word.rsplit(SPECIAL).next().unwrap_or_default();
        // `**/` can stand for nothing.
        ends.push((start.to_owned(), end.trim_start_matches('/').to_owned(), start == word));
    }
    ends
}

#[cfg(test)]
mod tests {
    use grey_io::pattern::Hidden;

    use super::*;

    #[test]
    fn ends_of_a_pattern_keep_every_path_that_it_matches() {
        let paths = ["a.csv", "d/a.csv", "d/e/b.json", "d", "run1", "a*"];
        for pattern in ["**", "*.csv", "**/a.csv", "d/**/*.{csv,json}", "d/", "run[0-9]", "a\\*", "./d/?.csv"]
        {
            let exact = Pattern::new(pattern.trim_end_matches('/')).unwrap();
            let matching = Vec::from_iter(paths.iter().filter(|path| exact.matches(path, Hidden::Matched)));
            assert!(!matching.is_empty(), "{pattern}");
            for path in matching {
                let keeps =
                    |(start, end, _): &(String, String, bool)| path.starts_with(start) && path.ends_with(end);
                assert!(ends_of(pattern).iter().any(keeps), "{pattern} {path}");
            }
        }
    }
}
