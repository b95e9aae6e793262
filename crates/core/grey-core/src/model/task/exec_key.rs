//! The execution key: one digest of everything that a task executes. Statements sign it, so its bytes never change.

use grey_proof::{Digest, ExecInputs, exec_key};

use super::directories::InputDirectory;
use super::flow::Stage;
use super::parts::Work;
use super::spec::TaskSpec;
use super::trees::{ENVIRONMENT_LAYER_NAMES, TaskTree};
use crate::model::unix_user::RunAs;

const SECRET_ENV: &str = grey_variables::SECRET_ENV;
const OUTPUT_PATHS: &str = grey_variables::OUTPUT_PATHS;
const WORKDIR: &str = grey_variables::WORKDIR;
const NO_INDEX: &str = grey_variables::NO_INDEX;
const PLACEHOLDERS: &str = grey_variables::PLACEHOLDERS;
/// The variable with the Unix user of a mapped person, in the form of [`RunAs::as_variable`].
pub const RUN_AS_VARIABLE: &str = grey_variables::RUN_AS;

/// The options that execution keys and manifests both state as variables, under names that no task can set. Secret
/// variables count only by their presence.
pub(super) fn as_variables(
    secret_env: Option<Digest>,
    output_paths: Option<&[String]>,
    workdir: Option<&str>,
    run_as: Option<&RunAs>,
    no_index: bool,
    placeholders_everywhere: bool,
) -> impl Iterator<Item = (String, String)> {
    let variables = [
        secret_env.map(|_| (SECRET_ENV, String::new())),
        // No path has an empty part.
        output_paths.map(|paths| (OUTPUT_PATHS, paths.join("//"))),
        workdir.map(|path| (WORKDIR, path.to_owned())),
        run_as.map(|user| (RUN_AS_VARIABLE, user.as_variable())),
        no_index.then(|| (NO_INDEX, String::new())),
        placeholders_everywhere.then(|| (PLACEHOLDERS, "everywhere".to_owned())),
    ];
    variables.into_iter().flatten().map(|(name, value)| (name.to_owned(), value))
}

/// The option that a manifest states as the variable of this name.
pub fn option_as_variable(name: &str) -> Option<&'static str> {
    let options = [
        (SECRET_ENV, "secret_env"),
        (OUTPUT_PATHS, "output_paths"),
        (WORKDIR, "workdir"),
        (NO_INDEX, "index = false"),
        (PLACEHOLDERS, "placeholders = everywhere"),
    ];
    options.into_iter().find_map(|(variable, option)| (variable == name).then_some(option))
}

impl TaskSpec {
    /// The digest of everything that a task executes. Apart from it, a task only sees its identity: `GREY_TASK`,
    /// `GREY_JOB`, `GREY_ATTEMPT`, and its index among equal tasks in `GREY_INDEX`.
    /// Output files of other tasks count by the ids of those tasks, whose proofs cover the files. A range of items
    /// counts by its first number, a list of items by its digest.
    pub fn exec_key(&self, stage: Option<&Stage>) -> Digest {
        let Work {
            executor,
            command,
            environment,
            workdir,
            run_as,
            stdin,
            files,
            directories,
            trees,
            environment_layers,
            mounts,
            secrets,
            secret_env,
            outputs,
            optional_outputs,
            output_paths,
            placeholders,
            placeholders_everywhere,
            no_index,
            links,
            // A flag of the statement has them.
            channel: _,
            offered_input: _,
            // It works only over the network, which a proof states.
            api_access: _,
            // These follow from the command, the image and the outputs.
            own_binary: _,
            image_layers: _,
            environment_parts: _,
            large_outputs: _,
            output_directories: _,
            keep_all: _,
            // They are circumstances of the attempt, like the date.
            input_times: _,
            time_order: _,
            private_inputs: _,
            // It can only make an attempt fail.
            absent_files: _,
            // Only the manifest has these.
            network: _,
            download_cache: _,
            array_part: _,
            inputs_in_place: _,
        } = self.work();
        let mut inputs: Vec<(String, Digest, bool)> =
            files.iter().map(|file| (file.path.clone(), file.blob.digest, file.executable)).collect();
        let gathered = stage.into_iter().flat_map(|stage| &stage.inputs);
        inputs.extend(gathered.map(|outputs| (outputs.path.clone(), outputs.digest(), false)));

        // Everything else counts as a variable. No real one has a `=` in its name, so nothing else leads to the same key.
        let part = |kind: &str, name: &str, value: &str| (format!("GREY_{kind}={name}"), value.to_owned());
        let mut parts = environment.to_vec();
        parts.extend(stage.and_then(|stage| stage.items).map(|items| items.key_part()));
        if let Some(secrets) = secrets {
            parts.extend(secrets.variables.iter().map(|name| part("SECRET", name, "variable")));
            parts.extend(secrets.files.iter().map(|name| part("SECRET", name, "file")));
        }
        for mount in mounts.iter().flat_map(|mounts| &mounts.mounts) {
            parts.push(part("MOUNT", &mount.name, &mount.mode_and_place()));
        }
        parts.extend(as_variables(
            secret_env,
            output_paths,
            workdir,
            run_as,
            no_index,
            placeholders_everywhere,
        ));
        parts.extend(
            trees.iter().map(|TaskTree { place, blob }| part("TREE", place, &blob.digest.to_string())),
        );
        for (name, layer) in ENVIRONMENT_LAYER_NAMES.into_iter().zip(environment_layers) {
            parts.push(part("TREE", name, &layer.digest.to_string()));
        }
        for InputDirectory { path, content } in directories {
            parts.push(part("DIRECTORY", path, &content.digest.to_string()));
        }
        parts.extend(optional_outputs.iter().map(|pattern| part("OPTIONAL_OUTPUT", pattern, "")));
        if let Some(placeholders) = placeholders {
            let names =
                placeholders.columns.iter().map(String::as_str).chain(placeholders.paths.then_some(""));
            parts.extend(names.map(|name| part("PLACEHOLDER", name, "")));
        }
        for (input, role) in links.iter().flat_map(|links| links.roles.iter().enumerate()) {
            parts.push(part("SOURCE", &input.to_string(), role.name()));
        }
        exec_key(&ExecInputs {
            executor: executor.name(),
            command,
            environment: &parts,
            stdin: stdin.map(|blob| blob.digest),
            inputs: &inputs,
            outputs,
        })
    }
}
