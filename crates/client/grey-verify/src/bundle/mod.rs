//! Checks a bundle: the chain from the reader's inputs, through every task, to the reader's results.

mod chain;
mod clone;
mod commit;
mod companions;
mod disclosure;
mod images;
mod overview;
mod reading;
mod reproduced;
mod results;
mod rules;
mod stages;
mod summary;
mod task_file;

use std::path::{Path, PathBuf};

use grey_client::environment::{Environments, directory_of, find_defaults};
use grey_client::error::Error;
use grey_client::files::local_inputs::for_verification;
use grey_client::files::registry::Pulls;
use grey_client::results::bundle::UNSUCCESSFUL_ATTACHMENT;
use grey_client::{Progress, Reporter};
use grey_inputs::{Checkout, Inputs, Lack};
use grey_proof::RootFile;
use grey_taskfile::Rules;
pub use reading::is_bundle;

use crate::statements::Requirements;
use crate::verdict::{Findings, Gap, Report, Strictness};

/// The reader's files and requirements.
pub struct Comparisons<'a> {
    pub task_file: Option<&'a Path>,
    /// The commit that has the task file and its inputs. Without one, they are read as they lie here.
    pub commit: Option<&'a str>,
    pub results: Option<&'a Path>,
    /// The real paths of the bundle and of the root file, which may lie among the inputs or the results.
    pub evidence: Vec<PathBuf>,
    pub quorum: Option<u32>,
    pub requirements: &'a Requirements,
    /// Without one, every gap fails a check with a task file, and only a failed job fails any other.
    pub strictness: Option<Strictness>,
    pub is_verbose: bool,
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
    if !chain.attachments.keys().all(|name| is_known_attachment(name)) {
        findings.gap(Gap::TaskFile, "The bundle has an attachment that this version of Grey does not know.");
    }
    let images = images::Images::new(&chain.attachments, given.resolves_images.then(|| Pulls::new(reporter)));
    let checkout = given.task_file.zip(given.commit).map(|(path, revision)| {
        reporter.during_blocking("reading the commit", || commit::check_out(path, revision))
    });
    let checkout = checkout.transpose()?;
    let compared = given
        .task_file
        .map(|path| compare(path, checkout.as_ref(), &chain, &images, given, &mut findings, reporter));
    // The user knows the files of a commit by their paths in the work tree.
    let renamed = |error: Error| match &checkout {
        Some(Checkout { top, commit, .. }) => Error {
            message: error.message.replace(&format!("{}/", top.display()), &format!("{commit:.7}:")),
            hint: error.hint.or_else(|| {
                Some("if the study has data that is not in Git, put it into your clone".to_owned())
            }),
            ..error
        },
        None => error,
    };
    let compared = compared.transpose().map_err(renamed)?;
    images.finish(&mut findings);
    let (matched, inputs) = match given.task_file.zip(compared) {
        Some((path, Compared { matched, inputs })) => {
            matched.end(path, &mut findings);
            (matched, Some(inputs))
        }
        None => {
            findings.gap(Gap::TaskFile, "Commands, input files and the names of tasks were not compared: give them with --task-file FILE.");
            (task_file::Matched::of_tasks(chain.own_tasks()), None)
        }
    };
    chain.tasks.retain(|id, _| !matched.empty_arrays.contains(id));
    let tasks = Vec::from_iter(matched.tasks.iter().filter_map(|id| Some((*id, chain.tasks.get(id)?))));
    let signed =
        results::Signed { chain: &chain, tasks, evidence: &given.evidence, converted: Default::default() };
    compare_results(&signed, given, &mut findings, reporter)?;
    let converted =
        signed.converted.borrow().len() + inputs.as_ref().map_or(0, |inputs| inputs.converted().len());
    findings.end(
        "newlines",
        if findings.has_refusals() { 0 } else { converted },
        format!(
            "{converted} text file(s) have other line endings than the signed ones, as Git converts them"
        ),
    );
    disclosure::check(&chain, &matched.builds, given.requirements, &mut findings);
    reproduced::check(&chain, given.requirements, &mut findings);
    let commit = match given.task_file.zip(inputs) {
        Some((path, inputs)) => commit::check(path, &inputs, checkout.as_ref(), &mut findings),
        None => commit::Commit { text: "none without --task-file".to_owned(), ..commit::Commit::default() },
    };
    commit::note_claim(&chain, &commit, &mut findings, reporter);
    let verdict = findings.finish(&strictness(given, &chain));
    if verdict.fails_by_gaps() && given.strictness.is_none() {
        reporter.note(match given.task_file {
            Some(_) => "each gap fails the check; --allow NAME accepts the gap with that name",
            None => "the job has not succeeded; --allow-partial checks only the signatures of its bundle",
        });
    }
    let steps = summary::steps(&chain, &matched.builds);
    let report = serde_json::json!({
        "root_class": root.class.name(),
        "root_keys": overview::fingerprints(root),
        "job": format!("j{}", chain.job),
        "tenant": chain.tenants.get(&chain.job),
        "commit": commit,
        "environments": matched.environments,
        "steps": Vec::from_iter(steps.iter().filter(|step| !step.is_build)),
    });
    let text = format!(
        "{}{}{}\n{}\n",
        overview::heading(&chain, root, &commit),
        if given.is_verbose {
            summary::text(&steps)
        } else {
            overview::stages(&steps, &matched.environments)
        },
        verdict.shown(9, given.is_verbose),
        overview::last_line(&verdict, &commit, given.task_file.is_some())
    );
    Ok(Report { holds: verdict.holds, document: verdict.added_to(report), text })
}

