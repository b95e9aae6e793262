//! The trust policy: the evidence that a cluster accepts, and the tier that it gives.

use std::collections::BTreeMap;

use grey_core::Tier;
use grey_io::text::without_mark;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

use crate::hex_digest::HexDigest;

/// The most bytes of a policy file.
pub const POLICY_BYTES: usize = 64 * 1024;
/// The most entries of one list.
const LIST_ENTRIES: usize = 1_000;
/// The registers of a security module.
const REGISTERS: u8 = 24;
/// The longest grace period.
const GRACE_DAYS: u32 = 3_650;

/// The requirements on a node's evidence. Evidence of a kind without a section is not verified and gives no tier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TrustPolicy {
    /// The lowest tier of a node: `software`, `measured-tpm`, `hardware-degraded` or `hardware`.
    #[serde(with = "tier_name")]
    pub minimum_tier: Tier,
    #[serde(skip_serializing_if = "SoftwarePolicy::is_open")]
    pub software: SoftwarePolicy,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tpm: Option<TpmPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sgx: Option<SgxPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tdx: Option<TdxPolicy>,
    #[serde(skip_serializing_if = "TcbPolicy::is_default")]
    pub tcb: TcbPolicy,
    /// Roots of a laboratory. Only a cluster of class `lab` accepts a policy with this section.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lab: Option<LabPolicy>,
}

impl Default for TrustPolicy {
    fn default() -> TrustPolicy {
        TrustPolicy {
            minimum_tier: Tier::Software,
            software: SoftwarePolicy::default(),
            tpm: None,
            sgx: None,
            tdx: None,
            tcb: TcbPolicy::default(),
            lab: None,
        }
    }
}

/// Requirements on the node's own claim.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SoftwarePolicy {
    /// SHA-256 digests of allowed `grey` binaries; absent for any binary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measurements: Option<Vec<HexDigest<32>>>,
}

impl SoftwarePolicy {
    fn is_open(&self) -> bool {
        self.measurements.is_none()
    }
}

/// Requirements on quotes of a security module.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TpmPolicy {
    /// Certificates of manufacturers, PEM. They sign the endorsement certificates of their modules.
    pub roots: String,
    /// The allowed SHA-256 values of each register that the node must quote.
    pub registers: BTreeMap<String, Vec<HexDigest<32>>>,
}

/// Requirements on SGX enclaves. An enclave needs an allowed measurement, or an allowed signer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SgxPolicy {
    /// Allowed values of MRENCLAVE.
    pub measurements: Vec<HexDigest<32>>,
    /// Allowed values of MRSIGNER.
    pub signers: Vec<HexDigest<32>>,
    /// The product numbers (ISVPRODID) of enclaves with an allowed signer; absent for all of the signer's products.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub products: Option<Vec<u16>>,
    /// The lowest security version of an enclave with an allowed signer.
    pub minimum_security_version: u16,
}

/// Requirements on TDX trust domains.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TdxPolicy {
    /// Allowed values of MRTD, the measurement of the initial memory.
    pub measurements: Vec<HexDigest<48>>,
    /// Allowed values of the runtime registers `0` to `3`.
    pub registers: BTreeMap<String, Vec<HexDigest<48>>>,
}

/// Levels of an Intel platform below `up-to-date`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TcbLevel {
    UpToDate,
    HardeningNeeded,
    ConfigurationNeeded,
    ConfigurationAndHardeningNeeded,
    /// Tolerated only during the grace period.
    OutOfDate,
}

/// Requirements on the firmware and microcode of Intel platforms. A platform below `up-to-date` gets the tier
/// `hardware-degraded`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TcbPolicy {
    /// The lowest tolerated level.
    pub minimum: TcbLevel,
    /// The time that a platform may stay at `out-of-date`, from the date of its level.
    pub grace_days: u32,
    /// Security advisories that exclude a platform, such as `INTEL-SA-00615`.
    pub rejected_advisories: Vec<String>,
    /// The lowest `tcbEvaluationDataNumber` of collateral. It refuses genuine but older collateral.
    pub minimum_evaluation_number: u32,
}

