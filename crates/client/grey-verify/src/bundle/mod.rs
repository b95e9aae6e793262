//! Checks a bundle: the chain from the reader's inputs, through every task, to the reader's results.

mod chain;
mod clone;
mod commit;
mod companions;
mod credentials;
mod data;
mod disclosure;
mod images;
mod metrics;
mod overview;
mod reading;
mod reproduced;
mod results;
mod rules;
mod stages;
mod summary;
mod task_file;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub use data::NamedCopy;
use grey_api::comparison::Table;
use grey_client::environment::{Environments, directory_of, find_defaults};
use grey_client::error::Error;
use grey_client::files::local_inputs::for_verification;
use grey_client::files::registry::Pulls;
use grey_client::results::bundle::UNSUCCESSFUL_ATTACHMENT;
use grey_client::{Progress, Reporter};
use grey_inputs::{Checkout, Inputs, Lack};
use grey_proof::RootFile;
use grey_taskfile::{Description, Rules};
pub use reading::is_bundle;

use crate::statements::Requirements;
use crate::verdict::{Findings, Gap, Outcome, Report, Strictness};

/// The reader's files and requirements.
pub struct Comparisons<'a> {
    pub task_file: Option<&'a Path>,
    /// The commit that has the task file and its inputs. Without one, they are read as they lie here.
    pub commit: Option<&'a str>,
    pub results: Option<&'a Path>,
    /// The copies of data sets that are not at their paths in the project.
    pub data: &'a [NamedCopy],
    /// The real paths of the bundle and of the root file, which may lie among the inputs or the results.
    pub evidence: Vec<PathBuf>,
    pub quorum: Option<u32>,
    pub requirements: &'a Requirements,
    /// Without one, every gap fails a check with a task file, and only a failed job fails any other.
    pub strictness: Option<Strictness>,
    pub is_verbose: bool,
    pub resolves_images: bool,
    pub no_defaults: bool,
    pub publication: Option<Published<'a>>,
    /// Makes text of the table of metrics.
    pub show_table: fn(&Table) -> String,
}

/// The things that a publication adds to a task file. They are its author's word, which the bundle has to bear out.
#[derive(Clone, Copy)]
pub struct Published<'a> {
    /// The directory of the publication, which may lie in the project.
    pub place: &'a Path,
    /// The directory of the reader's clone at which the paths of the job start.
    pub directory: &'a Path,
    pub description: &'a Description,
}

