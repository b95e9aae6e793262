//! `grey token`: manages access tokens.

use std::path::{Path, PathBuf};

use grey_api::{
    Client, ErrorCode, JoinTokenStatus, Role, RootLoginRequest, TokenRequest, TokenStatus, calls,
};
use grey_client::clock::{until, wall_ms};
use grey_client::connection::routes::checked_name;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless, units};
use grey_proof::SigningKey;

use super::node::pairs;
use crate::cli::output::{Output, table};

/// Number of digits of a token's identity in a table, enough to revoke it.
const SHOWN_DIGITS: usize = 12;

/// Subcommands of `grey token`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  grey token create ci --role submitter --tenant acme --valid 90d > token
  grey context add production https://grey.example.com:7654 --ca ca.pem --token-file token
  grey token create ci --role submitter --tenant acme --same-as ci > next-token
  grey token revoke 3f9a0c51d2e7
  grey token list --join
  grey token create ada --role operator --root-key root.key > token

Roles: viewer sees what a tenant's jobs do; cache-reader also reads its cache and its input files; submitter also submits
and changes jobs; tenant-admin also makes the tenant's tokens; operator runs the cluster; auditor sees all work and the
cluster, and changes nothing; audit-reader reads the audit log and nothing else.")]
pub enum TokenCommand {
    /// Create a token, and print it once; the cluster stores only its digest
    Create(CreateArguments),
    /// List tokens, without their secrets
    List {
        /// List join tokens that are not used up
        #[arg(long)]
        join: bool,
    },
    /// Revoke a token
    Revoke {
        /// The token's identity, or its first digits
        id: String,
        /// Revoke a join token
        #[arg(long)]
        join: bool,
        /// Also remove the workers that have joined with it, once their tasks have finished
        #[arg(long, requires = "join")]
        remove_workers: bool,
    },
}

/// Arguments of `grey token create`.
#[derive(clap::Args)]
pub struct CreateArguments {
    /// Name that jobs show as their submitter
    name: String,
    /// Give the token to an existing person, with their jobs, schedules and download cache. Name one of their tokens, or
    /// one of their jobs [default: a new person]
    #[arg(long, value_name = "TOKEN|JOB", conflicts_with = "root_key")]
    same_as: Option<String>,
    /// Role: viewer, cache-reader, submitter, tenant-admin, operator, auditor or audit-reader
    #[arg(long, value_name = "ROLE")]
    role: Role,
    /// Tenant of the token [default: that of the token in use] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT")]
    tenant: Option<String>,
    /// Lifetime of the token
    #[arg(long, default_value = "90d", value_parser = units::duration_ms, value_name = "TIME")]
    valid: u64,
    /// Create an operator's token with the cluster's root key, without another token
    #[arg(long, value_name = "FILE", conflicts_with = "tenant")]
    root_key: Option<PathBuf>,
}

/// The request for an operator's token, signed with the root key in a file.
fn root_login(arguments: &CreateArguments, file: &Path) -> Result<RootLoginRequest, Error> {
    if arguments.role != Role::Operator {
        let error = Error::usage("`--root-key` creates only a token of the role operator");
        return Err(error.hint("write `--role operator`, and create other tokens with that one"));
    }
    let seed = grey_deploy::keys::root_key_in(file)?;
    Ok(RootLoginRequest::signed(
        &SigningKey::from_seed(seed.0),
        arguments.name.clone(),
        arguments.valid,
        wall_ms(),
    ))
}

fn shown_id(id: &str, wide: bool) -> String {
    if wide { id.to_owned() } else { id.chars().take(SHOWN_DIGITS).collect() }
}

fn expiry(is_expired: bool, at_ms: u64) -> String {
    if is_expired { "expired".to_owned() } else { until(at_ms) }
}

fn listed_to_join(tokens: &[JoinTokenStatus], wide: bool) -> String {
    let row = |token: &JoinTokenStatus| {
        let id = shown_id(&token.id, wide);
        let mut cells = vec![id, harmless(&token.role), expiry(token.expired, token.expires_at_ms)];
        match &token.terms {
            None => cells.extend(["1", "", "", "", ""].map(str::to_owned)),
            Some(terms) => cells.extend([
                terms.uses_left.map_or_else(|| "unlimited".to_owned(), |uses| uses.to_string()),
                terms.workers.to_string(),
                pairs(&terms.labels) + if terms.exact_labels { " (exact)" } else { "" },
                harmless(&terms.tenants.join(",")),
                terms.owner.as_deref().map(harmless).unwrap_or_default(),
            ]),
        }
        cells
    };
    table(
        &["TOKEN", "ROLE", "EXPIRES", "USES LEFT", "WORKERS", "LABELS", "TENANTS", "OWNER"],
        &tokens.iter().map(row).collect::<Vec<_>>(),
    )
}

