//! Chooses the rules by which a task file is read. A published study keeps those under which it ran.
//!
//! No statement names the release of a job. So the present rules count wherever they explain the tasks, and a verdict
//! says when it rests on the earlier ones.

use grey_client::error::Error;
use grey_taskfile::Rules;

use crate::verdict::Findings;

/// The sentence of a verdict that rests on the earlier rules.
pub(super) const BY_RELEASED_RULES: &str =
    "The task file was read as Grey 0.5.0 reads it; today it gives other tasks, or none.";

/// Runs a comparison with a task file, and keeps the findings of the rules that fit. `compare` also learns
/// whether to assume `grey submit --cache`.
pub(super) fn compare<T>(
    findings: &mut Findings,
    compare: impl Fn(Rules, bool, &mut Findings) -> Result<T, Error>,
) -> Result<(T, Rules), Error> {
    let mut released_findings = findings.clone();
    let mut cached_findings = findings.clone();
    let present = compare(Rules::Present, false, findings);
    // With the flag, the tasks of an array may lack their index.
    if present.is_ok()
        && findings.has_other_tasks()
        && let Ok(compared) = compare(Rules::Present, true, &mut cached_findings)
        && !cached_findings.has_other_tasks()
    {
        *findings = cached_findings;
        return Ok((compared, Rules::Present));
    }
    if present.is_err() || findings.has_other_tasks() {
        let released = grey_environment::released::with_released_rules(|| {
            compare(Rules::Released, false, &mut released_findings)
        });
        // A file that only the earlier rules can read is also contradicted by them.
        if let Ok(compared) = released
            && (present.is_err() || !released_findings.has_other_tasks())
        {
            *findings = released_findings;
            findings.not_checked(BY_RELEASED_RULES);
            return Ok((compared, Rules::Released));
        }
    }
    Ok((present?, Rules::Present))
}
