//! The offline check of a proof: every link from the verifier's root down to the bytes of the result.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::bundle::{BundledLog, ProofBundle};
use crate::certificate::{Certificate, MAX_ISSUERS, Role};
use crate::checkpoint::SignedCheckpoint;
use crate::digest::{Digest, DigestBuilder};
use crate::envelope::Envelope;
use crate::error::ProofError;
use crate::keys::VerifyingKey;
use crate::merkle::{leaf_hash, verify_inclusion};
use crate::owner::split_tier;
use crate::report::{ReportHeader, report_digest};
use crate::result::{DIRECTORY_MARK, ResultManifest};
use crate::root::{RootClass, RootFile};
use crate::signed_claims::{Claims, ExecutionEvidence, Statement};
use crate::verdict::{self, LoggedVerdict};

/// One output file that the verifier has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvidenceFile {
    /// Path below the output directory, raw bytes.
    pub path: Vec<u8>,
    /// Whether its owner may execute it.
    pub executable: bool,
    /// Length in bytes.
    pub size_bytes: u64,
    /// SHA-256 of the content.
    pub digest: Digest,
}

/// The verifier's copy of the result to compare with the proof, and its requirements.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// Length and SHA-256 of standard output.
    pub stdout: Option<(u64, Digest)>,
    /// Output files.
    pub files: Option<Vec<EvidenceFile>>,
    /// Required number of different servers that signed the log's root, in addition to the root file's requirement.
    pub quorum: Option<u32>,
    /// The execution that the statement must be about.
    pub execution: Option<ExecutionEvidence>,
}

/// One check and its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// Short, stable name of the check.
    pub name: &'static str,
    /// Meaning of a successful check.
    pub meaning: String,
    /// The reason why the check fails; absent when it holds.
    pub refusal: Option<String>,
}

/// All checks, and the limits of the verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verification {
    /// The checks in the order of the chain, from the root to the result.
    pub checks: Vec<Check>,
    /// Identities of the servers that signed the log's root, ascending; empty when the check of the signatures fails.
    pub cosigners: Vec<Digest>,
    /// Facts that the checks do not prove, one sentence each.
    pub not_checked: Vec<String>,
    /// The positions in `not_checked` that further evidence would remove.
    #[serde(skip)]
    uncompared: BTreeMap<usize, Uncompared>,
}

/// A part of a statement for which the verifier got no [`Evidence`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Uncompared {
    /// The command, the environment and the inputs.
    Execution,
    /// Standard output.
    Stdout,
    /// The output files.
    Files,
}

impl Verification {
    /// The sentences of `not_checked`, each with the evidence whose lack it names, if any.
    pub fn open_points(&self) -> impl Iterator<Item = (&str, Option<Uncompared>)> {
        let sentences = self.not_checked.iter().enumerate();
        sentences.map(|(position, sentence)| (sentence.as_str(), self.uncompared.get(&position).copied()))
    }

    fn lacks(&mut self, part: Uncompared, sentence: &str) {
        self.uncompared.insert(self.not_checked.len(), part);
        self.not_checked.push(sentence.to_owned());
    }

    /// Whether every check holds.
    pub fn holds(&self) -> bool {
        self.checks.iter().all(|check| check.refusal.is_none())
    }

    fn record(&mut self, name: &'static str, meaning: impl Into<String>, outcome: Result<(), String>) {
        self.checks.push(Check { name, meaning: meaning.into(), refusal: outcome.err() });
    }
}

fn ensure(holds: bool, refusal: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(refusal.to_owned()) }
}

fn text(error: ProofError) -> String {
    error.to_string()
}

/// Checks a proof against the verifier's root and its copy of the result. It never fails: the checks have the errors.
pub fn verify<S: Statement>(
    bundle: &ProofBundle<S, S::Salt>,
    root: &RootFile,
    evidence: &Evidence,
) -> Verification {
    verify_as(bundle, &mut Verifier::new(root), evidence, Subject::Result)
}

/// Results of checks, by the digest of all that they depend on.
#[derive(Debug)]
struct Remembered<T>(BTreeMap<Digest, T>);

impl<T: Clone> Remembered<T> {
    const MAX_RESULTS: usize = 10_000;

    fn get(&mut self, key: Digest, check: impl FnOnce() -> T) -> T {
        if self.0.len() >= Self::MAX_RESULTS {
            self.0.clear();
        }
        self.0.entry(key).or_insert_with(check).clone()
    }
}