impl Default for TcbPolicy {
    fn default() -> TcbPolicy {
        TcbPolicy {
            minimum: TcbLevel::UpToDate,
            grace_days: 0,
            rejected_advisories: Vec::new(),
            minimum_evaluation_number: 0,
        }
    }
}

impl TcbPolicy {
    fn is_default(&self) -> bool {
        *self == TcbPolicy::default()
    }
}

/// Roots that the operator made for tests. Their owner can sign any evidence.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LabPolicy {
    /// Certificates, PEM. They count in place of Intel's root.
    pub dcap_roots: String,
    /// Certificates, PEM. They count in place of a manufacturer's.
    pub tpm_roots: String,
}

/// The reasons why a policy is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("the trust policy has {size} bytes, the limit is {POLICY_BYTES}")]
    Size { size: usize },
    #[error("the trust policy is not UTF-8 text")]
    Encoding,
    #[error(
        "the trust policy sets nothing, so it would allow any binary. To ask for that, write minimum_tier = \"software\""
    )]
    Empty,
    #[error("{0}")]
    Syntax(String),
    /// Every problem of the content.
    #[error("{}", .0.join("\n"))]
    Content(Vec<String>),
}

impl TrustPolicy {
    /// Reads a policy file.
    ///
    /// # Errors
    /// [`PolicyError`] with every problem.
    pub fn parse(file: &[u8]) -> Result<TrustPolicy, PolicyError> {
        if file.len() > POLICY_BYTES {
            return Err(PolicyError::Size { size: file.len() });
        }
        // Servers of every release read a stored policy, so it is never UTF-16.
        let text = core::str::from_utf8(without_mark(file)).map_err(|_| PolicyError::Encoding)?;
        let policy: TrustPolicy = toml::from_str(text)
            .map_err(|error| PolicyError::Syntax(error.to_string().trim_end().to_owned()))?;
        let problems = policy.problems();
        if problems.is_empty() { Ok(policy) } else { Err(PolicyError::Content(problems)) }
    }

    /// Reads a policy that is not in force yet. One that no node can satisfy would stop the cluster.
    ///
    /// # Errors
    /// As [`TrustPolicy::parse`], if the file sets nothing, if no section gives the minimum tier, and if an advisory
    /// or a root could never match.
    pub fn parse_new(file: &[u8]) -> Result<TrustPolicy, PolicyError> {
        let policy = TrustPolicy::parse(file)?;
        // A failed export or redirection leaves such a file, and it must not remove the policy in force.
        if policy == TrustPolicy::default() && !names_minimum_tier(file) {
            return Err(PolicyError::Empty);
        }
        let mistyped = policy.tcb.rejected_advisories.iter().filter(|id| !is_advisory(id)).map(|id| {
            format!("[tcb] rejected_advisories has {id:?}. Write each ID as Intel does, such as \"INTEL-SA-00615\"")
        });
        let mistyped: Vec<String> = mistyped.chain(policy.unreadable_roots()).collect();
        if !mistyped.is_empty() {
            return Err(PolicyError::Content(mistyped));
        }
        let has_hardware = policy.sgx.is_some() || policy.tdx.is_some();
        let sections = match policy.minimum_tier {
            Tier::None | Tier::Software => return Ok(policy),
            _ if has_hardware => return Ok(policy),
            Tier::MeasuredTpm if policy.tpm.is_some() => return Ok(policy),
            Tier::MeasuredTpm => "[tpm]",
            _ => "[sgx] or [tdx]",
        };
        let tier = policy.minimum_tier.name();
        let problem =
            format!("minimum_tier is {tier}, and no section gives it, so no node could work. Add {sections}");
        Err(PolicyError::Content(vec![problem]))
    }

