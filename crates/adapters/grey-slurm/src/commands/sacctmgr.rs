//! `sacctmgr`, as far as clients need it to check an account.

use grey_api::calls;
use grey_sbatch::Parsed;

use crate::cluster::Connect;
use crate::error::{Result, refuse};
use crate::text::print;

pub(super) const OPTIONS: &str = "n,noheader s,associations p,parsable P,parsable2";
pub(super) const USAGE: &str = "list user|account|association [format=account]";

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let words: Vec<String> = given.operands.iter().map(|word| word.to_ascii_lowercase()).collect();
    let has_other_fields = |word: &String| {
        word.starts_with("format=") && (!word.starts_with("format=account") || word.contains(','))
    };
    let lists_accounts = matches!(words.as_slice(), [verb, entity, rest @ ..]
        if ["list", "show"].contains(&verb.as_str())
            && ["user", "account", "assoc"].iter().any(|start| entity.starts_with(start))
            && !rest.iter().any(has_other_fields));
    if !lists_accounts {
        return refuse(format!("Grey has only `sacctmgr {USAGE}`; accounts are tenants, see `grey tenant`"));
    }
    let tenants = connect()?.call(calls::list_tenants())?.tenants;
    let accounts = tenants.iter().flat_map(|tenant| tenant.aliases.iter().chain([&tenant.name]));
    let heading = (!given.has("noheader")).then(|| "Account".to_owned());
    let lines = heading.into_iter().chain(accounts.map(|name| name.to_ascii_lowercase()));
    print(lines.map(|line| line + if given.has("parsable") { "|\n" } else { "\n" }).collect::<String>())
        .map(|()| 0)
}
