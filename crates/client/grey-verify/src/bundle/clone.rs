//! The differences that come from the reader's clone, and not from the study: parts that it has not fetched, and line
//! endings that Git has converted.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use grey_client::error::Error;
use grey_inputs::{Checkout, Inputs, Lack, convertible};

use crate::verdict::Findings;

pub(super) fn error_of(lack: &Lack) -> Error {
    Error::usage(lack.to_string()).hint(format!("run `{}`, and verify again", lack.command))
}

/// Adds a lack to the error of a file that could not be read, because it may be the cause.
pub(super) fn with_advice(error: Error, lack: Option<&Lack>) -> Error {
    match lack {
        Some(lack) => error.hint(format!("{lack}; run `{}`, and verify again", lack.command)),
        None => error,
    }
}

/// Fails if the comparison of the inputs has needed something that the clone lacks.
pub(super) fn check_inputs(lacks: &[Lack], inputs: &Inputs, findings: &Findings) -> Result<(), Error> {
    let hiding = lacks.iter().find(|lack| inputs.may_lack_matches(lack));
    // Without a difference, the author has lacked the same.
    let differs = ["inputs", "packages"].into_iter().any(|check| findings.has_refused(check));
    let used = if differs { inputs.first_lack(lacks) } else { None };
    hiding.or(used).map_or(Ok(()), |lack| Err(error_of(lack)))
}

/// Fails if results differ that the clone around them has not fetched. `compared` is the result of their comparison.
pub(super) fn check_results(
    directory: &Path,
    compared: Result<(), Error>,
    findings: &Findings,
) -> Result<(), Error> {
    if compared.is_ok() && !findings.has_refused(super::results::CHECK) {
        return Ok(());
    }
    match Lack::around(directory).iter().find(|lack| lack.overlaps(directory)) {
        Some(lack) => Err(error_of(lack)),
        None => compared,
    }
}

/// Refuses the files whose line endings differ from the signed ones, unless Git can be the cause.
pub(super) fn check_line_endings(
    check: &'static str,
    files: &BTreeSet<PathBuf>,
    checkout: Option<&Checkout>,
    findings: &mut Findings,
) {
    for file in files.difference(&convertible(files)) {
        let shown = checkout.and_then(|checkout| file.strip_prefix(&checkout.top).ok()).unwrap_or(file);
        findings.refuse(
            check,
            format!(
                "`{}` differs from the signed file in its line endings, which Git does not convert there",
                shown.display()
            ),
        );
    }
}
