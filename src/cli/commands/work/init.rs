//! `grey init`: writes the defaults of a project.

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use grey_client::environment::file_name;
use grey_client::error::Error;
use grey_client::system::home;
use grey_client::{Reporter, harmless};
use grey_environment::Source;
use grey_taskfile::{DEFAULTS_FILE, ProjectDefaults};
use serde::Serialize;

use crate::cli::output::Output;

/// Arguments of `grey init`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey init                     write grey-project.toml
  grey run python train.py      run with the project's files and packages, and get changed files back

`grey run`, `shell`, `map` and `submit` use the file from any directory below it. Flags override it.

Every task then has the whole project as its input, so any edit makes all cached tasks run again. To cache the stages of
a pipeline separately, list the files of each in `inputs`, and submit with --no-defaults.")]
pub struct InitArguments {
    /// The top directory of the project
    #[arg(default_value = ".", value_name = "DIR")]
    directory: PathBuf,
}

#[derive(Serialize)]
struct Initialised<'a> {
    file: &'a Path,
    created: bool,
    /// The file that lists the dependencies.
    environment: Option<&'a Path>,
}

fn text(environment: &str) -> String {
    format!(
        "# Defaults for `grey run`, `shell`, `map` and `submit` in this directory and below. Flags win.
version = 2

[defaults]
project = \".\"           # the files that Git shows; .greyignore changes that
{environment:22}  # Python and packages from uv.lock, pixi.lock or requirements.txt
# extras = [\"test\"]
# cpu = 4
# memory = \"8GiB\"
# gpu = 1
"
    )
}

pub fn init(arguments: &InitArguments, output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let named = arguments.directory.display();
    let root = arguments.directory.canonicalize().ok().filter(|root| root.is_dir());
    let root = root.ok_or_else(|| Error::usage(format!("there is no directory {named}")))?;
    let mut shared =
        [home(), Some(std::env::temp_dir())].into_iter().flatten().flat_map(|path| path.canonicalize());
    if root.parent().is_none() || shared.any(|path| path == root) {
        let message =
            format!("every task that you start below {} would get all of its files", root.display());
        return Err(Error::usage(message).hint("run `grey init` in the directory of one project"));
    }
    let (source, file) = (Source::find(&root, Some(&root), &[]), root.join(DEFAULTS_FILE));
    let (line, summary) = match &source {
        Ok(Some(source)) => {
            ("environment = \"auto\"", format!("the environment of {}", file_name(&source.file)))
        }
        Ok(None) => {
            ("# environment = \"auto\"", "its Python packages once it has a Python lock file".to_owned())
        }
        Err(error) => {
            ("environment = \"none\"", format!("no packages, because of {}", harmless(&error.to_string())))
        }
    };
    let written = std::fs::File::create_new(&file).and_then(|mut new| new.write_all(text(line).as_bytes()));
    let created = match written {
        Ok(()) => true,
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            ProjectDefaults::read(&root, &root).map(|_| false)?
        }
        Err(error) => return Err(Error::io("write", file.display(), &error)),
    };
    let environment = source.iter().flatten().next().map(|source| source.file.as_path());
    output.result(&Initialised { file: &file, created, environment }, String::new)?;
    output.note(&match created {
        true => format!("wrote {DEFAULTS_FILE}: tasks get this project, and {summary}"),
        false => format!("{DEFAULTS_FILE} exists, and stays as it is"),
    });
    output
        .note("next: `grey run --dry-run` lists the files, and `grey run COMMAND` runs a command among them");
    Ok(0)
}
