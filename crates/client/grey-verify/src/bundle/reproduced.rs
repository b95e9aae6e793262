//! The re-executions that count for a reader, by the verdicts of a bundle.

use std::collections::BTreeSet;

use grey_proof::CheckedResult;

use super::chain::Chain;
use crate::statements::{Circumstances, OWNERS, Requirements};
use crate::verdict::Findings;

/// Whether a re-execution meets the requirements, and `accepts` it. A verdict has neither its tier nor its isolation level,
/// so a reader who demands them needs its proof.
pub(super) fn counts(
    chain: &Chain,
    check: &CheckedResult,
    requirements: &Requirements,
    accepts: impl Fn(&Circumstances) -> bool,
) -> bool {
    match chain.attempt_of(check) {
        Some(attempt) => {
            requirements.unmet(&attempt.circumstances).is_empty() && accepts(&attempt.circumstances)
        }
        None => !requirements.excludes_workers(),
    }
}

/// Holds each result to `--reproduced`.
pub(super) fn check(chain: &Chain, requirements: &Requirements, findings: &mut Findings) {
    let Some(required) = requirements.reproduced else { return };
    // A re-execution has the result of the task that it confirms, so the owners of that one count for both.
    let checks = chain.attempts().flat_map(|(_, attempt)| &attempt.reproductions.checks);
    let checks: BTreeSet<(u64, u32)> = checks.map(|check| (check.task, check.epoch)).collect();
    let mut results = 0;
    for (id, attempt) in
        chain.attempts().filter(|(_, attempt)| !checks.contains(&(attempt.origin.1, attempt.origin.2)))
    {
        results += 1;
        // Otherwise an author could cut a wrong result out of the chain.
        if attempt.inputs.is_none() && !attempt.circumstances.is_noop {
            let problem = "so it may build on results that nobody has reproduced";
            findings.refuse(OWNERS, format!("the bundle lacks the inputs of t{id}, {problem}"));
        }
        let all = &attempt.reproductions;
        let owners = all.other_owners(|check| counts(chain, check, requirements, |_| true));
        if owners >= required as usize {
            continue;
        }
        let advice = if owners < all.other_owners(|_| true) {
            "a re-execution counts only with a proof that meets the other requirements".to_owned()
        } else if !all.checks.is_empty() && !all.has_owner() {
            "its own worker has no owner and may belong to any of them, so one does not count".to_owned()
        } else if all.checks.iter().any(|check| check.owner.is_none()) {
            "a worker without an owner does not count".to_owned()
        } else {
            format!("`grey task verify t{id} --workers {required}` asks for more, before a new export")
        };
        findings.refuse(
            OWNERS,
            format!(
                "{owners} other owner(s) got the result of t{id}, and the minimum is {required}; {advice}"
            ),
        );
    }
    let meaning = format!("at least {required} other owner(s) got each of {results} result(s)");
    findings.end(OWNERS, results, meaning);
}
