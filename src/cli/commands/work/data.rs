//! `grey data`: files that a tenant keeps under a name.

use std::path::{Path, PathBuf};

use grey_api::{Client, DataAdded, DataRequest, DataVersion, calls};
use grey_client::clock::minute;
use grey_client::connection::names::{Names, Purpose};
use grey_client::connection::session::{Target, connect};
use grey_client::data::{self, name_of, size_of};
use grey_client::environment::find_defaults;
use grey_client::error::Error;
use grey_client::files::local_inputs::Reading;
use grey_client::system::block_on;
use grey_client::units::shown_size;
use grey_client::{Progress, Reporter, harmless};
use grey_request::{DATA_PREFIX, DataName, InvalidDataName};
use grey_taskfile::DEFAULTS_FILE;

use crate::cli::output::{Output, table};

/// The digits of a digest that a table shows, unless it is wide.
const DIGEST_DIGITS: usize = 12;

/// Subcommands of `grey data`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  grey data add mnist data/raw
  grey run --in data:mnist=data/raw python train.py
  grey data list
  grey data get mnist@1 old")]
pub enum DataCommand {
    /// Store a directory, a file or a result as the next version of a data set
    Add(AddArguments),
    /// List the data sets, or the versions of one
    List(ListArguments),
    /// Copy a data set to this machine
    Get(GetArguments),
    /// Delete a version of a data set, or all of them
    Delete(DeleteArguments),
}

/// The owner of data sets.
#[derive(clap::Args)]
pub struct TenantArgument {
    /// Tenant of the data sets [default: the context's, else that of the token, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
}

/// Arguments of `grey data add`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey data add mnist data/raw                      with the files that Git ignores
  grey data add weights.pt out/weights.pt           a single file
  grey data add mnist --from j7/download            the output files of a stage
  grey data add mnist --from j7/download data/raw   only a part of them

Only new bytes are uploaded. If the latest version has the same files, there is no new one.")]
pub struct AddArguments {
    /// Name: letters, digits, `_`, `.` and `-`
    #[arg(value_name = "NAME", value_parser = data_name)]
    data: DataName,
    /// Directory or file to store. With --from, its path among the output files [default with --from: all of them]
    #[arg(required_unless_present = "from")]
    path: Option<PathBuf>,
    /// Take the output files of a finished job or one of its stages, without fetching them
    #[arg(long, value_name = "JOB[/STAGE]")]
    from: Option<String>,
    /// Read every file, even if Grey remembers its digest [env: GREY_REHASH=1]
    #[arg(long, conflicts_with = "from")]
    rehash: bool,
    #[command(flatten)]
    tenant: TenantArgument,
}

/// Arguments of `grey data list`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey data list               the latest version of each
  grey data list mnist         all of its versions
  grey data list -o wide       with whole digests")]
pub struct ListArguments {
    /// List the versions of this data set
    #[arg(value_name = "NAME", value_parser = data_name)]
    data: Option<DataName>,
    #[command(flatten)]
    tenant: TenantArgument,
}

/// Arguments of `grey data get`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey data get mnist
  grey data get mnist@1 old
  grey data get                all that grey-project.toml names, each to its path

The path gets exactly the files of the version. Grey replaces another version there, and never any other files.")]
pub struct GetArguments {
    /// The data set, with `@` and a number for another version than the latest [default: those of the project]
    #[arg(value_name = "NAME", value_parser = data_name)]
    data: Option<DataName>,
    /// Where to put it [default: its path in the project, with the project's version; else its name]
    path: Option<PathBuf>,
    #[command(flatten)]
    tenant: TenantArgument,
}

/// Arguments of `grey data delete`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey data delete mnist@1
  grey data delete mnist --all

