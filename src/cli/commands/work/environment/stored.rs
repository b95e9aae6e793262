//! `grey environment list` and `prune`.

use grey_api::{PruneRequest, StoredEnvironment, calls};
use grey_client::clock::{minute, wall_ms};
use grey_client::connection::session::{Target, connect, tenant_of};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::units::{duration_ms, shown_size};
use grey_client::{Reporter, harmless};

use crate::cli::output::{Output, table};

/// The digits of an id that a table shows.
const ID_DIGITS: usize = 12;
/// The characters of a job's name that a table shows.
const NAME_CHARACTERS: usize = 40;

/// Arguments of `grey environment list`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey environment list
  grey environment list --unused-for 7d")]
pub struct ListArguments {
    /// Only those that no job has used for this long, such as `7d`
    #[arg(long, value_parser = duration_ms, value_name = "TIME")]
    unused_for: Option<u64>,
    /// Tenant of the environments [default: the context's, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
}

/// Arguments of `grey environment prune`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey environment prune                   all that no unfinished job or schedule needs
  grey environment prune --unused-for 7d
  grey environment prune 3f9a1c

The next run builds its environment again. Finished jobs keep their results, but a rerun needs that build.")]
pub struct PruneArguments {
    /// Ids from `grey environment list`, or their first digits [default: all]
    #[arg(value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    ids: Vec<String>,
    #[command(flatten)]
    among: ListArguments,
}

impl ListArguments {
    fn includes(&self, environment: &StoredEnvironment) -> bool {
        let idle_ms = wall_ms().saturating_sub(environment.used_at_ms);
        self.unused_for.is_none_or(|least_ms| !environment.in_use && idle_ms >= least_ms)
    }
}

fn short_id(environment: &StoredEnvironment) -> String {
    harmless(&String::from_iter(environment.id.chars().take(ID_DIGITS)))
}

fn listed(environments: &[StoredEnvironment]) -> String {
    let row = |environment: &StoredEnvironment| {
        let job = [&environment.last_job, &environment.last_job_name].into_iter().flatten().cloned();
        vec![
            short_id(environment),
            harmless(environment.name.as_deref().unwrap_or("uploaded")),
            shown_size(environment.size_bytes),
            if environment.in_use { "in use".to_owned() } else { minute(environment.used_at_ms) },
            harmless(&String::from_iter(Vec::from_iter(job).join(" ").chars().take(NAME_CHARACTERS))),
        ]
    };
    table(&["ID", "CONTENT", "SIZE", "LAST USED", "LAST JOB"], &Vec::from_iter(environments.iter().map(row)))
}

pub fn list(arguments: &ListArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = connect(target, output).await?;
        let tenant = tenant_of(&client, arguments.tenant.as_deref(), target).await?;
        let mut environments = client.call(calls::list_environments(&tenant)).await?.environments;
        environments.retain(|environment| arguments.includes(environment));
        output.results(&environments, || listed(&environments)).map(|()| 0)
    })
}

/// The only environment whose id begins with `digits`.
fn find<'a>(all: &'a [StoredEnvironment], digits: &str) -> Result<&'a StoredEnvironment, Error> {
    let found = Vec::from_iter(all.iter().filter(|one| one.id.starts_with(&digits.to_lowercase())));
    let problem = match found[..] {
        [one] => return Ok(one),
        [] => "no environment has",
        _ => "several environments have",
    };
    Err(Error::failed(format!("{problem} an id that begins with `{}`", harmless(digits)))
        .hint("`grey environment list` shows the ids"))
}

pub fn prune(arguments: &PruneArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = connect(target, output).await?;
        let tenant = tenant_of(&client, arguments.among.tenant.as_deref(), target).await?;
        let all = client.call(calls::list_environments(&tenant)).await?.environments;
        let mut chosen = match &arguments.ids[..] {
            [] => Vec::from_iter(&all),
            ids => ids.iter().map(|digits| find(&all, digits)).collect::<Result<_, _>>()?,
        };
        chosen.retain(|environment| arguments.among.includes(environment));
        let request = PruneRequest { ids: chosen.iter().map(|environment| environment.id.clone()).collect() };
        let pruned = client.call(calls::prune_environments(&tenant, &request)).await?;
        output.results(&pruned.environments, || match pruned.environments.len() {
            0 => "deleted no environment\n".to_owned(),
            count => format!(
                "{}deleted {count} environment(s) with {}; servers take about 5 minutes to remove the files\n",
                listed(&pruned.environments),
                shown_size(pruned.size_bytes)
            ),
        })?;
        chosen.retain(|environment| pruned.environments.iter().all(|one| one.id != environment.id));
        if chosen.is_empty() {
            return Ok(0);
        }
        let kept = Vec::from_iter(chosen.into_iter().map(short_id)).join(" ");
        let message = format!("kept {kept}, which a job, a schedule or another environment needs");
        if arguments.ids.is_empty() {
            output.note(&message);
            return Ok(0);
        }
        Err(Error::failed(message))
    })
}