fn is_known_attachment(name: &str) -> bool {
    name == UNSUCCESSFUL_ATTACHMENT || commit::is_attachment(name) || images::is_attachment(name)
}

fn strictness(given: &Comparisons<'_>, chain: &chain::Chain) -> Strictness {
    match &given.strictness {
        Some(chosen) => chosen.clone(),
        None if given.task_file.is_some() => Strictness::allowing([]),
        None if chain.shows_failure() => Strictness::partial().refusing(Gap::Unsuccessful),
        None => Strictness::partial(),
    }
}

fn compare_results(
    signed: &results::Signed<'_>,
    given: &Comparisons<'_>,
    findings: &mut Findings,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let Some(path) = given.results else {
        findings.gap(Gap::Results, "Results were not compared: give their directory with --results DIR.");
        return Ok(());
    };
    let compared =
        reporter.during_blocking("hashing the results", || match stages::is_layout_of(signed, path) {
            true => stages::compare(signed, path, findings),
            false => results::compare(signed, path, findings),
        });
    clone::check_results(path, compared, findings)?;
    // The results of a commit come from a later one, or from another repository that need not be here.
    if given.commit.is_none() {
        clone::check_line_endings(results::CHECK, &signed.converted.borrow(), None, findings);
    }
    Ok(())
}

/// The result of the comparison with a task file.
struct Compared {
    matched: task_file::Matched,
    inputs: Inputs,
}

fn compare(
    name: &Path,
    checkout: Option<&Checkout>,
    chain: &chain::Chain,
    images: &images::Images,
    given: &Comparisons<'_>,
    findings: &mut Findings,
    reporter: &dyn Reporter,
) -> Result<Compared, Error> {
    let lacks = checkout.map_or_else(|| Lack::around(name), |checkout| checkout.lacks.clone());
    let compared = compare_files(name, checkout, chain, images, given, findings, reporter)
        .map_err(|error| clone::with_advice(error, lacks.first()))?;
    clone::check_inputs(&lacks, &compared.inputs, findings)?;
    clone::check_line_endings("inputs", &compared.inputs.converted(), checkout, findings);
    Ok(compared)
}

fn compare_files(
    name: &Path,
    checkout: Option<&Checkout>,
    chain: &chain::Chain,
    images: &images::Images,
    given: &Comparisons<'_>,
    findings: &mut Findings,
    reporter: &dyn Reporter,
) -> Result<Compared, Error> {
    let in_commit = |path: &Path| checkout?.path_of(path);
    let path = in_commit(name).unwrap_or_else(|| name.to_owned());
    let defaults = find_defaults(directory_of(&path), given.no_defaults, reporter)?;
    let copies = given.evidence.iter().filter_map(|path| in_commit(path));
    let evidence = Vec::from_iter(given.evidence.iter().cloned().chain(copies));
    let (compared, rules) = rules::compare(findings, |rules, is_indexed_as_cached, findings| {
        let inputs = images.serve(for_verification(given.results, checkout, reporter));
        let context =
            grey_taskfile::Context { defaults: defaults.as_ref(), rules, cache: None, is_indexed_as_cached };
        let read = || grey_taskfile::read_in(&path, inputs, context);
        let mut prepared = reporter.during_blocking("hashing the inputs", read)?;
        let environments = Environments::of_files(&prepared)?;
        environments.stand_in(&mut prepared.request);
        // The flag wins, as it does at a submission.
        prepared.request.tenant.take_if(|_| given.requirements.tenant.is_some());
        let files = task_file::Files::new(chain, &prepared.inputs, images, &evidence);
        let wanted = task_file::Wanted { environments: &environments, documents: &images.documents() };
        let matched = task_file::compare(name, prepared.request, rules, files, &wanted, findings)?;
        Ok(Compared { matched, inputs: prepared.inputs })
    })?;
    if rules == Rules::Released {
        // The short form of a verdict leaves out what was not checked.
        reporter.note(rules::BY_RELEASED_RULES);
    }
    Ok(compared)
}
