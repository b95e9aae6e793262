//! Compares a trust policy with the one that it replaces.

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::hex_digest::HexDigest;
use crate::policy::{LabPolicy, SgxPolicy, TcbPolicy, TdxPolicy, TpmPolicy, TrustPolicy, certificates};

/// The most values that a line names.
const MAX_NAMED_VALUES: usize = 5;

/// The lines so far. Each completes "the policy also allows".
#[derive(Default)]
struct Allowed(Vec<String>);

impl TrustPolicy {
    /// The evidence that this policy accepts and `before` does not, one kind a line. A line completes "the policy also
    /// allows".
    pub fn newly_allowed(&self, before: &TrustPolicy) -> Vec<String> {
        // Without `..`, a new setting does not compile until it is compared.
        let TrustPolicy { minimum_tier, software, tpm, sgx, tdx, tcb, lab } = self;
        let mut allowed = Allowed::default();
        if *minimum_tier < before.minimum_tier {
            let (new, old) = (minimum_tier.name(), before.minimum_tier.name());
            allowed.0.push(format!("nodes of the tier {new}; the minimum was {old}"));
        }
        match (&software.measurements, &before.software.measurements) {
            (None, Some(old)) => allowed.0.push(format!("any binary, instead of the {} listed", old.len())),
            (Some(new), Some(old)) => allowed.values("the binaries", new, old),
            (_, None) => {}
        }
        allowed.section("security modules", tpm, &before.tpm, Allowed::tpm);
        allowed.section("SGX enclaves", sgx, &before.sgx, Allowed::sgx);
        allowed.section("TDX trust domains", tdx, &before.tdx, Allowed::tdx);
        if sgx.is_some() || tdx.is_some() {
            allowed.tcb(tcb, &before.tcb);
        }
        allowed.section("a laboratory, whose owner can forge it", lab, &before.lab, Allowed::lab);
        allowed.0
    }
}

impl Allowed {
    fn section<T>(
        &mut self,
        source: &str,
        new: &Option<T>,
        old: &Option<T>,
        compare: fn(&mut Allowed, &T, &T),
    ) {
        match (new, old) {
            (Some(new), Some(old)) => compare(self, new, old),
            (Some(_), None) => self.0.push(format!("evidence of {source}")),
            (None, _) => {}
        }
    }

    fn values<T: PartialEq + Display>(&mut self, subject: &str, new: &[T], old: &[T]) {
        let added: Vec<String> = new.iter().filter(|value| !old.contains(value)).map(T::to_string).collect();
        let (named, others) = added.split_at(added.len().min(MAX_NAMED_VALUES));
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        if !named.is_empty() {
            self.0.push(format!("{subject} {}{more}", named.join(", ")));
        }
    }

    fn roots(&mut self, key: &str, new: &str, old: &str) {
        let [new, old] = [new, old].map(|pem| certificates(pem).unwrap_or_default());
        let added = new.iter().filter(|root| !old.contains(root)).count();
        if added > 0 {
            self.0.push(format!("{added} more certificate(s) in {key}"));
        }
    }

    /// A register that a policy does not name may have any value.
    fn registers<const N: usize>(
        &mut self,
        kind: &str,
        new: &BTreeMap<String, Vec<HexDigest<N>>>,
        old: &BTreeMap<String, Vec<HexDigest<N>>>,
    ) {
        for (register, old) in old {
            match new.get(register) {
                Some(new) => self.values(&format!("in the {kind} register {register} the values"), new, old),
                None => self.0.push(format!("any value in the {kind} register {register}")),
            }
        }
    }

    fn tpm(&mut self, TpmPolicy { roots, registers }: &TpmPolicy, old: &TpmPolicy) {
        self.roots("[tpm] roots", roots, &old.roots);
        self.registers("TPM", registers, &old.registers);
    }

    fn sgx(&mut self, new: &SgxPolicy, old: &SgxPolicy) {
        let SgxPolicy { measurements, signers, products, minimum_security_version } = new;
        self.values("the SGX measurements", measurements, &old.measurements);
        self.values("the SGX signers", signers, &old.signers);
        // Products and versions restrict only the enclaves of signers.
        if signers.is_empty() {
            return;
        }
        match (products, &old.products) {
            (None, Some(_)) => self.0.push("any product of an SGX signer".to_owned()),
            (Some(new), Some(old)) => self.values("the SGX products", new, old),
            (_, None) => {}
        }
        if *minimum_security_version < old.minimum_security_version {
            self.0.push(format!("SGX enclaves from the security version {minimum_security_version} on"));
        }
    }

    fn tdx(&mut self, TdxPolicy { measurements, registers }: &TdxPolicy, old: &TdxPolicy) {
        self.values("the TDX measurements", measurements, &old.measurements);
        self.registers("TDX", registers, &old.registers);
    }

