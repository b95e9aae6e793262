//! `grey user`: maps people to Unix users.

use grey_api::{Client, UserMapping, UserMappingRequest, UserRequirement, UserUnmapRequest, calls};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless};

use crate::cli::output::{Output, table};

/// The most unmapped logins that a list names.
const MAX_SHOWN_LOGINS: usize = 20;
const NOT_REQUIRED: &str = "the tasks of unmapped submitters are separated, and do not run as their own Unix users; \
                            `grey user require on` refuses them";

/// Subcommands of `grey user`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  grey user map ada --token 3f9a1c0277d4
  grey user map bob --login bob@lab.example --uid 1502
  grey user require on
  grey user unmap ada --cancel")]
pub enum UserCommand {
    /// Run future jobs of a token or a login as a Unix user; the workers must run as root
    #[command(group(clap::ArgGroup::new("person").args(["token", "login"]).required(true)))]
    Map {
        #[command(flatten)]
        mapping: Mapping,
        /// User id, from 1000 [default: the one that is mapped, else the one on this machine]
        #[arg(long, value_name = "ID")]
        uid: Option<u32>,
    },
    /// List the Unix users with their tokens and logins
    List,
    /// Remove a user, or only one of its tokens and logins
    Unmap {
        #[command(flatten)]
        mapping: Mapping,
        /// Cancel all unfinished jobs of the user
        #[arg(long)]
        cancel: bool,
    },
    /// Refuse tasks below the isolation level `full` from submitters without a Unix user
    Require {
        /// Whether to refuse them
        #[arg(value_parser = ["on", "off"])]
        setting: String,
    },
}

/// A user, and a token or a login.
#[derive(clap::Args)]
pub struct Mapping {
    /// Name of the Unix user on the workers
    user: String,
    /// Id of a token, as `grey token list` shows it
    #[arg(long, value_name = "ID", conflicts_with = "login")]
    token: Option<String>,
    /// Login name, such as ada@lab.example; with several providers, campus:ada@lab.example
    #[arg(long, value_name = "LOGIN")]
    login: Option<String>,
}

/// The id of a user of this machine. A static binary cannot ask a directory service itself.
fn local_uid(name: &str) -> Result<u32, Error> {
    let answer = std::process::Command::new("id").args(["-u", "--", name]).output().ok();
    let uid = answer.and_then(|answer| String::from_utf8(answer.stdout).ok()?.trim().parse().ok());
    uid.ok_or_else(|| {
        Error::usage(format!("this machine has no user `{}`", harmless(name)))
            .hint("add --uid with the id that the user has on the workers")
    })
}

fn listed(users: &[UserMapping]) -> String {
    let mut rows = Vec::new();
    for UserMapping { user, tokens, logins } in users {
        let tokens = tokens.iter().map(|token| {
            let expiry = if token.expired { ", expired" } else { "" };
            format!("token {:.12} ({}, made by {}{expiry})", token.id, token.name, token.created_by)
        });
        let mut people: Vec<String> =
            tokens.chain(logins.iter().map(|name| format!("login {name}"))).collect();
        people.extend(people.is_empty().then(|| "only earlier jobs and schedules".to_owned()));
        rows.extend(
            people.iter().map(|person| vec![harmless(&user.name), user.uid.to_string(), harmless(person)]),
        );
    }
    table(&["USER", "UID", "FOR"], &rows)
}

async fn map(client: &Client, mapping: &Mapping, uid: Option<u32>, output: &Output) -> Result<(), Error> {
    let before = client.call(calls::list_users()).await?;
    let known = before.users.iter().find(|one| one.user.name == mapping.user).map(|one| one.user.uid);
    let request = UserMappingRequest {
        user: mapping.user.clone(),
        uid: uid.or(known).map_or_else(|| local_uid(&mapping.user), Ok)?,
        token: mapping.token.clone(),
        login: mapping.login.clone(),
    };
    let mapped = client.call(calls::map_user(&request)).await?;
    output.result(&mapped, || listed(core::slice::from_ref(&mapped)))?;
    if request.token.is_some() {
        output
            .note("whoever created a token has seen its secret, so map only tokens that an operator created");
    }
    if !before.required {
        output.note(NOT_REQUIRED);
    }
    Ok(())
}

async fn list(client: &Client, output: &Output) -> Result<(), Error> {
    let list = client.call(calls::list_users()).await?;
    output.results(&list.users, || listed(&list.users))?;
    if let Some(first) = list.unmapped_logins.chunks(MAX_SHOWN_LOGINS).next() {
        let (count, names) = (list.unmapped_logins.len(), harmless(&first.join(", ")));
        output.note(&format!(
            "{count} login(s) have no user: {names}{}",
            if count > first.len() { ", …" } else { "" }
        ));
    }
    output.note(if list.required {
        "unmapped submitters are refused below the isolation level `full`"
    } else {
        NOT_REQUIRED
    });
    Ok(())
}

/// Runs a subcommand of `grey user`.
pub fn user(command: &UserCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        // No answer has a name of its own.
        output.must_not_be_names()?;
        let client = connect(target, output).await?;
        match command {
            UserCommand::Map { mapping, uid } => map(&client, mapping, *uid, output).await?,
            UserCommand::List => list(&client, output).await?,
            UserCommand::Unmap { mapping: Mapping { user, token, login }, cancel } => {
                let request = UserUnmapRequest {
                    user: user.clone(),
                    token: token.clone(),
                    login: login.clone(),
                    cancel: *cancel,
                };
                let done = client.call(calls::unmap_user(&request)).await?;
                output.result(&done, || format!("unmapped; {} job(s) cancelled\n", done.cancelled_jobs))?;
                output.note("tokens stay valid without the user; `grey token revoke` revokes one");
                if !client.call(calls::list_users()).await?.required {
                    output.note(NOT_REQUIRED);
                }
            }
            UserCommand::Require { setting } => {
                let done =
                    client.call(calls::require_users(&UserRequirement { required: setting == "on" })).await?;
                output.result(&done, || format!("{setting}\n"))?;
            }
        }
        Ok(0)
    })
}
