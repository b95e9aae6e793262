//! `grey verify`: the offline check of a proof.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};

use grey_client::connection::session::Target;
use grey_client::error::Error;
use grey_client::files::reading::{digest_of, read_text, unreadable};
use grey_client::files::root;
use grey_client::random::fresh_key;
use grey_client::results::saved_files::files_below;
use grey_client::system::{bytes_of, path_of_descriptor, private};
use grey_client::{Reporter, harmless, units};
use grey_proof::{
    Digest, Evidence, ExecutionEvidence, Flag, MAX_BUNDLE_BYTES, Proof, RootFile, Salt, Verification,
};

use super::provenance::{self, Comparisons};
use super::statements::{Circumstances, REQUIRED, Requirements, TRUST_SUBJECT, shown_user};
use super::verdict::{Findings, Gap, Verdict};
use super::verify_usage;
use crate::cli::output::Output;

/// The most bytes that are read from a pipe: about a million proofs.
const MAX_PIPE_BYTES: u64 = 4 << 30;

const COMPARE_SUBJECT: &str = "Comparisons";

/// Arguments of `grey verify`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey cluster root > root.json                       on the cluster, once
  grey verify --root root.json proof.json             anywhere, without a network
  grey verify --root root.json --stdout out.txt --results plots proof.json
  grey verify --root root.json --quorum 2 proof.json  at least two servers must have signed the log's root
  grey verify --strict --root root.json job.bundle --task-file job.toml --results results
  grey verify --root root.json --reproduced 2 job.bundle
  grey verify --root root.json bill.jsonl             a bill of `grey tenant usage --bill`: its sums and its cost

The root is never taken from the proof. Exit status: 0 all checks pass, 1 a check fails, 2 a file cannot be read.")]
pub struct VerifyArguments {
    /// The proof, a bundle, a bill, or a file with one proof per line
    #[arg(value_name = "PROOF")]
    proof: PathBuf,
    /// Root file to trust [default: the local cluster's]
    #[arg(long, value_name = "FILE", help_heading = TRUST_SUBJECT)]
    root: Option<PathBuf>,
    /// Minimum number of servers that must have signed the log's root, such as 2 of 3
    #[arg(long, value_name = "SERVERS", value_parser = clap::value_parser!(u32).range(1..), help_heading = TRUST_SUBJECT)]
    quorum: Option<u32>,
    #[command(flatten)]
    requirements: Requirements,
    /// Exit with 0 only if everything was compared, all tasks succeeded, and there are no extra files among the results
    /// [default: on for a task file of version 2]
    #[arg(long, help_heading = COMPARE_SUBJECT)]
    strict: bool,
    /// Accept a partial check, also for a task file of version 2
    #[arg(long, conflicts_with = "strict", help_heading = COMPARE_SUBJECT)]
    allow_partial: bool,
    /// Standard output to compare with the signed digest
    #[arg(long, value_name = "FILE", help_heading = COMPARE_SUBJECT)]
    stdout: Option<PathBuf>,
    /// Task file whose commands and files to compare with those of a bundle
    #[arg(long, value_name = "FILE", help_heading = COMPARE_SUBJECT)]
    task_file: Option<PathBuf>,
    /// Look up the task file's images in their registries. Without this option, no registry is contacted
    #[arg(long, requires = "task_file", help_heading = COMPARE_SUBJECT)]
    resolve_images: bool,
    /// Read the task file without its project's grey-project.toml [env: GREY_NO_DEFAULTS=1]
    #[arg(long, requires = "task_file", help_heading = COMPARE_SUBJECT)]
    no_defaults: bool,
    /// Directory of output files to compare with the signed digests. For a bundle, it may have a directory per task
    #[arg(long, value_name = "DIR", help_heading = COMPARE_SUBJECT)]
    results: Option<PathBuf>,
    /// Execution key to compare with the signed one; docs/reference/proof-format.md describes how to compute it
    #[arg(long, value_name = "KEY", help_heading = COMPARE_SUBJECT)]
    exec_key: Option<Digest>,
    /// Secret salt of the execution key, which proofs of version 2 need
    #[arg(long, value_name = "SALT", requires = "exec_key", help_heading = COMPARE_SUBJECT)]
    exec_salt: Option<Salt>,
}

/// The path of the proof below the directory of the results, if `grey run` has written it there.
fn own_path(proof: &Path, results: Option<&Path>) -> Option<Vec<u8>> {
    let (proof, results) = (proof.canonicalize().ok()?, results?.canonicalize().ok()?);
    proof.strip_prefix(results).ok().map(bytes_of)
}

