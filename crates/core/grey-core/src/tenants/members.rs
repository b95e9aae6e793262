//! Members: people who may use further tenants with the token that they have.

use serde::{Deserialize, Serialize};

use super::people::Person;
use crate::audit::{Audited, Description, audit_text};
use crate::model::{Answer, Rejection, TenantId, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// Adds a member to a tenant, or removes one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTenantMember {
    pub tenant: TenantId,
    pub person: Person,
    pub is_member: bool,
}

impl Audited for SetTenantMember {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::of_tenant("tenant.member", transaction.tenant_name(self.tenant))
            .with("person", audit_text(&self.person.to_string()))
            .with("member", self.is_member)
    }
}

impl State {
    /// All members, each with its tenants in ascending order.
    pub fn members(&self) -> impl Iterator<Item = (&Person, &Vec<TenantId>)> {
        self.members.iter()
    }
}

impl Transaction<'_> {
    pub(crate) fn set_tenant_member(&mut self, body: SetTenantMember) -> Result<Answer, Stop> {
        let SetTenantMember { tenant, person, is_member } = body;
        if !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        self.check_person(&person)?;
        let mut tenants = self.rows.members.get(&person).cloned().unwrap_or_default();
        if is_member && tenants.is_empty() && self.rows.base.members.len() >= limits::TOKENS {
            return refuse("members", "of all tenants are too many; remove some", limits::TOKENS as u64);
        }
        tenants.retain(|other| *other != tenant);
        tenants.extend(is_member.then_some(tenant));
        tenants.sort_unstable();
        if tenants.len() > limits::PERSON_TENANTS {
            return refuse(
                "tenants",
                "of this person are too many; remove some",
                limits::PERSON_TENANTS as u64,
            );
        }
        match tenants.is_empty() {
            true => self.forget_member(&person),
            false => self.rows.members.insert(person, tenants),
        }
        Ok(Answer::Identity)
    }

    pub(crate) fn forget_member(&mut self, person: &Person) {
        if self.rows.members.get(person).is_some() {
            self.rows.members.remove(person);
        }
    }
}