Jobs and schedules that were submitted with it keep their files. Its numbers are never used again.")]
pub struct DeleteArguments {
    /// The version, as in mnist@1, or a data set
    #[arg(value_name = "NAME", value_parser = data_name)]
    data: DataName,
    /// Delete the data set even if it has several versions
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    tenant: TenantArgument,
}

/// Users also write the name as an input has it.
fn data_name(text: &str) -> Result<DataName, InvalidDataName> {
    text.strip_prefix(DATA_PREFIX).unwrap_or(text).parse()
}

/// `JOB[/STAGE]` with the id of the job, which users may also name.
async fn with_id(names: Names<'_>, source: &str) -> Result<String, Error> {
    match source.split_once('/') {
        Some((job, stage)) => Ok(format!("{}/{stage}", names.job(Some(job), Purpose::Continue).await?)),
        None => names.job(Some(source), Purpose::Continue).await,
    }
}

/// A connection for the data sets of one tenant.
struct Session<'a> {
    client: Client,
    tenant: Option<String>,
    output: &'a Output,
}

impl<'a> Session<'a> {
    async fn open(named: &TenantArgument, target: &Target, output: &'a Output) -> Result<Session<'a>, Error> {
        let tenant = named.tenant.clone().or_else(|| target.tenant());
        let client = connect(target, output).await?;
        client.act_for(tenant.as_deref());
        Ok(Session { client, tenant, output })
    }

    async fn versions(&self, data: &DataName) -> Result<Vec<DataVersion>, Error> {
        let call = calls::list_data_versions(&data.to_string()).tenant(self.tenant.as_deref());
        Ok(self.client.call(call).await?.versions)
    }

    async fn add(&self, arguments: &AddArguments, target: &Target) -> Result<(), Error> {
        let Session { client, tenant, output } = self;
        let name = &arguments.data.name;
        if arguments.data.version.is_some() {
            return Err(Error::usage("the cluster chooses the number of a new version")
                .hint(format!("write only {name}")));
        }
        let added = match (&arguments.from, &arguments.path) {
            (None, Some(path)) => {
                let reading = Reading { rehash: arguments.rehash, ..Reading::default() };
                data::add(client, tenant.as_deref(), name, path, reading, *output).await?
            }
            (from, path) => {
                let names = Names { client, target, reporter: *output };
                let from = with_id(names, from.as_deref().unwrap_or_default()).await?;
                let path = path
                    .as_deref()
                    .map(|path| path.to_string_lossy().replace(std::path::MAIN_SEPARATOR, "/"));
                let request =
                    DataRequest { name: name.clone(), from: Some(from), path, ..DataRequest::default() };
                let call = calls::add_data_version(&request).tenant(tenant.as_deref());
                output.during("naming the result", client.call(call)).await?
            }
        };
        let DataAdded { latest, is_new } = &added;
        output.result(&added, || format!("{}\n", name_of(latest)))?;
        if *is_new {
            output.note(&format!("{}, digest {}", size_of(latest), harmless(&latest.digest)));
        } else {
            output.note("the latest version has the same files, so there is no new one");
        }
        // Otherwise the next run would ignore the change without a word.
        for (_, own) in
            find_defaults(Path::new("."), false, *output)?.iter().flat_map(|project| project.data())
        {
            if own.name == *name && own.version.is_some_and(|version| version != latest.version) {
                let new = name_of(latest);
                output
                    .note(&format!("this project's tasks still get {own}; write {new} into {DEFAULTS_FILE}"));
            }
        }
        Ok(())
    }

    async fn list(&self, arguments: &ListArguments) -> Result<(), Error> {
        let versions = match &arguments.data {
            Some(data) => self.versions(data).await?,
            None => self.client.call(calls::list_data_sets().tenant(self.tenant.as_deref())).await?.versions,
        };
        self.output.results(&versions, || listed(&versions, self.output.is_wide()))
    }

    async fn get(&self, arguments: &GetArguments) -> Result<(), Error> {
        let mut all = Vec::new();
        for (name, path) in wanted_copies(arguments, self.output)? {
            all.push(data::fetch(&self.client, self.tenant.as_deref(), &name, &path, self.output).await?);
        }
        let line = |fetched: &data::Fetched| {
            let name = name_of(&fetched.version);
            let path = harmless(&fetched.path);
            if fetched.is_new {
                format!("{path} now has {name}: {}\n", size_of(&fetched.version))
            } else {
                format!("{path} already has {name}\n")
            }
        };
        self.output.results(&all, || all.iter().map(line).collect())
    }

    async fn delete(&self, arguments: &DeleteArguments) -> Result<(), Error> {
        let mut data = arguments.data.clone();
        let name = &arguments.data.name;
        if arguments.all && data.version.is_some() {
            return Err(Error::usage("--all deletes every version")
                .hint(format!("write {name} --all, or only {data}")));
        }
        if !arguments.all {
            match &self.versions(&data).await?[..] {
                [only] => data.version = Some(only.version),
                several => {
                    return Err(Error::usage(format!("{name} has {} versions", several.len()))
                        .hint(format!("name one, as in {name}@1, or add --all")));
                }
            }
        }
        let call = calls::delete_data(&data.to_string()).tenant(self.tenant.as_deref());
        let deleted = self.client.call(call).await?.versions;
        self.output.results(&deleted, || {
            deleted.iter().map(|version| format!("deleted {}\n", name_of(version))).collect()
        })
    }
}

/// The versions to fetch, each with its path.
fn wanted_copies(arguments: &GetArguments, output: &Output) -> Result<Vec<(DataName, PathBuf)>, Error> {
    if let (Some(data), Some(path)) = (&arguments.data, &arguments.path) {
        return Ok(vec![(data.clone(), path.clone())]);
    }
    let mut copies = Vec::new();
    if let Some(defaults) = find_defaults(Path::new("."), false, output)? {
        for (place, of_project) in defaults.data() {
            match &arguments.data {
                Some(data) if data.name != of_project.name => {}
                Some(data) if data.version.is_some() => copies.push((data.clone(), defaults.path_of(place)?)),
                _ => copies.push((of_project.clone(), defaults.path_of(place)?)),
            }
        }
    }
    if copies.is_empty() {
        let Some(data) = &arguments.data else {
            return Err(Error::usage(format!("no {DEFAULTS_FILE} names data sets here"))
                .hint("name one: grey data get NAME"));
        };
        copies.push((data.clone(), PathBuf::from(&data.name)));
    }
    Ok(copies)
}

fn listed(versions: &[DataVersion], is_wide: bool) -> String {
    let digits = if is_wide { usize::MAX } else { DIGEST_DIGITS };
    let row = |version: &DataVersion| {
        vec![
            harmless(&version.name),
            version.version.to_string(),
            version.directory.files.to_string(),
            shown_size(version.directory.size_bytes),
            harmless(&String::from_iter(version.digest.chars().take(digits))),
            minute(version.added_at_ms),
            harmless(&version.added_by),
            harmless(version.from.as_deref().unwrap_or("-")),
        ]
    };
    let header = ["NAME", "VERSION", "FILES", "SIZE", "DIGEST", "ADDED", "BY", "FROM"];
    table(&header, &Vec::from_iter(versions.iter().map(row)))
}

pub fn data(command: &DataCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        match command {
            DataCommand::Add(arguments) => {
                Session::open(&arguments.tenant, target, output).await?.add(arguments, target).await?
            }
            DataCommand::List(arguments) => {
                Session::open(&arguments.tenant, target, output).await?.list(arguments).await?
            }
            DataCommand::Get(arguments) => {
                Session::open(&arguments.tenant, target, output).await?.get(arguments).await?
            }
            DataCommand::Delete(arguments) => {
                Session::open(&arguments.tenant, target, output).await?.delete(arguments).await?;
            }
        }
        Ok(0)
    })
}
