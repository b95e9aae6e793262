//! Checks a bundle: the chain from the reader's inputs, through every task, to the reader's results.

mod chain;
mod commit;
mod companions;
mod disclosure;
mod images;
mod reading;
mod reproduced;
mod results;
mod stages;
mod summary;
mod task_file;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use grey_client::environment::{Environments, directory_of, find_defaults};
use grey_client::error::Error;
use grey_client::files::local_inputs::{Reading, for_verification};
use grey_client::files::registry::Pulls;
use grey_client::{Progress, Reporter};
use grey_proof::RootFile;
pub use reading::is_bundle;

use crate::statements::Requirements;
use crate::verdict::{Findings, Gap, Report};

/// The reader's files and requirements.
pub struct Comparisons<'a> {
    pub task_file: Option<&'a Path>,
    pub results: Option<&'a Path>,
    /// The real paths of the bundle and of the root file, which may lie among the inputs or the results.
    pub evidence: Vec<PathBuf>,
    pub quorum: Option<u32>,
    pub requirements: &'a Requirements,
    /// Without a flag, the task file decides.
    pub is_strict: Option<bool>,
    pub resolves_images: bool,
    pub no_defaults: bool,
}

/// Checks a bundle. `name` is the user's name for it.
pub fn verify(
    path: &Path,
    name: &Path,
    root: &RootFile,
    given: &Comparisons<'_>,
    reporter: &dyn Reporter,
) -> Result<Report, Error> {
    let mut findings = Findings::default();
    let read = reporter
        .during_blocking("checking the proofs", || reading::read(path, root, given.quorum, &mut findings));
    let mut chain = read.map_err(|problem| Error {
        code: Some("proof_unreadable"),
        ..Error::failed(format!("{}: {problem}", name.display()))
    })?;
    if chain.attachments.keys().any(|name| !commit::is_attachment(name) && !images::is_attachment(name)) {
        findings.gap(Gap::TaskFile, "The bundle has an attachment that this version of Grey does not know.");
    }
    let (mut expected, mut empty_arrays, mut is_strict) = (chain.own_tasks(), BTreeSet::new(), false);
    let images = images::Images::new(&chain.attachments, given.resolves_images.then(|| Pulls::new(reporter)));
    let mut inputs = None;
    if let Some(path) = given.task_file {
        let defaults = find_defaults(directory_of(path), given.no_defaults, reporter)?;
        let read = || {
            grey_taskfile::read_in_project(
                path,
                images.serve(for_verification(given.results, reporter)),
                defaults.as_ref(),
            )
        };
        let mut prepared = reporter.during_blocking("hashing the inputs", read)?;
        Environments::of_file(&prepared, &Reading::default())?.stand_in(&mut prepared.request);
        // The flag wins, as it does at a submission.
        prepared.request.tenant.take_if(|_| given.requirements.tenant.is_some());
        let files = task_file::Files::new(&chain, &prepared.inputs, &images, &given.evidence);
        let matched = task_file::compare(path, prepared.request, files, &mut findings)?;
        images.finish(&mut findings);
        matched.end(path, &mut findings);
        (expected, empty_arrays) = (matched.tasks, matched.empty_arrays);
        (inputs, is_strict) = (Some(prepared.inputs), prepared.strict_verify);
    } else {
        images.finish(&mut findings);
        findings.gap(Gap::TaskFile, "Commands, input files and the names of tasks were not compared: give them with --task-file FILE.");
    }
    chain.tasks.retain(|id, _| !empty_arrays.contains(id));
    let tasks = Vec::from_iter(expected.into_iter().filter_map(|id| Some((id, chain.tasks.get(&id)?))));
    let signed = results::Signed { chain: &chain, tasks, evidence: &given.evidence };
    match given.results {
        Some(path) => {
            reporter.during_blocking("hashing the results", || match stages::is_layout_of(&signed, path) {
                true => stages::compare(&signed, path, &mut findings),
                false => results::compare(&signed, path, &mut findings),
            })?
        }
        None => {
            findings.gap(Gap::Results, "Results were not compared: give their directory with --results DIR.")
        }
    }
    disclosure::check(&chain, given.requirements, &mut findings);
    reproduced::check(&chain, given.requirements, &mut findings);
    commit::check(&chain.attachments, given.task_file.zip(inputs.as_ref()), &mut findings);
    let fails_by_default = is_strict && given.is_strict.is_none() && !findings.has_refusals();
    let (steps, verdict) = (summary::steps(&chain), findings.finish(given.is_strict.unwrap_or(is_strict)));
    if fails_by_default && verdict.partial {
        reporter
            .note("a task file of version 2 is checked strictly; --allow-partial accepts a partial check");
    }
    let (class, tenant) = (root.class.name(), chain.tenants.get(&chain.job));
    let report = serde_json::json!({ "root_class": class, "job": format!("j{}", chain.job), "tenant": tenant, "steps": steps });

    let holds = format!("The compared parts hold, under a {class} root.");
    let last = match (verdict.holds, verdict.partial) {
        (true, false) => format!("{holds} Everything was compared."),
        (true, true) => format!("{holds} The check was partial{}.", verdict.caveat()),
        (false, _) => format!("The provenance does not hold, under a {class} root."),
    };
    let text = format!(
        "{}{}{}\n{last}\n",
        summary::text(&chain, &steps),
        verdict.shown_checks(9),
        verdict.shown_limits()
    );
    Ok(Report { holds: verdict.holds, document: verdict.added_to(report), text })
}