fn identity<'a>(earlier: &Digest, bytes: &[u8], envelopes: impl IntoIterator<Item = &'a Envelope>) -> Digest {
    let mut hash = DigestBuilder::domain("grey/checked");
    hash.field(&earlier.0);
    hash.field(bytes);
    for envelope in envelopes {
        hash.field(envelope.payload_type.as_bytes());
        hash.field(&envelope.payload);
        hash.number(envelope.signatures.len() as u64);
        for signature in &envelope.signatures {
            hash.field(signature.keyid.as_bytes());
            hash.field(&signature.sig);
        }
    }
    hash.finish()
}

/// Checks many proofs under one root. It checks each signature that they share only once.
#[derive(Debug)]
pub struct Verifier<'a> {
    root: &'a RootFile,
    keys: Vec<VerifyingKey>,
    checked_issuers: Remembered<(String, Result<(), String>)>,
    certificates: Remembered<Result<Certificate, String>>,
    signatures: Remembered<Result<(), String>>,
    checkpoints: Remembered<Result<Vec<Digest>, String>>,
}

impl<'a> Verifier<'a> {
    /// A verifier that trusts this root.
    pub fn new(root: &'a RootFile) -> Verifier<'a> {
        Verifier {
            root,
            keys: root.verifying_keys().unwrap_or_default(),
            checked_issuers: Remembered(BTreeMap::new()),
            certificates: Remembered(BTreeMap::new()),
            signatures: Remembered(BTreeMap::new()),
            checkpoints: Remembered(BTreeMap::new()),
        }
    }
}

/// The fact that a verifier wants to have proven.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The task's result.
    Result,
    /// The resources that the attempt has used, whether its result counts or not.
    Usage,
}

pub(crate) fn verify_as<S: Statement>(
    bundle: &ProofBundle<S, S::Salt>,
    verifier: &mut Verifier<'_>,
    evidence: &Evidence,
    subject: Subject,
) -> Verification {
    let Verifier { root, keys, checked_issuers, certificates, signatures, checkpoints } = verifier;
    let (root, keys) = (*root, keys.as_slice());
    let claims = bundle.statement.claims(&bundle.result);
    let mut verification = Verification {
        checks: Vec::new(),
        cosigners: Vec::new(),
        not_checked: Vec::new(),
        uncompared: BTreeMap::new(),
    };
    let of_issuers = identity(&Digest::ZERO, &[], &bundle.issuers);
    verification.record(
        "cluster",
        format!("the proof and the given root belong to cluster {}", root.cluster),
        cluster((&claims, &bundle.report), root),
    );
    if !bundle.issuers.is_empty() {
        let (named, outcome) = checked_issuers.get(of_issuers, || issuers(&bundle.issuers, root, keys));
        let meaning = format!("the root certified the keys that issued certificates here: {named}");
        verification.record("issuers", meaning, outcome);
    }
    let of_certificate = identity(&of_issuers, &[], [&bundle.certificate]);
    let open = || Certificate::open_issued(&bundle.certificate, keys, &bundle.issuers).map_err(text);
    let certificate = certificates.get(of_certificate, open);
    verification.record(
        "certificate",
        certificate_meaning(&claims),
        certificate
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|found| worker_certificate((&claims, &bundle.report), found)),
    );
    verification.record(
        "validity",
        "the execution lies within the certificate's validity, by the worker's clock",
        certificate
            .as_ref()
            .map_err(|_| NO_CERTIFICATE.to_owned())
            .and_then(|found| validity(&claims, found)),
    );
    verification.record(
        "signature",
        "the worker signed the report",
        certificate.as_ref().map_err(|_| NO_CERTIFICATE.to_owned()).and_then(|found| {
            let report = report_digest(&bundle.report, &bundle.signature).map_err(text)?;
            let check = || bundle.report.verify(&found.public_key, &bundle.signature).map_err(text);
            signatures.get(identity(&of_certificate, &report.0, []), check)
        }),
    );
    verification.record("statement", "the statement is in the signed report", statement(bundle));
    let meaning = match subject {
        Subject::Result => "the cluster accepted this attempt's result",
        Subject::Usage => "the cluster accepted the report",
    };
    verification.record("acceptance", meaning, acceptance(bundle, subject));
    let checkpoint = SignedCheckpoint::decode(&bundle.log.checkpoint).map_err(text);
    verification.record(
        "inclusion",
        "the report is in the cluster's log",
        checkpoint.as_ref().map_err(Clone::clone).and_then(|found| inclusion(&bundle.log, found)),
    );
    let signed = checkpoint.as_ref().map_err(Clone::clone).and_then(|found| {
        let signed = identity(&of_issuers, bundle.log.checkpoint.as_bytes(), &bundle.log.servers);
        checkpoints.get(signed, || signers((&bundle.log.servers, &bundle.issuers), root, keys, found))
    });
    verification.cosigners = signed.clone().unwrap_or_default();
    let count = verification.cosigners.len();
    verification.record(
        "checkpoint",
        format!(
            "{count} certified server(s) signed the log's root, where the root file asks for {}",
            root.checkpoint_signatures
        ),
        signed.and_then(|signed| enough_signers(&signed, root)),
    );
    if let Some(quorum) = evidence.quorum {
        let enough = ensure(
            count >= quorum as usize,
            &format!("{count} certified server(s) signed the log's root; {quorum} are required"),
        );
        let meaning = format!("at least {quorum} different servers signed the log's root");
        verification.record("quorum", meaning, enough);
    }
    verification.record(
        "result",
        "the signed result hash matches the described result",
        result(&claims, &bundle.result),
    );
    check_verdicts(&mut verification, &bundle.verdicts, &claims, checkpoint);
    compare_execution(&mut verification, &bundle.statement, evidence);
    compare_evidence(&mut verification, &bundle.result, evidence);
    disclaim(&mut verification, &claims, root, evidence);
    verification
}

