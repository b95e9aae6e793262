//! `grey trust policy check` and `grey trust appraise`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_attest::tpm::{RecordedQuote, is_quote, verify_recorded};
use grey_attest::{DcapEvidence, RootClass, TcbLevel, TrustPolicy, Verified, kind_of, verify_dcap};
use grey_client::clock::{time_ms, wall_ms};
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_client::files::reading::read_policy_text;
use grey_client::harmless;
use grey_document::typed_toml;
use grey_inputs::read_bounded;
use grey_io::text;
use serde::Serialize;

use crate::cli::output::Output;

/// The most bytes of a file with evidence. Hexadecimal digits take twice the space.
const EVIDENCE_BYTES: u64 = 2 * grey_attest::EVIDENCE_BYTES as u64;

/// A policy file.
#[derive(Debug, clap::Args)]
pub struct PolicyFile {
    /// The policy file, TOML
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Arguments of `grey trust appraise`.
#[derive(Debug, clap::Args)]
pub struct AppraiseArguments {
    /// The quote: binary, or hexadecimal digits
    #[arg(value_name = "QUOTE")]
    quote: PathBuf,
    /// The collateral of an Intel platform, JSON
    #[arg(long, value_name = "FILE", conflicts_with_all = ["signature", "registers", "key", "endorsement"], help_heading = "Evidence")]
    collateral: Option<PathBuf>,
    /// The signature of a TPM's quote
    #[arg(long, value_name = "FILE", help_heading = "Evidence")]
    signature: Option<PathBuf>,
    /// The SHA-256 values of the registers that a TPM quoted, one after another
    #[arg(long, value_name = "FILE", help_heading = "Evidence")]
    registers: Option<PathBuf>,
    /// The public part of the TPM's attestation key
    #[arg(long, value_name = "FILE", help_heading = "Evidence")]
    key: Option<PathBuf>,
    /// The certificate of the TPM's endorsement key, then those of its issuers, PEM or DER
    #[arg(long, value_name = "FILE", help_heading = "Evidence")]
    endorsement: Vec<PathBuf>,
    /// The trust policy, TOML
    #[arg(long, value_name = "FILE", help_heading = "Appraisal")]
    policy: PathBuf,
    /// Time of the appraisal: a date or a time in UTC [default: now]
    #[arg(long, value_parser = time_ms, value_name = "TIME", help_heading = "Appraisal")]
    at: Option<u64>,
}

impl AppraiseArguments {
    /// The files of a TPM's quote.
    fn recorded(&self, attest: Vec<u8>) -> Result<RecordedQuote, Error> {
        let read = |file: Option<&PathBuf>, option| needed(file, option, "tpm");
        read(self.endorsement.first(), "--endorsement")?;
        let chain = self.endorsement.iter().map(|file| read_bounded(file, EVIDENCE_BYTES).map(plain_pem));
        Ok(RecordedQuote {
            attest,
            signature: read(self.signature.as_ref(), "--signature")?,
            registers: read(self.registers.as_ref(), "--registers")?,
            attestation_public: read(self.key.as_ref(), "--key")?,
            endorsement_chain: chain.collect::<Result<_, _>>()?,
        })
    }
}

/// Reads a file that the verification of this kind of quote needs.
fn needed(file: Option<&PathBuf>, option: &str, kind: &str) -> Result<Vec<u8>, Error> {
    let needs = match kind {
        "tpm" => "--signature, --registers, --key and --endorsement",
        _ => "--collateral",
    };
    let file = file.ok_or_else(|| {
        Error::usage(format!("{option} is missing: the appraisal of a {kind} quote needs {needs}"))
    })?;
    Ok(read_bounded(file, EVIDENCE_BYTES)?)
}

fn read_policy(file: &Path) -> Result<TrustPolicy, Error> {
    let text = read_policy_text(file)?;
    let refused = |error: String| Error {
        exit_status: ANSWER_IS_NO,
        ..Error::failed(format!("{}: {error}", file.display()))
    };
    typed_toml::<TrustPolicy>(&text).map_err(|error| refused(error.to_string()))?;
    TrustPolicy::parse_new(text.as_bytes()).map_err(|error| refused(error.to_string()))
}

/// Explains a policy, one fact a line.
fn explained(policy: &TrustPolicy) -> Vec<String> {
    let mut facts = vec![format!("nodes need at least the tier {}", policy.minimum_tier.name())];
    facts.push(match &policy.software.measurements {
        Some(allowed) => format!("nodes run an allowed binary, of {}", allowed.len()),
        None => "nodes may run any binary".to_owned(),
    });
    match &policy.tpm {
        Some(tpm) => facts.push(format!(
            "a security module gives the tier measured-tpm if {} register(s) have allowed values",
            tpm.registers.len()
        )),
        None => facts.push("quotes of security modules are not verified".to_owned()),
    }
    match &policy.sgx {
        Some(sgx) => facts.push(format!(
            "quotes of SGX enclaves are verified, though no worker can run in one; allowed are {} measurement(s), and {} signer(s) from security \
             version {} on",
            sgx.measurements.len(),
            sgx.signers.len(),
            sgx.minimum_security_version
        )),
        None => facts.push("quotes of SGX enclaves are not verified".to_owned()),
    }
    match &policy.tdx {
        Some(tdx) => facts.push(format!(
            "a TDX trust domain gives a hardware tier; allowed are {} measurement(s), if {} register(s) have allowed \
             values",
            tdx.measurements.len(),
            tdx.registers.len()
        )),
        None => facts.push("quotes of TDX trust domains are not verified".to_owned()),
    }
    if policy.sgx.is_some() || policy.tdx.is_some() {
        let level = serde_json::to_value(policy.tcb.minimum).ok();
        let level = level.as_ref().and_then(|level| level.as_str()).unwrap_or_default();
        facts.push(format!("Intel platforms need at least the TCB level {level}"));
        if policy.tcb.minimum != TcbLevel::UpToDate {
            facts.push("Intel platforms below up-to-date get the tier hardware-degraded".to_owned());
        }
        if policy.tcb.minimum == TcbLevel::OutOfDate {
            let days = policy.tcb.grace_days;
            facts.push(format!(
                "an out-of-date platform is accepted for {days} days from the date of its own TCB level"
            ));
        }
        if !policy.tcb.rejected_advisories.is_empty() {
            let advisories = policy.tcb.rejected_advisories.join(", ");
            facts.push(format!("Intel platforms with one of these advisories are refused: {advisories}"));
        }
    }
    if policy.lab.is_some() {
        facts.push(
            "roots of a laboratory count; only a cluster of the class lab accepts this policy".to_owned(),
        );
    }
    facts
}

#[derive(Serialize)]
struct Checked {
    valid: bool,
    facts: Vec<String>,
}

/// Runs `grey trust policy check`.
pub fn check_policy(file: &PolicyFile, output: &Output) -> Result<u8, Error> {
    let facts = explained(&read_policy(&file.file)?);
    let checked = Checked { valid: true, facts };
    output.result(&checked, || checked.facts.iter().map(|fact| format!("{fact}\n")).collect())?;
    Ok(0)
}

#[derive(Serialize)]
struct Appraised {
    kind: &'static str,
    accepted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    tier: Option<&'static str>,
    lab: bool,
    claims: BTreeMap<&'static str, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

/// A quote that tools wrote as text.
fn binary(bytes: Vec<u8>) -> Vec<u8> {
    let text: String = text::decode(&bytes).unwrap_or_default().split_whitespace().collect();
    let text = text.strip_prefix("0x").unwrap_or(&text);
    match hex::decode(text) {
        Ok(decoded) if !decoded.is_empty() => decoded,
        _ => bytes,
    }
}

/// Certificates in PEM as UTF-8 without a byte order mark. Other files stay as they are.
fn plain_pem(bytes: Vec<u8>) -> Vec<u8> {
    let text = text::decode(&bytes).ok().filter(|text| text.contains("-----BEGIN"));
    text.map_or(bytes, String::into_bytes)
}

/// Runs `grey trust appraise`.
pub fn appraise(arguments: &AppraiseArguments, output: &Output) -> Result<u8, Error> {
    let policy = read_policy(&arguments.policy)?;
    let quote = binary(read_bounded(&arguments.quote, EVIDENCE_BYTES)?);
    let kind = if is_quote(&quote) { Some("tpm") } else { kind_of(&quote) };
    let kind = kind.ok_or_else(|| {
        Error::failed(format!(
            "{} is not a quote of a TPM, an SGX enclave or a TDX trust domain",
            arguments.quote.display()
        ))
    })?;
    if !policy.verifies(kind) {
        let file = arguments.policy.display();
        return Err(Error::failed(format!("{file} has no section [{kind}], so this quote gives no tier"))
            .hint(format!("add [{kind}] with the allowed measurements")));
    }
    let now_s = arguments.at.unwrap_or_else(wall_ms) / 1_000;
    let verdict = match kind {
        "tpm" => verify_recorded(&policy, &arguments.recorded(quote)?, now_s),
        _ => {
            let collateral = needed(arguments.collateral.as_ref(), "--collateral", kind)?;
            verify_dcap(&policy, &DcapEvidence { quote, collateral }, None, now_s)
        }
    };
    let appraised = match verdict.and_then(|verified| policy.check_tier(verified.tier).map(|()| verified)) {
        Ok(Verified { tier, root, claims, .. }) => Appraised {
            kind,
            accepted: true,
            tier: Some(tier.name()),
            lab: root == RootClass::Lab,
            claims: claims.into_iter().collect(),
            code: None,
            reason: None,
        },
        Err(refusal) => Appraised {
            kind,
            accepted: false,
            tier: None,
            lab: false,
            claims: BTreeMap::new(),
            code: Some(refusal.code()),
            reason: Some(refusal.to_string()),
        },
    };
    output.result(&appraised, || text_of(&appraised))?;
    Ok(if appraised.accepted { 0 } else { ANSWER_IS_NO })
}

fn text_of(appraised: &Appraised) -> String {
    let mut text = match (&appraised.tier, &appraised.reason) {
        (Some(tier), _) => format!("accepted: {} gives the tier {tier}\n", appraised.kind),
        (None, reason) => format!(
            "refused ({}): {}\n",
            appraised.code.unwrap_or_default(),
            harmless(reason.as_deref().unwrap_or_default())
        ),
    };
    if appraised.lab {
        text.push_str("the quote rests on a root of a laboratory, whose owner can forge it\n");
    }
    if appraised.accepted && appraised.kind == "tpm" {
        text.push_str(
            "a recorded quote does not show that its key is inside of the certified module; nodes that join prove it\n",
        );
    }
    for (name, value) in &appraised.claims {
        text.push_str(&format!("{name}: {}\n", harmless(value)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn checked_policy_lists_its_advisories() {
        let policy = TrustPolicy::parse_new(
            format!(
                "[tcb]\nrejected_advisories = ['INTEL-SA-00615']\n[sgx]\nmeasurements = ['{}']\n",
                "ab".repeat(32)
            )
            .as_bytes(),
        )
        .unwrap();
        assert!(explained(&policy).iter().any(|fact| fact.ends_with("are refused: INTEL-SA-00615")));
    }

    #[test]
    fn checked_policy_names_a_grace_period_only_if_it_applies() {
        for (minimum, applies) in [("up-to-date", false), ("hardening-needed", false), ("out-of-date", true)]
        {
            let file = format!(
                "[tcb]\nminimum = '{minimum}'\ngrace_days = 77\n[sgx]\nsigners = ['{}']",
                "ab".repeat(32)
            );
            let facts = explained(&TrustPolicy::parse_new(file.as_bytes()).unwrap());
            assert_eq!(facts.iter().any(|fact| fact.contains("77 days")), applies, "{facts:?}");
        }
    }

    #[test]
    fn evidence_is_read_as_tools_and_editors_save_it() {
        for saved in [b"0x03ff00".to_vec(), b"03ff\n00\n".to_vec(), utf16("03 FF\r\n00"), vec![3, 0xff, 0]] {
            assert_eq!(binary(saved), [3, 0xff, 0]);
        }
        assert_eq!(plain_pem(utf16("-----BEGIN")), b"-----BEGIN");
        assert_eq!(plain_pem(vec![0x30, 0x82]), [0x30, 0x82]);
    }

    #[test]
    fn policy_gets_the_diagnosis_of_task_files() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, told) in [
            ("minimum_tier\u{a0}= 'software'", "no-break space"),
            ("```toml\nminimum_tier = 'software'\n```", "Markdown fence"),
            (
                "[sgx]\nminimum_security_version = '1'",
                "line 2: a whole number from 0 to 65535 is expected, not this text",
            ),
        ] {
            std::fs::write(&file, text).unwrap();
            let message = read_policy(file.path()).unwrap_err().message;
            assert!(message.contains(told), "{message}");
        }
    }
}