/// The given root file, or that of the local cluster.
pub fn trusted_root(
    path: Option<&Path>,
    target: Option<&Target>,
    output: &Output,
) -> Result<RootFile, Error> {
    if let Some(path) = path {
        return root::read(path);
    }
    match target {
        Some(Target::Local(directory, _)) if directory.join("root.json").exists() => {
            let path = directory.join("root.json");
            output.note(&format!("trusting the local cluster's root, {}", path.display()));
            root::read(&path)
        }
        _ => Err(Error::usage("there is no root to trust")
            .hint("give --root FILE; `grey cluster root > root.json` writes one, on the cluster")),
    }
}

/// A copy of what a pipe contains, because proofs are read more than once. It is removed with the value.
struct PipeCopy {
    path: PathBuf,
    file: std::fs::File,
    has_name: bool,
}

impl PipeCopy {
    /// `None` for a regular file.
    fn of(path: &Path) -> Result<Option<PipeCopy>, Error> {
        let facts = std::fs::metadata(path).map_err(|error| unreadable(path, &error))?;
        if facts.is_file() || facts.is_dir() {
            return Ok(None);
        }
        let pipe = std::fs::File::open(path).map_err(|error| unreadable(path, &error))?;
        let path_of_copy = std::env::temp_dir().join(format!("grey-proofs-{}", fresh_key()?));
        let failed = |error: std::io::Error| Error::io("write", path_of_copy.display(), &error);
        let mut options = std::fs::OpenOptions::new();
        let file = private(options.write(true).create_new(true)).open(&path_of_copy).map_err(failed)?;
        // Without a name, the file also disappears when a signal ends the process.
        let unnamed = path_of_descriptor(&file).filter(|_| std::fs::remove_file(&path_of_copy).is_ok());
        let mut copy = PipeCopy {
            has_name: unnamed.is_none(),
            path: unnamed.unwrap_or_else(|| path_of_copy.clone()),
            file,
        };
        let copied = std::io::copy(&mut pipe.take(MAX_PIPE_BYTES + 1), &mut copy.file).map_err(failed)?;
        if copied > MAX_PIPE_BYTES {
            let size = units::shown_size(MAX_PIPE_BYTES);
            let message =
                format!("{} has more than {size}; write the proofs to a file, and name it", path.display());
            return Err(Error::usage(message));
        }
        Ok(Some(copy))
    }
}