    fn tcb(&mut self, new: &TcbPolicy, old: &TcbPolicy) {
        let TcbPolicy { minimum, grace_days, rejected_advisories, minimum_evaluation_number } = new;
        // A later level is a worse one.
        if *minimum > old.minimum {
            let level = toml::Value::try_from(minimum).map(|level| level.to_string()).unwrap_or_default();
            self.0.push(format!("Intel platforms down to the TCB level {}", level.trim_matches('"')));
        }
        if *grace_days > old.grace_days {
            self.0.push(format!("a grace period of {grace_days} days, instead of {}", old.grace_days));
        }
        let [rejected, were_rejected] = [rejected_advisories, &old.rejected_advisories]
            .map(|ids| ids.iter().map(|id| id.to_ascii_uppercase()).collect::<Vec<String>>());
        self.values("Intel platforms with the advisories", &were_rejected, &rejected);
        if *minimum_evaluation_number < old.minimum_evaluation_number {
            self.0.push(format!("collateral from the evaluation number {minimum_evaluation_number} on"));
        }
    }

    fn lab(&mut self, LabPolicy { dcap_roots, tpm_roots }: &LabPolicy, old: &LabPolicy) {
        self.roots("[lab] dcap_roots", dcap_roots, &old.dcap_roots);
        self.roots("[lab] tpm_roots", tpm_roots, &old.tpm_roots);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    /// `A` and `B` stand for digests of 32 bytes, `C` and `D` for longer ones, `P` and `Q` for certificates.
    fn policy(text: &str) -> TrustPolicy {
        let pem = |body: &str| format!(r#""-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----""#);
        let digest = |byte: &str, bytes: usize| format!("'{}'", byte.repeat(bytes));
        let values = [
            ("$A", digest("aa", 32)),
            ("$B", digest("bb", 32)),
            ("$C", digest("cc", 48)),
            ("$D", digest("dd", 48)),
            ("$P", pem("AAAA")),
            ("$Q", pem("BBBB")),
        ];
        let text =
            values.iter().fold(text.replace("; ", "\n"), |text, (name, value)| text.replace(name, value));
        TrustPolicy::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn each_looser_setting_is_named_and_no_stricter_one() {
        for (common, strict, loose, said) in [
            ("", "minimum_tier = 'hardware'", "", "nodes of the tier software; the minimum was hardware"),
            ("[software]", "measurements = [$A]", "", "any binary, instead of the 1 listed"),
            ("[software]", "measurements = [$A]", "measurements = [$A, $B]", "the binaries bbbb"),
            ("", "", "[sgx]; signers = [$A]", "evidence of SGX enclaves"),
            ("", "", "[lab]; dcap_roots = $P", "evidence of a laboratory"),
            ("[lab]; dcap_roots = $P", "", "tpm_roots = $Q", "1 more certificate(s) in [lab] tpm_roots"),
            ("[tpm]; roots = $P", "registers.7 = [$A]", "", "any value in the TPM register 7"),
            (
                "[tpm]; roots = $P",
                "registers.7 = [$A]",
                "registers.7 = [$B, $A]",
                "register 7 the values bbbb",
            ),
            ("[sgx]; signers = [$A]", "", "measurements = [$B]", "the SGX measurements bbbb"),
            ("[sgx]", "signers = [$A]", "signers = [$A, $B]", "the SGX signers bbbb"),
            ("[sgx]; signers = [$A]", "products = [1]", "", "any product"),
            (
                "[sgx]; signers = [$A]",
                "products = [1]",
                "products = [1, 2, 3, 4, 5, 6, 7]",
                "5, 6 and 1 more",
            ),
            ("[sgx]; signers = [$A]", "minimum_security_version = 2", "", "security version 0"),
            ("[tdx]", "measurements = [$C]", "measurements = [$C, $D]", "the TDX measurements dddd"),
            ("[tdx]; measurements = [$C]", "registers.0 = [$D]", "", "any value in the TDX register 0"),
            ("tdx.measurements = [$C]; [tcb]", "", "minimum = 'hardening-needed'", "level hardening-needed"),
            ("tdx.measurements = [$C]; [tcb]", "grace_days = 1", "grace_days = 9", "9 days, instead of 1"),
            (
                "tdx.measurements = [$C]; [tcb]",
                "rejected_advisories = ['intel-sa-00615']",
                "",
                "INTEL-SA-00615",
            ),
            ("tdx.measurements = [$C]; [tcb]", "minimum_evaluation_number = 17", "", "evaluation number 0"),
        ] {
            let [strict, loose] = [strict, loose].map(|own| policy(&format!("{common}; {own}")));
            let lines = loose.newly_allowed(&strict);
            assert!(matches!(&lines[..], [line] if line.contains(said)), "{said}: {lines:?}");
            assert!(strict.newly_allowed(&loose).is_empty(), "{said}");
            assert!(loose.newly_allowed(&loose).is_empty(), "{said}");
        }
    }

    #[test]
    fn replaced_root_is_newly_allowed() {
        let lines = policy("tpm.roots = $Q").newly_allowed(&policy("tpm.roots = $P"));
        assert_eq!(lines, ["1 more certificate(s) in [tpm] roots"]);
    }
}
