//! `grey tenant owners` and `grey tenant user`.

use grey_api::{Client, PermittedOwners, TenantStatus, TenantUserRequest, calls};
use grey_client::connection::routes::tenant_name;
use grey_client::error::Error;
use grey_client::{Reporter, harmless};

use crate::cli::output::Output;

pub const OWNERS_EXAMPLES: &str = "\
Examples:
  grey tenant owners ada campus physics-lab
  grey tenant owners ada --any";
pub const USER_EXAMPLES: &str = "\
Examples:
  grey tenant user ada --uid 1500 --gid 1500
  grey tenant user ada --auto";

/// Arguments of `grey tenant owners`.
#[derive(clap::Args)]
pub struct OwnersArguments {
    /// Name of the tenant
    name: String,
    /// The permitted owners; they replace the current list
    #[arg(value_delimiter = ',', value_name = "OWNER")]
    owners: Vec<String>,
    /// Permit all workers, also those without an owner
    #[arg(long, conflicts_with = "owners")]
    any: bool,
}

impl OwnersArguments {
    pub async fn apply(&self, client: &Client, output: &Output) -> Result<TenantStatus, Error> {
        let name = tenant_name(&self.name)?;
        let status = match self.owners.is_empty() && !self.any {
            true => client.call(calls::get_tenant(name)).await?,
            false => {
                client
                    .call(calls::set_tenant_owners(name, &PermittedOwners { owners: self.owners.clone() }))
                    .await?
            }
        };
        // A misspelled owner would otherwise show only in tasks that wait.
        if let Ok(capacity) = client.call(calls::get_capacity().tenant(name)).await {
            let is_absent =
                |owner: &&String| capacity.workers.iter().all(|equal| equal.owner.as_ref() != Some(*owner));
            for owner in status.owners.iter().filter(is_absent) {
                output.note(&format!(
                    "the owner `{}` has no worker for this tenant at present",
                    harmless(owner)
                ));
            }
        }
        Ok(status)
    }
}

/// Arguments of `grey tenant user`.
#[derive(clap::Args)]
pub struct UserArguments {
    /// Name of the tenant
    name: String,
    /// User id, from 1000. No other tenant can have it [default: the automatic one]
    #[arg(long, value_name = "ID")]
    uid: Option<u32>,
    /// Group id, from 1000. Tenants may share it [default: the automatic one]
    #[arg(long, value_name = "ID")]
    gid: Option<u32>,
    /// Reuse a user id that another tenant had before. This tenant then owns any files that still have that id
    #[arg(long, requires = "uid")]
    reassign: bool,
    /// Return to the automatic user
    #[arg(long, conflicts_with_all = ["uid", "gid"])]
    auto: bool,
}

impl UserArguments {
    pub async fn apply(&self, client: &Client, output: &Output) -> Result<TenantStatus, Error> {
        let name = tenant_name(&self.name)?;
        let before = client.call(calls::get_tenant(name)).await?;
        if self.uid.or(self.gid).is_none() && !self.auto {
            return Ok(before);
        }
        let request = TenantUserRequest { uid: self.uid, gid: self.gid, reassign: self.reassign };
        let after = client.call(calls::set_tenant_user(name, &request)).await?;
        if let Some((old, new)) = before.user.zip(after.user).filter(|(old, new)| old.uid != new.uid) {
            output.note(&format!(
                "files in mounts keep their owner; to hand them over: chown -hR --from={} {}:{} DIRECTORY",
                old.uid, new.uid, new.gid
            ));
        }
        Ok(after)
    }
}

/// The lines of `grey tenant show` about its owners, its aliases and its user.
pub fn trust_lines(tenant: &TenantStatus) -> String {
    let mut text = match tenant.owners.is_empty() {
        true => "owners    any\n".to_owned(),
        false => format!("owners    only {}\n", harmless(&tenant.owners.join(", "))),
    };
    if !tenant.aliases.is_empty() {
        text += &format!("aliases   {}\n", harmless(&tenant.aliases.join(", ")));
    }
    text.extend(tenant.user.map(|user| {
        let origin = if user.chosen { "chosen" } else { "automatic" };
        format!(
            "user      uid {}, gid {} ({origin}), when separated or at the isolation level `full`\n",
            user.uid, user.gid
        )
    }));
    text
}