impl Drop for PipeCopy {
    fn drop(&mut self) {
        if self.has_name {
            // Nothing is left to do about a file that cannot be removed.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

pub fn verify(arguments: &VerifyArguments, target: Option<&Target>, output: &Output) -> Result<u8, Error> {
    if arguments.proof.is_dir() {
        let directory = arguments.proof.display();
        let error = Error::usage(format!("{directory} is a directory, not a proof"));
        let find = format!("find {directory} -name proof.json -o -name 't[0-9]*.json'");
        return Err(
            error.hint(format!("for all tasks, with the same options: {find} | xargs -n1 grey verify"))
        );
    }
    let root = trusted_root(arguments.root.as_deref(), target, output)?;
    let copy = PipeCopy::of(&arguments.proof)?;
    let path = copy.as_ref().map_or(arguments.proof.as_path(), |copy| &copy.path);
    if provenance::is_bundle(path)? {
        if arguments.stdout.is_some() || arguments.exec_key.is_some() {
            return Err(Error::usage("--stdout and --exec-key compare a single proof")
                .hint("use --results and --task-file"));
        }
        let comparisons = Comparisons {
            task_file: arguments.task_file.as_deref(),
            results: arguments.results.as_deref(),
            evidence: [Some(&arguments.proof), arguments.root.as_ref()]
                .into_iter()
                .filter_map(|path| path?.canonicalize().ok())
                .collect(),
            quorum: arguments.quorum,
            requirements: &arguments.requirements,
            is_strict: (arguments.strict || arguments.allow_partial).then_some(arguments.strict),
            resolves_images: arguments.resolve_images,
            no_defaults: arguments.no_defaults,
        };
        return provenance::verify((path, &arguments.proof), &root, &comparisons, output);
    }
    let of_bundles = [
        ("--task-file", arguments.task_file.is_some()),
        ("--reproduced", arguments.requirements.reproduced.is_some()),
    ];
    if let Some((flag, _)) = of_bundles.into_iter().find(|(_, is_given)| *is_given) {
        let error =
            Error::usage(format!("{flag} needs a bundle, and {} is not one", arguments.proof.display()));
        return Err(error.hint("`grey job proof JOB --bundle FILE --commands` writes one"));
    }
    let compares = arguments.stdout.is_some()
        || arguments.results.is_some()
        || arguments.exec_key.is_some()
        || arguments.strict
        || !arguments.requirements.is_empty();
    let has_several = verify_usage::has_bill_header(path)? || verify_usage::has_several_proofs(path)?;
    if has_several
        || (!compares && verify_usage::is_bill(&arguments.proof) && !verify_usage::is_indented(path)?)
    {
        if compares {
            let message = format!(
                "{} has several proofs; --stdout, --results and --exec-key compare one, and only --quorum applies to all",
                arguments.proof.display()
            );
            return Err(Error::usage(message));
        }
        return verify_usage::verify_all(path, &arguments.proof, &root, arguments.quorum, output);
    }
    verify_proof(path, arguments, &root, output)
}

fn verify_proof(
    path: &Path,
    arguments: &VerifyArguments,
    root: &RootFile,
    output: &Output,
) -> Result<u8, Error> {
    let bytes = read_text(path, MAX_BUNDLE_BYTES as u64)?;
    let proof = Proof::decode(&bytes).map_err(|error| {
        let message = format!("{}: {error}", arguments.proof.display());
        Error { code: Some("proof_unreadable"), ..Error::failed(message) }
    })?;
    let signed: BTreeSet<&[u8]> = proof.result().files.iter().map(|file| file.path.as_slice()).collect();
    let mut files = arguments.results.as_deref().map(|results| files_below(results, &signed)).transpose()?;
    if let Some(files) = &mut files {
        let proof_path = own_path(&arguments.proof, arguments.results.as_deref());
        files.retain(|file| Some(&file.path) != proof_path.as_ref() || signed.contains(file.path.as_slice()));
    }
    let evidence = Evidence {
        stdout: arguments.stdout.as_deref().map(digest_of).transpose()?,
        files,
        quorum: arguments.quorum,
        execution: arguments
            .exec_key
            .map(|exec_key| ExecutionEvidence { exec_key, salt: arguments.exec_salt }),
    };
    let verification = proof.verify(root, &evidence);
    let verdict = findings(&proof, &verification, &arguments.requirements).finish(arguments.strict);
    let report = verdict.added_to(serde_json::json!({
        "root_class": root.class.name(),
        "task": format!("t{}", proof.claims().task_id),
        "owner": proof.owner(),
        "user": proof.user(),
        "cosigners": verification.cosigners,
        "undeclared_reads": proof.has(Flag::UndeclaredReads),
        "statement": proof.statement_json(),
    }));
    output.result(&report, || shown(&proof, root, &verification.cosigners, &verdict))?;
    Ok(verdict.exit_status())
}

fn findings(proof: &Proof, verification: &Verification, requirements: &Requirements) -> Findings {
    let (mut findings, task, circumstances) =
        (Findings::default(), proof.claims().task_id, Circumstances::of(proof));
    findings.checks.clone_from(&verification.checks);
    for sentence in &verification.not_checked {
        match (sentence.contains("not compared"), sentence.contains("--exec-key")) {
            (true, true) => findings.gap(Gap::TaskFile, sentence),
            (true, false) => findings.gap(Gap::Results, sentence),
            (false, _) => findings.not_checked(sentence),
        }
    }
    findings.not_checked("Only a bundle shows whether the task had a network, a mount or a secret.");
    if !proof.result().is_success() {
        findings.gap_of_task(Gap::Unsuccessful, task, "did not succeed");
    }
    circumstances.note(task, &mut findings);
    for unmet in requirements.unmet(&circumstances) {
        findings.refuse(REQUIRED, format!("the task {unmet}"));
    }
    requirements.end(&mut findings);
    findings
}

fn shown(proof: &Proof, root: &RootFile, cosigners: &[Digest], verdict: &Verdict) -> String {
    let statement = proof.claims();
    let mut text = format!(
        "task t{} of job j{}, tenant {}, attempt {}: {}{}\n{}{}\n",
        statement.task_id,
        statement.job_id,
        harmless(statement.tenant),
        statement.attempt_epoch,
        harmless(statement.outcome),
        statement.exit_code.map(|code| format!(" with {code}")).unwrap_or_default(),
        proof.user().map(|user| format!("as the user {}\n", harmless(&shown_user(user)))).unwrap_or_default(),
        proof.owner().map(|owner| format!("on a worker of {}\n", harmless(owner))).unwrap_or_default(),
    );
    text.push_str(&verdict.shown_checks(12));
    if !cosigners.is_empty() {
        text.push_str("\nServers that signed the log's root:\n");
        text.extend(cosigners.iter().map(|server| format!("  {server}\n")));
    }
    let holds = if verdict.holds { "holds" } else { "does not hold" };
    let caveat =
        if verdict.holds && proof.has(Flag::Entered) { " But somebody entered the task." } else { "" };
    text + &format!(
        "{}\nThe proof {holds}, under a {} root.{caveat}\n",
        verdict.shown_limits(),
        root.class.name()
    )
}
