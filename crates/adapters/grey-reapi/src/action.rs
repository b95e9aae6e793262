//! An action, and the task that runs it.

use std::collections::BTreeSet;

use bazel_remote_apis::build::bazel::remote::execution::v2::platform::Property;
use bazel_remote_apis::build::bazel::remote::execution::v2::{self, Command};
use grey_api::TaskRequest;
use grey_directory::Blob;
use grey_request::limits;
use tonic::Status;

use crate::caller::Caller;
use crate::digest::{self, named};
use crate::root_file_system::RootFileSystem;
use crate::status::{Result, missing};
use crate::{image, input_root, platform};

/// The variable by which the proof and the key in the cache cover the whole action, also its salt and its timeout.
/// Workers know actions by this name, and do not set `PYTHONUNBUFFERED` for them.
const DIGEST_VARIABLE: &str = "REMOTE_ACTION_DIGEST";
/// The same for an instance name that is no tenant.
const INSTANCE_VARIABLE: &str = "REMOTE_INSTANCE_NAME";

pub(crate) struct Action {
    pub(crate) blob: Blob,
    pub(crate) message: v2::Action,
    pub(crate) command: Command,
    pub(crate) root: Blob,
    file_system: Option<RootFileSystem>,
}

#[expect(deprecated, reason = "clients of version 2.0 send only these fields")]
impl Action {
    pub(crate) async fn read(caller: &Caller, blob: Blob) -> Result<Action> {
        let message: v2::Action = caller.message(blob).await?.ok_or_else(|| missing([blob]))?;
        let (command, root) =
            (named(message.command_digest.as_ref())?, named(message.input_root_digest.as_ref())?);
        let command: Command = caller.message(command).await?.ok_or_else(|| missing([command]))?;
        let file_system = RootFileSystem::of(caller, &command, root).await?;
        Ok(Action { blob, message, command, root, file_system })
    }

    pub(crate) fn properties(&self) -> &[Property] {
        self.message
            .platform
            .as_ref()
            .or(self.command.platform.as_ref())
            .map_or(&[], |platform| &platform.properties)
    }

    /// The arguments after the program as `@xargs` reads them, if they do not fit into the command of a task.
    fn long_arguments(&self) -> Result<Option<Vec<u8>>> {
        let words = &self.command.arguments;
        let size_bytes: usize = words.iter().map(String::len).sum();
        if words.len() <= limits::COMMAND_WORDS && size_bytes <= limits::COMMAND_BYTES {
            return Ok(None);
        }
        if words.iter().any(|word| word.contains('\0')) {
            return Err(Status::invalid_argument("an argument contains a NUL"));
        }
        // Linux adds a NUL and a pointer to each.
        let (size_bytes, max_bytes) = (size_bytes + 9 * words.len(), TaskRequest::MAX_XARGS_BYTES as usize);
        if size_bytes > max_bytes {
            return Err(Status::invalid_argument(format!(
                "the arguments need {size_bytes} bytes, and the limit is {max_bytes}; pass them in a parameter file"
            )));
        }
        Ok(Some((words.get(1..).unwrap_or_default().join("\0") + "\0").into_bytes()))
    }

    /// The outputs, as the client names them.
    pub(crate) fn outputs(&self) -> BTreeSet<&String> {
        let Command { output_paths, output_files, output_directories, .. } = &self.command;
        if output_paths.is_empty() {
            output_files.iter().chain(output_directories).collect()
        } else {
            output_paths.iter().collect()
        }
    }

    /// Whether an output has to be a directory or a file. Only the older lists say that.
    pub(crate) fn must_be_directory(&self, output: &String) -> Option<bool> {
        self.command.output_paths.is_empty().then(|| self.command.output_directories.contains(output))
    }

    /// A path of the working directory, from the input root. The root itself is the empty path.
    pub(crate) fn below_root(&self, path: &str) -> Result<String> {
        let outside = || {
            Status::invalid_argument(format!(
                "the path `{path:.200}` or the working directory leaves the input root"
            ))
        };
        let (mut names, directory) = (Vec::new(), &self.command.working_directory);
        for name in directory.split('/').chain(path.split('/')) {
            match name {
                "" | "." => {}
                ".." => drop(names.pop().ok_or_else(outside)?),
                name => names.push(name),
            }
        }
        if path.starts_with('/') || directory.starts_with('/') { Err(outside()) } else { Ok(names.join("/")) }
    }

    /// The task, as a lookup needs it. A submission also needs [`Action::store_inputs`].
    pub(crate) async fn task(&self, caller: &Caller) -> Result<TaskRequest> {
        let Action { blob, message, command, root, file_system } = self;
        if let Some(property) = command.output_node_properties.first() {
            return Err(Status::invalid_argument(format!(
                "the node property `{property:.100}` is not supported"
            )));
        }
        let timeout_ms = message.timeout.map_or(0, |time| {
            time.seconds.saturating_mul(1_000).saturating_add((i64::from(time.nanos) + 999_999) / 1_000_000)
        });
        let timeout_ms =
            u64::try_from(timeout_ms).map_err(|_| Status::invalid_argument("the timeout is negative"))?;
        let variables = command
            .environment_variables
            .iter()
            .map(|variable| (variable.name.clone(), variable.value.clone()));
        let of_task = |path: &str| {
            self.below_root(path).map(|path| if path.is_empty() { ".".to_owned() } else { path })
        };
        let mut task = TaskRequest {
            command: command.arguments.clone(),
            env: variables.chain([(DIGEST_VARIABLE.to_owned(), blob.digest.to_string())]).collect(),
            // Without it, an image would choose the directory.
            workdir: Some(of_task("")?),
            directories: (root.size_bytes > 0).then(|| input_root::by_digest(*root)).into_iter().collect(),
            output_paths: self.outputs().into_iter().map(|path| of_task(path)).collect::<Result<_>>()?,
            timeout_ms: (timeout_ms > 0).then_some(timeout_ms),
            cache: (!message.do_not_cache).then(|| "always".to_owned()),
            ..TaskRequest::default()
        };
        task.env.extend(caller.cache_name().map(|name| (INSTANCE_VARIABLE.to_owned(), name.to_owned())));
        if let Some(arguments) = self.long_arguments()? {
            task.command.truncate(1);
            task.stdin = Some(digest::request(Blob::of(&arguments)));
        }
        let mut properties = self.properties().to_vec();
        if let Some(file_system) = file_system {
            file_system.enter(caller, &mut properties, &mut task).await?;
            // Without its node properties, the tree has another digest.
            task.directories = vec![input_root::stored(caller, *root, true).await?];
        }
        if task.stdin.is_some() {
            task.command.insert(0, TaskRequest::XARGS.to_owned());
        }
        platform::apply(&properties, &mut task)?;
        task.cpu_millicores.get_or_insert(1_000);
        image::apply(caller, &properties, &mut task).await.map(|()| task)
    }

    /// Makes sure that the cluster has everything that the task names.
    pub(crate) async fn store_inputs(&self, caller: &Caller, task: &mut TaskRequest) -> Result<()> {
        image::must_be_stored(caller, self.properties(), task).await?;
        if let Some(root) = task.directories.first_mut().filter(|_| self.file_system.is_none()) {
            *root = input_root::stored(caller, self.root, false).await?;
        }
        caller.provide(Vec::from_iter(self.long_arguments()?.map(|bytes| (Blob::of(&bytes), bytes)))).await
    }
}