impl<'a> Comparisons<'a> {
    /// The text of the task file, if it comes with the publication and not from the repository.
    fn document(&self) -> Option<&'a str> {
        self.publication?.description.document.as_deref()
    }

    /// The path that tells the repository of the job.
    fn anchor(&self, task_file: &'a Path) -> &'a Path {
        match self.publication {
            Some(published) if self.document().is_some() => published.directory,
            _ => task_file,
        }
    }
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
    let read = || reading::read(path, root, given.quorum, &mut findings);
    let mut chain = reporter.during_blocking("checking the proofs", read).map_err(|problem| Error {
        code: Some("proof_unreadable"),
        ..Error::failed(format!("{}: {problem}", name.display()))
    })?;
    if !chain.attachments.keys().all(|name| is_known_attachment(name)) {
        findings.gap(Gap::TaskFile, "The bundle has an attachment that this version of Grey does not know.");
    }
    let images = images::Images::new(&chain.attachments, given.resolves_images.then(|| Pulls::new(reporter)));
    let checkout = given.task_file.zip(given.commit).map(|(path, revision)| {
        reporter.during_blocking("reading the commit", || commit::check_out(given.anchor(path), revision))
    });
    let checkout = checkout.transpose()?;
    let compared = given
        .task_file
        .map(|path| compare(path, checkout.as_ref(), &chain, &images, given, &mut findings, reporter));
    let mut compared =
        compared.transpose().map_err(|error| with_paths_of_work_tree(error, checkout.as_ref()))?;
    let mut data = compared.as_mut().map(|compared| core::mem::take(&mut compared.data)).unwrap_or_default();
    reporter.during_blocking("hashing the data sets", || {
        data::check(&mut data, given.data, checkout.as_ref(), &chain, &mut findings)
    })?;
    images.finish(&mut findings);
    let mut named_metrics = BTreeSet::new();
    let (matched, inputs) = match given.task_file.zip(compared) {
        Some((path, Compared { matched, inputs, metrics, .. })) => {
            named_metrics = metrics;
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
    let signed = results::Signed {
        chain: &chain,
        tasks,
        evidence: &given.evidence,
        may_have_other_rows: given.publication.is_none(),
        converted: Default::default(),
    };
    compare_results(&signed, given, &mut findings, reporter)?;
    count_converted(&signed, inputs.as_ref(), &mut findings);
    disclosure::check(&chain, &matched.builds, given.requirements, &mut findings);
    reproduced::check(&chain, given.requirements, &mut findings);
    let commit = match given.task_file.zip(inputs) {
        Some((path, inputs)) => {
            let own_file = if given.document().is_some() { None } else { Some(path) };
            commit::check(own_file, &inputs, checkout.as_ref(), &mut findings)
        }
        None => commit::Commit { text: "none without --task-file".to_owned(), ..commit::Commit::default() },
    };
    commit::check_claim(&chain, &mut findings);
    // A publication names its own commit, which may be later than the run.
    if given.publication.is_none() {
        commit::note_claim(&chain, &commit, reporter);
    }
    let verdict = findings.finish(&strictness(given, &chain));
    if verdict.fails_by_gaps() && given.strictness.is_none() {
        reporter.note(match given.task_file {
            Some(_) => "each gap fails the check; --allow NAME accepts the gap with that name",
            None => "the job has not succeeded; --allow-partial checks only the signatures of its bundle",
        });
    }
    let steps = summary::steps(&chain, &matched.builds);
    // The figures of a contradicted study must not look like findings.
    let table = match given.results {
        Some(results) if verdict.outcome != Outcome::Contradicted => {
            metrics::table(&signed, results, &named_metrics)?
        }
        _ => Table::default(),
    };
    let report = serde_json::json!({
        "root_class": root.class.name(),
        "root_keys": overview::fingerprints(root),
        "job": format!("j{}", chain.job),
        "tenant": chain.tenants.get(&chain.job),
        "commit": commit,
        "environments": matched.environments,
        "metrics": table.records(),
        "data": data,
        "credentials": credentials::names(&chain),
        "steps": Vec::from_iter(steps.iter().filter(|step| !step.is_build)),
    });
    let text = format!(
        "{}{}{}{}{}\n{}\n",
        overview::heading(&chain, root, &commit),
        overview::additions(given),
        if given.is_verbose {
            summary::text(&steps)
        } else {
            overview::stages(&steps, &matched.environments)
        },
        metrics::text(table, given),
        verdict.shown(9, given.is_verbose),
        overview::last_line(&verdict, &commit, given.task_file.is_some())
    );
    Ok(Report { holds: verdict.holds, document: verdict.added_to(report), text })
}

/// The user knows the files of a commit by their paths in the work tree.
fn with_paths_of_work_tree(error: Error, checkout: Option<&Checkout>) -> Error {
    let Some(Checkout { top, commit, .. }) = checkout else { return error };
    let advice = "if the study has data that is not in Git, put it into your clone";
    Error {
        message: error.message.replace(&format!("{}/", top.display()), &format!("{commit:.7}:")),
        hint: error.hint.or_else(|| Some(advice.to_owned())),
        ..error
    }
}

fn count_converted(signed: &results::Signed<'_>, inputs: Option<&Inputs>, findings: &mut Findings) {
    let converted = signed.converted.borrow().len() + inputs.map_or(0, |inputs| inputs.converted().len());
    findings.end(
        "newlines",
        if findings.has_refusals() { 0 } else { converted },
        format!(
            "{converted} text file(s) have other line endings than the signed ones, as Git converts them"
        ),
    );
}

fn is_known_attachment(name: &str) -> bool {
    name == UNSUCCESSFUL_ATTACHMENT
        || commit::is_attachment(name)
        || images::is_attachment(name)
        || data::is_attachment(name)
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
    /// The patterns of the files that it names as metrics.
    metrics: BTreeSet<String>,
    data: Vec<data::Signed>,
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
    let lacks = checkout.map_or_else(|| Lack::around(given.anchor(name)), |checkout| checkout.lacks.clone());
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
    let anchor = given.anchor(name);
    let path = in_commit(anchor).unwrap_or_else(|| anchor.to_owned());
    let directory = if given.document().is_some() { &path } else { directory_of(&path) };
    let defaults = find_defaults(directory, given.no_defaults, reporter)?;
    let overrides = given.publication.map(|published| published.description.to_overrides()).transpose()?;
    let was_sent = |path: &str| chain.listings.values().flatten().any(|entry| entry.path == path);
    let results = given.publication.map(|published| published.place).or(given.results);
    let copies = given.evidence.iter().filter_map(|path| in_commit(path));
    let evidence = Vec::from_iter(given.evidence.iter().cloned().chain(copies));
    let (compared, rules) = rules::compare(findings, |rules, is_indexed_as_cached, findings| {
        let inputs = images.serve(for_verification(results, checkout, chain.signed_litter(), reporter));
        let context = grey_taskfile::Context {
            defaults: defaults.as_ref(),
            rules,
            overrides: overrides.as_ref(),
            file: None,
            was_sent: Some(&was_sent),
            is_indexed_as_cached,
        };
        let read = || match given.document() {
            Some(text) => grey_taskfile::read_text(name, text, directory, inputs, context),
            None => grey_taskfile::read_in(&path, inputs, context),
        };
        let mut prepared = reporter.during_blocking("hashing the inputs", read)?;
        let environments = Environments::of_files(&prepared)?;
        environments.stand_in(&mut prepared.request);
        let data = data::stand_in(&mut prepared, chain, findings);
        // The flag wins, as it does at a submission.
        prepared.request.tenant.take_if(|_| given.requirements.tenant.is_some());
        let files = task_file::Files::new(chain, &prepared.inputs, images, &evidence);
        let wanted = task_file::Wanted { environments: &environments, documents: &images.documents() };
        let matched = task_file::compare(name, prepared.request, rules, files, &wanted, findings)?;
        Ok(Compared { matched, inputs: prepared.inputs, metrics: prepared.metrics, data })
    })?;
    if rules == Rules::Released {
        // The short form of a verdict leaves out what was not checked.
        reporter.note(rules::BY_RELEASED_RULES);
    }
    Ok(compared)
}
