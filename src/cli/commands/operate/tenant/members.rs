//! `grey tenant aliases` and `grey tenant members`.

use grey_api::{Client, MemberRequest, TenantAliases, TenantMember, TenantStatus, calls};
use grey_client::connection::routes::tenant_name;
use grey_client::error::Error;
use grey_client::harmless;

use crate::cli::output::{Output, table};

pub const ALIASES_EXAMPLES: &str = "\
Examples:
  grey tenant aliases physics Proj_A.1 phy@gpu
  grey tenant aliases physics --none";
pub const MEMBERS_EXAMPLES: &str = "\
Examples:
  grey tenant members physics
  grey tenant members physics --token 3f9a01c2
  grey tenant members physics --login campus:ada --remove

A member is a submitter of the tenant, or a viewer if its own token has that role.";

/// Arguments of `grey tenant aliases`.
#[derive(clap::Args)]
pub struct AliasesArguments {
    /// Name of the tenant
    name: String,
    /// The aliases, which are case-insensitive; they replace the current list
    #[arg(value_delimiter = ',', value_name = "ALIAS")]
    aliases: Vec<String>,
    /// Remove all aliases
    #[arg(long, conflicts_with = "aliases")]
    none: bool,
}

impl AliasesArguments {
    pub async fn apply(&self, client: &Client) -> Result<TenantStatus, Error> {
        let name = tenant_name(&self.name)?;
        if self.aliases.is_empty() && !self.none {
            return Ok(client.call(calls::get_tenant(name)).await?);
        }
        Ok(client
            .call(calls::set_tenant_aliases(name, &TenantAliases { aliases: self.aliases.clone() }))
            .await?)
    }
}

/// Arguments of `grey tenant members`.
#[derive(clap::Args)]
pub struct MembersArguments {
    /// Name of the tenant
    name: String,
    /// Add the person who uses this token; `grey token list` shows the ids
    #[arg(long, value_name = "ID", group = "person")]
    token: Option<String>,
    /// Add the person with this login name
    #[arg(long, value_name = "PROVIDER:NAME", group = "person")]
    login: Option<String>,
    /// Remove that member instead
    #[arg(long, requires = "person")]
    remove: bool,
}

impl MembersArguments {
    pub async fn apply(&self, client: &Client, output: &Output) -> Result<u8, Error> {
        let name = tenant_name(&self.name)?;
        let request =
            MemberRequest { token: self.token.clone(), login: self.login.clone(), remove: self.remove };
        let list = match request == MemberRequest::default() {
            true => client.call(calls::list_tenant_members(name)).await?,
            false => client.call(calls::set_tenant_member(name, &request)).await?,
        };
        let row = |member: &TenantMember| {
            let token: String = member.token.as_deref().unwrap_or("login").chars().take(12).collect();
            vec![harmless(&member.name), harmless(&token)]
        };
        output.results(&list.members, || {
            table(&["NAME", "TOKEN"], &Vec::from_iter(list.members.iter().map(row)))
        })?;
        Ok(0)
    }
}
