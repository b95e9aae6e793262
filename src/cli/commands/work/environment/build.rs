//! `grey environment build` and `lock`: build an environment, and run nothing in it.

use std::path::PathBuf;

use grey_api::{Client, JobRequest};
use grey_client::connection::session::{Target, connect};
use grey_client::environment::{Built, Environments, decide_as_recorded, file_name, write_lock};
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::files::upload;
use grey_client::system::block_on;
use grey_client::units::shown_size;
use grey_client::{Progress, Reporter};
use grey_taskfile::{JOB_SUBJECT, task_flags};

use crate::cli::flags::ProjectArguments;
use crate::cli::output::{Output, table};
use crate::cli::task_flags::TaskArguments;

/// The flags of a task that the help lists. The others are accepted, so that those of `grey run` can be copied.
const LISTED_FLAGS: [&str; 13] = [
    "project",
    "extra",
    "group",
    "all-packages",
    "python",
    "index-strategy",
    "tool",
    "image",
    "architecture",
    "constraint",
    "tier",
    "sandbox",
    "gpu",
];

/// Arguments of `grey environment build`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey environment build                           build it now, so that the next run starts at once
  grey environment build --refresh-environment     resolve unpinned requirements again
  grey environment build requirements.txt --json   print `environment_layers` for a task of the HTTP API")]
#[command(mut_args = hide_unlisted)]
pub struct BuildArguments {
    /// `auto`, `local`, or the path of a lock file, requirements or a script [default: the project's, else `auto`]
    #[arg(value_name = "SOURCE", conflicts_with = "environment")]
    source: Option<PathBuf>,
    #[command(flatten)]
    task: TaskArguments,
    #[command(flatten)]
    setting: ProjectArguments,
    /// Tenant of the build [default: the context's, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT", help_heading = JOB_SUBJECT)]
    tenant: Option<String>,
}

/// Arguments of `grey environment lock`.
#[derive(clap::Args)]
pub struct LockArguments {
    #[command(flatten)]
    build: BuildArguments,
    /// Replace a lock file that exists
    #[arg(long)]
    force: bool,
}

pub const LOCK_EXAMPLES: &str = "\
Examples:
  grey environment lock                           write conda-lock.yml, pylock.toml, uv.lock or pixi.lock
  grey environment lock environment.yml --force   write it again after a change

Later tasks take their packages from the new file, and `grey verify` can check them by its hashes.";

fn hide_unlisted(argument: clap::Arg) -> clap::Arg {
    const OWN: [&str; 6] =
        ["source", "tenant", "build_env", "refresh_environment", "environment_network", "no_defaults"];
    let is_listed = LISTED_FLAGS.iter().chain(&OWN).any(|name| argument.get_id() == *name);
    let is_shown = is_listed || argument.is_global_set();
    argument.hide(!is_shown)
}

pub fn build(arguments: &BuildArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    with_each(arguments, true, target, output, async |built, _| {
        let mut parts_bytes = built.parts_bytes;
        let mut rows = Vec::new();
        for layer in &built.environment_layers {
            let size_bytes = layer.size_bytes.saturating_add(parts_bytes.take().unwrap_or(0));
            rows.push(vec![layer.digest.clone(), shown_size(size_bytes)]);
        }
        output.result(built, || table(&["LAYER", "SIZE"], &rows))
    })
}

pub fn lock(arguments: &LockArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    with_each(&arguments.build, false, target, output, async |built, client| {
        let file = write_lock(built, arguments.force, client).await?;
        output.note(&format!("wrote {}; commit it with the project", file_name(&file)));
        output.result(&serde_json::json!({ "file": file.to_string_lossy() }), String::new)
    })
}

/// Builds the environment of the flags, and gives it to `take`.
fn with_each(
    arguments: &BuildArguments,
    runs_setup: bool,
    target: &Target,
    output: &Output,
    take: impl AsyncFn(&Built, &Client) -> Result<(), Error>,
) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let mut flags = arguments.setting.flags(&arguments.task.0, output)?.without_files();
    let reading = Reading::default();
    let tenant = arguments.tenant.clone().or_else(|| target.tenant());
    let job = JobRequest { tenant, ..JobRequest::default() };
    let unread = reading.inputs(None, output).without_content();
    let has_default = !flags.prepare(&[], &job, unread)?.environments.is_empty();
    let source = arguments.source.clone().or((!has_default).then(|| "auto".into()));
    if let Some((flag, source)) =
        task_flags().into_iter().find(|flag| flag.long() == "environment").zip(source)
    {
        flags.add_path(flag, source);
    }
    let mut prepared = output
        .during_blocking("reading the inputs", || flags.prepare(&[], &job, reading.inputs(None, output)))?;
    decide_as_recorded(&mut prepared, target.is_local())?;
    if !runs_setup {
        prepared.environments.iter_mut().for_each(|(_, wanted)| wanted.setup = None);
    }
    let environments = Environments::of(&prepared, &reading)?;
    if environments.is_empty() {
        return Err(
            Error::usage("there is no environment to build").hint("name a lock file, `auto` or `local`")
        );
    }
    let grey_taskfile::Prepared { mut request, inputs, .. } = prepared;
    block_on(async {
        let client = connect(target, output).await?;
        client.act_for(request.tenant.as_deref());
        upload::send(&inputs, &client, output).await?;
        for built in
            environments.provide(&mut request, &arguments.setting.build(), target, &client, output).await?
        {
            take(&built, &client).await?;
        }
        Ok(0)
    })
}
