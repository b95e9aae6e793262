//! Further names of tenants, such as the accounts of a site. Their letter case does not count.

use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description, audit_text};
use crate::model::{Answer, Rejection, TenantId, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// Replaces the aliases of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTenantAliases {
    pub tenant: TenantId,
    pub aliases: Vec<String>,
}

impl Audited for SetTenantAliases {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::of_tenant("tenant.aliases", transaction.tenant_name(self.tenant))
            .with("aliases", audit_text(&self.aliases.join(",")))
    }
}

/// Commas separate the aliases in lists, and the path of a URL cannot have `.` or `..`.
fn is_alias(text: &str) -> bool {
    text.len() <= limits::NAME_BYTES
        && !matches!(text, "" | "." | "..")
        && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

impl State {
    /// The aliases of a tenant, in the operator's order and spelling.
    pub fn aliases_of(&self, tenant: TenantId) -> &[String] {
        self.tenant_aliases.get(&tenant).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn tenant_with_alias(&self, name: &str) -> Option<TenantId> {
        let mut rows = self.tenant_aliases.iter();
        rows.find(|(_, aliases)| aliases.iter().any(|alias| alias.eq_ignore_ascii_case(name)))
            .map(|(id, _)| *id)
    }

    /// The tenant with this name or alias.
    pub fn tenant_called(&self, name: &str) -> Option<TenantId> {
        let named = self.tenant_named(name).or_else(|| self.tenant_named(&name.to_ascii_lowercase()));
        named.map(|(id, _)| id).or_else(|| self.tenant_with_alias(name))
    }
}

impl Transaction<'_> {
    pub(crate) fn set_tenant_aliases(&mut self, body: SetTenantAliases) -> Result<Answer, Stop> {
        let SetTenantAliases { tenant, aliases } = body;
        if !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        if aliases.len() > limits::TENANT_ALIASES {
            return refuse("aliases", "are too many", limits::TENANT_ALIASES as u64);
        }
        for alias in &aliases {
            if !is_alias(alias) {
                let shown: String = alias.escape_debug().take(64).collect();
                let problem = format!(
                    "has `{shown}`; an alias has 1 to {} visible ASCII characters without commas, and is not `.` or `..`",
                    limits::NAME_BYTES
                );
                return refuse("aliases", &problem, 0);
            }
            if let Some(other) = self.rows.base.tenant_called(alias).filter(|other| *other != tenant) {
                let problem =
                    format!("has `{alias}`, which names the tenant `{}` already", self.tenant_name(other));
                return refuse("aliases", &problem, 0);
            }
        }
        match aliases.is_empty() {
            true => self.rows.tenant_aliases.remove(&tenant),
            false => self.rows.tenant_aliases.insert(tenant, aliases),
        }
        Ok(Answer::Identity)
    }
}