    /// The keys with certificates, and their PEM text.
    fn roots(&self) -> [(&'static str, &str); 3] {
        [
            ("[tpm] roots", self.tpm.as_ref().map_or("", |tpm| &tpm.roots)),
            ("[lab] dcap_roots", self.lab.as_ref().map_or("", |lab| &lab.dcap_roots)),
            ("[lab] tpm_roots", self.lab.as_ref().map_or("", |lab| &lab.tpm_roots)),
        ]
    }

    fn unreadable_roots(&self) -> impl Iterator<Item = String> {
        self.roots().into_iter().flat_map(|(name, pem)| {
            certificates(pem).unwrap_or_default().into_iter().zip(1..).filter_map(move |(root, number)| {
                let error = webpki::anchor_from_trusted_cert(&root).err()?;
                Some(format!(
                    "{name}: block {number} is not a usable X.509 certificate ({error}). Replace or remove it"
                ))
            })
        })
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.software.measurements.as_ref().is_some_and(Vec::is_empty) {
            problems.push(
                "[software] measurements is empty, so no node could join. Remove it to allow any binary"
                    .to_owned(),
            );
        }
        let lists = [
            ("[software] measurements", self.software.measurements.as_ref().map_or(0, Vec::len)),
            ("[sgx] measurements", self.sgx.as_ref().map_or(0, |sgx| sgx.measurements.len())),
            ("[sgx] signers", self.sgx.as_ref().map_or(0, |sgx| sgx.signers.len())),
            ("[sgx] products", self.sgx.as_ref().and_then(|sgx| sgx.products.as_ref()).map_or(0, Vec::len)),
            ("[tdx] measurements", self.tdx.as_ref().map_or(0, |tdx| tdx.measurements.len())),
            ("[tcb] rejected_advisories", self.tcb.rejected_advisories.len()),
        ];
        for (name, entries) in lists.into_iter().filter(|(_, entries)| *entries > LIST_ENTRIES) {
            problems.push(format!("{name} has {entries} entries, the limit is {LIST_ENTRIES}"));
        }
        if let Some(tpm) = &self.tpm {
            let lab_roots = self.lab.as_ref().map_or("", |lab| &lab.tpm_roots);
            if tpm.roots.is_empty() && lab_roots.is_empty() {
                problems.push(
                    "[tpm] roots is empty. Add the certificates of your modules' manufacturers as PEM text"
                        .to_owned(),
                );
            }
            check_registers("[tpm.registers]", &tpm.registers, REGISTERS, &mut problems);
        }
        if self.sgx.as_ref().is_some_and(|sgx| sgx.measurements.is_empty() && sgx.signers.is_empty()) {
            problems.push(
                "[sgx] allows no enclave. Add measurements (MRENCLAVE) or signers (MRSIGNER)".to_owned(),
            );
        }
        if self.sgx.as_ref().is_some_and(|sgx| sgx.products.as_ref().is_some_and(Vec::is_empty)) {
            problems.push(
                "[sgx] products is empty, so no signer counts. Remove it to allow all products".to_owned(),
            );
        }
        if let Some(tdx) = &self.tdx {
            if tdx.measurements.is_empty() {
                problems.push("[tdx] allows no trust domain. Add measurements (MRTD)".to_owned());
            }
            check_registers("[tdx.registers]", &tdx.registers, 4, &mut problems);
        }
        if self.tcb.grace_days > GRACE_DAYS {
            problems.push(format!("[tcb] grace_days is {}, the limit is {GRACE_DAYS}", self.tcb.grace_days));
        }
        if self.tcb.minimum == TcbLevel::OutOfDate && self.tcb.grace_days == 0 {
            problems.push(
                "[tcb] minimum is out-of-date without a grace period, so such a platform is always refused. Set \
                 grace_days"
                    .to_owned(),
            );
        }
        for (name, pem) in self.roots() {
            if let Err(problem) = certificates(pem) {
                problems.push(format!("{name}: {problem}"));
            }
        }
        if let Some(lab) = &self.lab
            && lab.dcap_roots.is_empty()
            && lab.tpm_roots.is_empty()
        {
            problems
                .push("[lab] has no roots. Add dcap_roots or tpm_roots, or remove the section".to_owned());
        }
        problems
    }
}

fn names_minimum_tier(file: &[u8]) -> bool {
    let text = String::from_utf8_lossy(without_mark(file));
    let table = text.parse::<toml::Table>();
    table.is_ok_and(|table| table.contains_key("minimum_tier"))
}

/// Whether a text has the form of the IDs in Intel's collateral: `INTEL-SA-00615` or `INTEL-DOC-00006`.
fn is_advisory(id: &str) -> bool {
    let id = id.to_ascii_uppercase();
    id.strip_prefix("INTEL-").and_then(|rest| rest.split_once('-')).is_some_and(|(kind, number)| {
        ["SA", "TA", "DOC"].contains(&kind)
            && number.len() == 5
            && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

fn check_registers<const N: usize>(
    name: &str,
    registers: &BTreeMap<String, Vec<HexDigest<N>>>,
    count: u8,
    problems: &mut Vec<String>,
) {
    for (register, allowed) in registers {
        if !register.parse::<u8>().is_ok_and(|number| number < count && number.to_string() == *register) {
            problems.push(format!("{name} has the register {register:?}, expected 0 to {}", count - 1));
        }
        if allowed.is_empty() || allowed.len() > LIST_ENTRIES {
            problems.push(format!(
                "{name} {register} has {} values, expected 1 to {LIST_ENTRIES}",
                allowed.len()
            ));
        }
    }
}

/// The certificates of PEM text.
pub(crate) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let read = read.map_err(|error| format!("a certificate cannot be read: {error}"))?;
    if read.is_empty() && !pem.trim().is_empty() {
        return Err("there is no certificate. PEM text begins with -----BEGIN CERTIFICATE-----".to_owned());
    }
    Ok(read)
}

mod tier_name {
    use grey_core::Tier;
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
    pub(super) fn serialize<S: Serializer>(tier: &Tier, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(tier.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Tier, D::Error> {
        let name = String::deserialize(deserializer)?;
        let tier = Tier::ASKED_FOR.into_iter().find(|tier| tier.name() == name.trim().to_ascii_lowercase());
        tier.ok_or_else(|| {
            D::Error::custom(format!(
                "the tier {name:?} is unknown. Use software, measured-tpm, hardware-degraded or hardware"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn empty_policy_allows_any_binary_and_no_hardware() {
        let policy = TrustPolicy::parse(b"").unwrap();
        assert_eq!(policy, TrustPolicy::default());
        assert_eq!((policy.minimum_tier, policy.tpm, policy.sgx), (Tier::Software, None, None));
    }

    #[test]
    fn policy_reads_back_as_written() {
        let enclave = "ab".repeat(32);
        let text = format!(
            "\u{feff}minimum_tier = \"Hardware-Degraded\"\r\n[sgx]\r\nmeasurements = [\"0x{enclave}\"]\r\n[tcb]\r\n\
             minimum = \"out-of-date\"\r\ngrace_days = 30\r\n"
        );
        let policy = TrustPolicy::parse(text.as_bytes()).unwrap();
        assert_eq!(policy.minimum_tier, Tier::HardwareDegraded);
        assert_eq!(policy.sgx.as_ref().unwrap().measurements[0].to_string(), enclave);
        let written = toml::to_string(&policy).unwrap();
        assert_eq!(TrustPolicy::parse(written.as_bytes()).unwrap(), policy);
    }

    #[test]
    fn policy_errors_name_every_problem_and_remedy() {
        let text = "[sgx]\n[tdx]\n[tpm]\n[tpm.registers]\n24 = []\n[tcb]\nminimum = 'out-of-date'\n[lab]\n\
                    dcap_roots = 'nonsense'\n";
        let PolicyError::Content(problems) = TrustPolicy::parse(text.as_bytes()).unwrap_err() else {
            panic!()
        };
        for part in
            ["[sgx] allows", "[tdx] allows", "[tpm] roots", "\"24\"", "24 has 0 values", "grace_days", "PEM"]
        {
            assert!(problems.iter().any(|problem| problem.contains(part)), "{part}: {problems:?}");
        }
        let unknown = TrustPolicy::parse(b"[sgx]\nmeasurement = []").unwrap_err().to_string();
        assert!(unknown.contains("line 2") && unknown.contains("measurements"), "{unknown}");
        let tier = TrustPolicy::parse(b"minimum_tier = 'gold'").unwrap_err().to_string();
        assert!(tier.contains("measured-tpm"), "{tier}");
        assert_eq!(
            TrustPolicy::parse(&vec![b'#'; POLICY_BYTES + 1]),
            Err(PolicyError::Size { size: POLICY_BYTES + 1 })
        );
        assert_eq!(TrustPolicy::parse(&[0xff]), Err(PolicyError::Encoding));
    }

    #[test]
    fn new_policy_needs_a_section_for_its_minimum_tier() {
        let sgx = format!("[sgx]\nsigners = ['{}']", "ab".repeat(32));
        for (tier, needed) in [("measured-tpm", "Add [tpm]"), ("hardware", "Add [sgx] or [tdx]")] {
            let text = format!("minimum_tier = '{tier}'\n");
            assert!(TrustPolicy::parse_new(text.as_bytes()).unwrap_err().to_string().ends_with(needed));
            assert!(TrustPolicy::parse(text.as_bytes()).is_ok(), "a stored policy stays readable");
            assert!(TrustPolicy::parse_new(format!("{text}{sgx}").as_bytes()).is_ok());
        }
    }

    #[test]
    fn new_policy_is_the_default_only_if_it_says_so() {
        for text in [
            "",
            " \r\n\t\n",
            "\u{feff}",
            "# minimum_tier = 'software'\n",
            "[software]\n[tcb]\n",
            "software = {}",
            "[tcb]\nrejected_advisories = []",
        ] {
            assert_eq!(TrustPolicy::parse_new(text.as_bytes()), Err(PolicyError::Empty), "{text:?}");
            assert!(TrustPolicy::parse(text.as_bytes()).is_ok(), "a stored policy stays readable");
        }
        let explicit = TrustPolicy::parse_new("\u{feff}minimum_tier = 'software'".as_bytes());
        assert_eq!(explicit, Ok(TrustPolicy::default()));
    }

    #[test]
    fn new_policy_refuses_a_root_that_is_no_certificate() {
        let file = b"[tpm]\nroots = '''\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n'''";
        let error = TrustPolicy::parse_new(file).unwrap_err().to_string();
        assert!(error.contains("[tpm] roots: block 1 is not a usable X.509 certificate"), "{error}");
        assert!(TrustPolicy::parse(file).is_ok(), "a policy in force stays readable");
    }

    #[test]
    fn new_policy_refuses_advisories_that_never_match() {
        let with = |id: &str| format!("[tcb]\nrejected_advisories = [\"{id}\"]\n").into_bytes();
        for id in ["SA-00615", "INTEL-SA-615", "INTEL-SA-00615 ", "INTEL-SA-00615, INTEL-SA-00289", ""] {
            assert!(
                TrustPolicy::parse_new(&with(id)).unwrap_err().to_string().contains("as Intel does"),
                "{id}"
            );
            assert!(TrustPolicy::parse(&with(id)).is_ok(), "a policy in force stays readable");
        }
        assert!(TrustPolicy::parse_new(&with("intel-sa-00615")).is_ok());
    }
}