fn certificate_meaning(claims: &Claims<'_>) -> String {
    let owner =
        split_tier(claims.tier).1.map(|owner| format!(" for the owner `{owner}`")).unwrap_or_default();
    format!(
        "the root, or an issuer that it certified, certified the worker's key{owner}, and the statement names that certificate"
    )
}

fn check_verdicts(
    verification: &mut Verification,
    verdicts: &[LoggedVerdict],
    claims: &Claims<'_>,
    checkpoint: Result<SignedCheckpoint, String>,
) {
    if !verdicts.is_empty() {
        let outcome = checkpoint.and_then(|found| verdict::check(verdicts, claims, &found));
        verification.record(
            "verdicts",
            "the log has the given verdicts, and none is a contradiction",
            outcome,
        );
    }
}

fn compare_execution(verification: &mut Verification, statement: &impl Statement, evidence: &Evidence) {
    if let Some(execution) = &evidence.execution {
        let outcome = match statement.is_of(execution) {
            Some(holds) => ensure(holds, "the statement is about another command, environment or input"),
            None => ensure(false, "the statement has a salted execution key, and the salt is missing"),
        };
        verification.record("execution", "the statement is about the given execution key", outcome);
        let open =
            "No file was compared with the execution key: compute the key yourself, or verify a bundle.";
        verification.not_checked.push(open.to_owned());
    } else {
        let open = "Command, environment and inputs were not compared: give --exec-key KEY --exec-salt SALT.";
        verification.lacks(Uncompared::Execution, open);
    }
}

const NO_CERTIFICATE: &str = "there is no certificate to check it against";

