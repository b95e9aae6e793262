//! `grey verify` for a bundle: the chain from the reader's inputs, through every task, to the reader's results.

mod chain;
mod findings;
mod results;
mod stages;
mod summary;
mod task_file;

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};
use std::path::Path;

use chain::Chain;
use findings::Findings;
use flate2::read::MultiGzDecoder;
use grey_proof::RootFile;
use grey_proof::provenance::BundleHeader;

use crate::cli::error::{ANSWER_IS_NO, CliError};
use crate::cli::files::reading::unreadable;
use crate::cli::output::{Output, harmless};

/// The reader's files and requirements.
#[derive(Clone, Copy)]
pub struct Comparisons<'a> {
    pub task_file: Option<&'a Path>,
    pub results: Option<&'a Path>,
    pub quorum: Option<u32>,
}

/// The lines of a file, and whether they are compressed.
fn open(path: &Path) -> std::io::Result<(Box<dyn BufRead>, bool)> {
    let (mut file, mut magic) = (File::open(path)?, Vec::new());
    file.by_ref().take(2).read_to_end(&mut magic)?;
    file.rewind()?;
    Ok(match magic == [0x1f, 0x8b] {
        true => (Box::new(BufReader::new(MultiGzDecoder::new(file))), true),
        false => (Box::new(BufReader::new(file)), false),
    })
}

/// Whether a file is a bundle. No other file of proofs is compressed.
pub fn is_bundle(path: &Path) -> Result<bool, CliError> {
    let (lines, is_compressed) = open(path).map_err(|error| unreadable(path, &error))?;
    let mut first = Vec::new();
    Ok(is_compressed
        || (lines.take(256).read_until(b'\n', &mut first).is_ok() && BundleHeader::decode(&first).is_some()))
}

/// Checks a bundle. `name` is the user's name for it.
pub fn verify(
    (path, name): (&Path, &Path),
    root: &RootFile,
    given: Comparisons<'_>,
    output: &Output,
) -> Result<u8, CliError> {
    let (lines, _) = open(path).map_err(|error| unreadable(name, &error))?;
    let mut findings = Findings::default();
    let read = output
        .during_blocking("checking the proofs", || Chain::read(lines, root, given.quorum, &mut findings));
    let chain = read.map_err(|problem| CliError {
        code: Some("proof_unreadable"),
        ..CliError::failed(format!("{}: {problem}", name.display()))
    })?;
    match given.task_file {
        Some(path) => output.during_blocking("hashing the inputs", || {
            task_file::compare(&chain, path, given.results, &mut findings)
        })?,
        None => findings
            .not_checked("Commands and input files were not compared: give them with --task-file FILE."),
    }
    match given.results {
        Some(path) => {
            output.during_blocking("hashing the results", || match stages::is_layout_of(&chain, path) {
                true => stages::compare(&chain, path, &mut findings),
                false => results::compare(&chain, path, &mut findings),
            })?
        }
        None => findings.not_checked("Results were not compared: give their directory with --results DIR."),
    }
    let (steps, verification) = (summary::steps(&chain), findings.finish());
    let report = serde_json::json!({
        "holds": verification.holds(),
        "root_class": root.class.name(),
        "job": format!("j{}", chain.job),
        "steps": steps,
        "checks": verification.checks,
        "not_checked": verification.not_checked,
    });
    output.result(&report, || {
        let mut text = summary::text(&chain, &steps);
        for check in &verification.checks {
            let (word, said) =
                check.refusal.as_ref().map_or(("holds", &check.meaning), |refusal| ("REFUSED", refusal));
            text.push_str(&format!("  {word:8} {:9} {}\n", check.name, harmless(said)));
        }
        text.push_str("\nNot checked:\n");
        text.extend(verification.not_checked.iter().map(|sentence| format!("  {}\n", harmless(sentence))));
        let verdict =
            if verification.holds() { "The compared parts hold" } else { "The provenance does not hold" };
        text + &format!("\n{verdict}, under a {} root.\n", root.class.name())
    })?;
    Ok(if verification.holds() { 0 } else { ANSWER_IS_NO })
}
