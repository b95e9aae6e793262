//! People with several tenants. Each request acts for one of them, so that data never passes from one to another. Only
//! lists cover all.

use grey_api::Role;
use grey_core::{TenantId, TokenRow};
use grey_node::membership::MembershipView;

use super::{Principal, Scope};

/// The tenants whose work a list shows.
#[derive(Debug, Clone)]
pub struct Visible {
    pub scope: Scope,
    further: Vec<TenantId>,
}

impl Visible {
    pub fn has(&self, tenant: TenantId) -> bool {
        self.scope.has(tenant) || self.further.contains(&tenant)
    }

    /// Its tenants, unless it has all.
    pub fn tenants(&self) -> Option<Vec<TenantId>> {
        let Scope::Only(own) = self.scope else { return None };
        Some(self.further.iter().copied().chain([own]).collect())
    }
}

impl From<Scope> for Visible {
    fn from(scope: Scope) -> Visible {
        Visible { scope, further: Vec::new() }
    }
}

impl Scope {
    /// The scope that may use the files of a listed task of this tenant.
    pub fn of_listed(self, tenant: TenantId) -> Scope {
        if let Scope::Only(_) = self { Scope::Only(tenant) } else { self }
    }
}

/// All tenants of a token, if its bearer is a member of further ones.
pub(super) fn tenants_of(membership: &MembershipView, row: &TokenRow) -> Vec<TenantId> {
    match (row.tenant, membership.further_tenants(&row.id)) {
        (None, _) | (_, []) => Vec::new(),
        (Some(own), further) => further.iter().copied().chain([own]).collect(),
    }
}

/// Whether a token reaches a tenant, regardless of its role and its expiry.
pub fn may_use(membership: &MembershipView, row: &TokenRow, tenant: TenantId) -> bool {
    row.tenant.is_none_or(|own| own == tenant) || membership.further_tenants(&row.id).contains(&tenant)
}

impl Principal {
    /// All its tenants if it has several, and otherwise none.
    pub fn tenants(&self) -> &[TenantId] {
        if let Principal::Bearer { extent, .. } = self { &extent.tenants } else { &[] }
    }

    pub fn visible(&self) -> Visible {
        Visible { scope: self.scope(), further: self.tenants().to_vec() }
    }

    /// The same person in another of its tenants, where it is at most a submitter. Any other choice changes nothing.
    #[must_use]
    pub fn acting_for(mut self, chosen: Option<TenantId>) -> Principal {
        if let Principal::Bearer { role, tenant, extent, .. } = &mut self
            && *tenant != chosen
            && chosen.is_some_and(|chosen| extent.tenants.contains(&chosen))
        {
            (*tenant, *role) = (chosen, Role::Submitter.min(*role));
        }
        self
    }
}