fn listed(tokens: &[TokenStatus], wide: bool) -> String {
    let row = |token: &TokenStatus| {
        vec![
            shown_id(&token.id, wide),
            harmless(&token.name),
            harmless(token.role_name()),
            token.tenant.as_deref().map(harmless).unwrap_or_default(),
            expiry(token.expired, token.expires_at_ms),
            harmless(&token.created_by),
            token.person.as_deref().map(|person| shown_id(&harmless(person), wide)).unwrap_or_default(),
        ]
    };
    let rows: Vec<Vec<String>> = tokens.iter().map(row).collect();
    table(&["TOKEN", "NAME", "ROLE", "TENANT", "EXPIRES", "MADE BY", "PERSON"], &rows)
}

/// Names the identities of the tokens with this name, if no token has it as its identity.
async fn with_identities(client: &Client, name: &str, mut error: Error) -> Error {
    if error.code != Some(ErrorCode::NotFound.name()) {
        return error;
    }
    let tokens = client.call(calls::list_tokens()).await.map(|list| list.tokens).unwrap_or_default();
    let ids: Vec<String> =
        tokens.iter().filter(|token| token.name == name).map(|token| shown_id(&token.id, false)).collect();
    if ids.is_empty() {
        return error;
    }
    error.message =
        format!("`{}` is the name of a token, not its identity; nothing was revoked", harmless(name));
    error.hint(format!("`grey token revoke` takes the identity: {}", ids.join(", ")))
}

/// Tells the creator of a token that it is another person than an earlier token of its name.
async fn note_namesake(client: &Client, new: &TokenStatus, output: &Output) {
    // The token exists, so a failure here must not look like a refusal.
    let Ok(list) = client.call(calls::list_tokens()).await else { return };
    let is_namesake = |token: &&TokenStatus| {
        token.name == new.name && token.tenant == new.tenant && token.person != new.person
    };
    if let Some(namesake) = list.tokens.iter().find(is_namesake) {
        let id = shown_id(&harmless(&namesake.id), false);
        output.note(&format!(
            "token {id} has the same name, but is another person; a token that you create with `--same-as {id}` shares \
             its jobs and its download cache"
        ));
    }
}

/// Runs a subcommand of `grey token`.
pub fn token(command: &TokenCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = match (command, target) {
            // The root key serves an operator who has no token.
            (TokenCommand::Create(arguments), Target::Remote(_)) if arguments.root_key.is_some() => {
                target.client(output)
            }
            _ => connect(target, output).await?,
        };
        match command {
            TokenCommand::Create(arguments) => {
                // The name is the token's identity, and the token itself would be lost.
                output.must_not_be_names()?;
                let usual = || target.tenant().filter(|_| arguments.role.is_of_a_tenant());
                let request = TokenRequest {
                    name: arguments.name.clone(),
                    same_as: arguments.same_as.clone(),
                    role: arguments.role,
                    tenant: arguments.tenant.clone().or_else(usual),
                    valid_ms: arguments.valid,
                };
                let created = match &arguments.root_key {
                    Some(file) => {
                        client.call(calls::log_in_with_root_key(&root_login(arguments, file)?)).await?
                    }
                    None => client.call(calls::create_token(&request)).await?,
                };
                output.result(&created, || format!("{}\n", created.token))?;
                let status = &created.status;
                let tenant = status.tenant.as_ref().map(|tenant| format!(" of tenant {tenant}"));
                output.note(&format!(
                    "token {} of the role {}{}, valid for {}; it is not shown again",
                    status.id.chars().take(SHOWN_DIGITS).collect::<String>(),
                    harmless(status.role_name()),
                    tenant.unwrap_or_default(),
                    units::shown_span(arguments.valid),
                ));
                if arguments.same_as.is_none() && arguments.root_key.is_none() {
                    note_namesake(&client, status, output).await;
                }
            }
            TokenCommand::List { join: true } => {
                let list = client.call(calls::list_join_tokens()).await?;
                output.results(&list.tokens, || listed_to_join(&list.tokens, output.is_wide()))?;
            }
            TokenCommand::Revoke { id, join: true, remove_workers } => {
                let wanted = "the identity of a join token; `grey token list --join` shows them";
                let id = checked_name(id, wanted)?;
                if *remove_workers {
                    let removed = client.call(calls::remove_workers_of_token(id)).await?;
                    output.result(&removed, || format!("{}\n", removed.id))?;
                    output.note(&format!(
                        "revoked the token; {} worker(s) leave once their tasks have finished",
                        removed.workers
                    ));
                    return Ok(0);
                }
                let revoked = client.call(calls::revoke_join_token(id)).await?;
                output.result(&revoked, || format!("{}\n", revoked.id))?;
                output.note(&format!("revoked a join token of the role {}", harmless(&revoked.role)));
            }
            TokenCommand::List { join: false } => {
                let list = client.call(calls::list_tokens()).await?;
                output.results(&list.tokens, || listed(&list.tokens, output.is_wide()))?;
            }
            TokenCommand::Revoke { id, join: false, .. } => {
                let id = checked_name(id, "the identity of a token; `grey token list` shows them")?;
                let revoked = match client.call(calls::revoke_token(id)).await {
                    Ok(revoked) => revoked,
                    Err(error) => return Err(with_identities(&client, id, error.into()).await),
                };
                output.result(&revoked, || format!("{}\n", revoked.id))?;
                output.note(&format!("revoked token `{}`", harmless(&revoked.name)));
            }
        }
        Ok(0)
    })
}
