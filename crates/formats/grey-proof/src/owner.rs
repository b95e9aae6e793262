//! The owner of a worker. It follows the tier in the worker's certificate and statements, as in `software+owner=lab`,
//! because released verifiers refuse further fields but accept any tier on which the two agree.

use crate::certificate::Certificate;

const MARK: &str = "+owner=";

/// The tier and the owner in the field `tier` of a certificate or a statement.
pub fn split_tier(certified: &str) -> (&str, Option<&str>) {
    certified.split_once(MARK).map_or((certified, None), |(tier, owner)| (tier, Some(owner)))
}

/// The text that [`split_tier`] takes apart.
pub fn tier_with_owner(tier: &str, owner: Option<&str>) -> String {
    owner.map_or_else(|| tier.to_owned(), |owner| format!("{tier}{MARK}{owner}"))
}

impl Certificate {
    /// The owner that the worker's join token has named.
    pub fn owner(&self) -> Option<&str> {
        split_tier(&self.tier).1
    }
}