fn cluster((claims, report): (&Claims<'_>, &ReportHeader), root: &RootFile) -> Result<(), String> {
    let named = claims.cluster;
    if named != root.cluster {
        return Err(format!(
            "the proof belongs to cluster {named}; the given root belongs to {}",
            root.cluster
        ));
    }
    ensure(report.cluster == root.cluster, "the signed report belongs to another cluster")
}

/// The identities of the issuers, and whether the root certified each as one.
pub(crate) fn issuers(
    issuers: &[Envelope],
    root: &RootFile,
    keys: &[VerifyingKey],
) -> (String, Result<(), String>) {
    if issuers.len() > MAX_ISSUERS {
        let refusal = format!("there are {} issuers; the limit is {MAX_ISSUERS}", issuers.len());
        return ("too many to name".to_owned(), Err(refusal));
    }
    let mut named = Vec::new();
    let mut outcome = Ok(());
    for envelope in issuers {
        let checked = Certificate::open(envelope, keys).map_err(text).and_then(|issuer| {
            ensure(issuer.role == Role::Issuer, "one of the certificates does not belong to an issuer")?;
            ensure(issuer.cluster == root.cluster, "an issuer belongs to another cluster")?;
            Ok(issuer.node_id)
        });
        match checked {
            Ok(id) => named.push(id.to_string()),
            Err(refusal) => outcome = Err(refusal),
        }
    }
    (if named.is_empty() { "none".to_owned() } else { named.join(", ") }, outcome)
}

fn worker_certificate(
    (statement, report): (&Claims<'_>, &ReportHeader),
    certificate: &Certificate,
) -> Result<(), String> {
    ensure(certificate.role == Role::Worker, "it certifies a server, not a worker")?;
    ensure(certificate.cluster == statement.cluster, "it belongs to another cluster")?;
    let id = certificate.id().map_err(text)?;
    ensure(statement.certificate == id, "the statement names another certificate")?;
    ensure(report.certificate == id, "the signed report names another certificate")?;
    ensure(statement.worker_id == certificate.node_id, "the statement names another worker")?;
    ensure(report.worker_id == certificate.node_id, "the signed report names another worker")?;
    ensure(statement.tier == certificate.tier, "the statement claims another tier than the certificate")
}

fn validity(statement: &Claims<'_>, certificate: &Certificate) -> Result<(), String> {
    ensure(
        certificate.not_before_ms <= statement.started_at_ms
            && statement.completed_at_ms <= certificate.not_after_ms,
        "the execution lies outside the certificate's validity",
    )?;
    ensure(statement.started_at_ms <= statement.completed_at_ms, "the execution ends before it starts")
}

fn statement<S: Statement>(bundle: &ProofBundle<S, S::Salt>) -> Result<(), String> {
    let leaf = bundle.statement.salted_leaf(&bundle.leaf.salt).map_err(text)?;
    let (index, count) = (u64::from(bundle.leaf.index), u64::from(bundle.report.leaf_count));
    let included = verify_inclusion(&leaf, index, count, &bundle.leaf.path, &bundle.report.root);
    ensure(included, "the statement's hash does not match the signed root")
}

fn acceptance<S, T>(bundle: &ProofBundle<S, T>, subject: Subject) -> Result<(), String> {
    let digest = report_digest(&bundle.report, &bundle.signature).map_err(text)?;
    ensure(bundle.log.entry.report_digest == digest, "the log's entry belongs to another report")?;
    ensure(
        subject == Subject::Usage || !bundle.log.entry.refused.contains(&bundle.leaf.index),
        "the cluster refused this attempt's result: it came too late, or the worker did not hold the attempt",
    )
}

fn inclusion(log: &BundledLog, checkpoint: &SignedCheckpoint) -> Result<(), String> {
    let leaf = leaf_hash(&log.entry.encode_v1().map_err(text)?);
    let included = verify_inclusion(&leaf, log.position, checkpoint.size, &log.path, &checkpoint.root);
    ensure(included, "the entry's hash does not match the checkpoint's root")
}

/// The identities of the servers that signed a checkpoint, ascending.
pub(crate) fn signers(
    (servers, issuers): (&[Envelope], &[Envelope]),
    root: &RootFile,
    keys: &[VerifyingKey],
    checkpoint: &SignedCheckpoint,
) -> Result<Vec<Digest>, String> {
    ensure(checkpoint.cluster == root.cluster, "the checkpoint belongs to another cluster")?;
    // Each certificate costs 2 signature checks, and a proof has room for tens of thousands.
    let count = servers.len();
    ensure(
        count <= checkpoint.signature_count(),
        "the checkpoint has fewer signatures than the proof has server certificates",
    )?;
    let mut signed: Vec<Digest> = Vec::new();
    for envelope in servers {
        let certificate = Certificate::open_issued(envelope, keys, issuers).map_err(text)?;
        ensure(
            certificate.role == Role::Server,
            "a certificate of the checkpoint does not belong to a server",
        )?;
        ensure(certificate.cluster == root.cluster, "a server's certificate belongs to another cluster")?;
        checkpoint.verify(&certificate.public_key).map_err(text)?;
        signed.push(certificate.node_id);
    }
    signed.sort_unstable();
    signed.dedup();
    ensure(
        signed.len() == checkpoint.signature_count(),
        "the checkpoint has a signature without a server certificate",
    )?;
    Ok(signed)
}

/// Refuses fewer signers than the root file asks for.
pub(crate) fn enough_signers(signed: &[Digest], root: &RootFile) -> Result<(), String> {
    let (count, required) = (signed.len(), root.checkpoint_signatures);
    ensure(count >= required as usize, &format!("{count} server(s) signed; {required} are required"))
}

fn result(claims: &Claims<'_>, result: &ResultManifest) -> Result<(), String> {
    let hash = result.result_hash().map_err(text)?;
    ensure(hash == claims.result_hash, "the described result and the signed one have different hashes")?;
    ensure(
        result.outcome_class == claims.outcome && result.exit_code == claims.exit_code,
        "the described result and the signed one have different outcomes",
    )
}

fn compare_evidence(verification: &mut Verification, result: &ResultManifest, evidence: &Evidence) {
    match evidence.stdout {
        Some((size_bytes, digest)) => {
            let same = (result.stdout_size_bytes, result.stdout_digest) == (size_bytes, digest);
            verification.record(
                "stdout",
                "the given standard output matches the signed one",
                ensure(same, "the given standard output differs from the signed one"),
            );
        }
        None => verification
            .lacks(Uncompared::Stdout, "Standard output was not compared: give it with --stdout FILE."),
    }
    match &evidence.files {
        Some(files) => verification.record(
            "files",
            "the given output files match the signed ones",
            compare_files(result, files),
        ),
        None if result.files.is_empty() => {}
        None => verification.lacks(
            Uncompared::Files,
            "Output files were not compared: give their directory with --results DIR.",
        ),
    }
}

fn compare_files(result: &ResultManifest, given: &[EvidenceFile]) -> Result<(), String> {
    let shown = |path: &[u8]| String::from_utf8_lossy(path).into_owned();
    let mark = format!("/{DIRECTORY_MARK}");
    let mut unmatched: BTreeMap<&[u8], &EvidenceFile> =
        given.iter().map(|file| (&*file.path, file)).collect();
    for file in &result.files {
        let found =
            unmatched.remove(&*file.path).ok_or_else(|| match file.path.strip_suffix(mark.as_bytes()) {
                Some(directory) => {
                    format!("the empty directory `{}` is missing", shown(directory))
                }
                None => format!("`{}` is missing", shown(&file.path)),
            })?;
        let same = (found.size_bytes, found.digest) == (file.size_bytes, file.digest);
        ensure(same, &format!("the content of `{}` differs from the signed one", shown(&file.path)))?;
        let same = found.executable == file.executable;
        ensure(same, &format!("only one of `{}` and the signed file is executable", shown(&file.path)))?;
    }
    let extra = unmatched.into_values().next();
    extra.map_or(Ok(()), |extra| Err(format!("`{}` is not part of the signed result", shown(&extra.path))))
}

/// The weakness that remains at each tier.
const TIER_LIMITS: [(&str, &str); 4] = [
    ("software", "no hardware vouches for what the worker ran"),
    ("measured-tpm", "software that the worker started after its boot is not measured"),
    ("hardware-degraded", "the worker's platform has known weaknesses that the trust policy tolerates"),
    ("hardware", "the keys and CPUs of the worker's manufacturer are trusted"),
];

fn disclaim(verification: &mut Verification, claims: &Claims<'_>, root: &RootFile, evidence: &Evidence) {
    let signed = verification.cosigners.len();
    let mut say = |sentence: &str| verification.not_checked.push(sentence.to_owned());
    if root.class == RootClass::Local {
        say("The root has class local: the machine's owner could have signed anything.");
    }
    let (certified, _) = split_tier(claims.tier);
    let of_laboratory = certified.strip_prefix("lab-");
    let tier = of_laboratory.unwrap_or(certified);
    if let Some((_, limit)) = TIER_LIMITS.into_iter().find(|(known, _)| *known == tier) {
        let limit =
            of_laboratory.map_or(limit, |_| "the owner of the laboratory's roots can forge its evidence");
        say(&format!("The tier is {certified}: {limit}."));
    }
    match evidence.quorum {
        Some(quorum) => {
            say(&format!("A proof does not have the number of servers: check that {quorum} are a majority."))
        }
        None => say(&format!(
            "A proof does not have the number of servers: {signed} signed the log's root; --quorum N sets \
             the minimum."
        )),
    }
    say("Times are the worker's own clock; nobody else witnessed them.");
    say("Revocations after the export of the root are unknown offline.");
    say(
        "A re-execution may have contradicted a result: its verdict can be left out, or be newer than the file.",
    );
    say("Standard error is not part of the signed result.");
}
