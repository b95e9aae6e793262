//! Intel's signed statements about platforms, and the time that they cover.

use dcap_qvl::{QeIdentity, QuoteClaims, QuoteCollateralV3, TcbInfo};

use crate::refusal::Refusal;

pub(super) struct Collateral {
    pub(super) parts: QuoteCollateralV3,
    tcb_info: TcbInfo,
    qe_identity: QeIdentity,
}

impl Collateral {
    pub(super) fn parse(json: &[u8]) -> Result<Collateral, Refusal> {
        let json = grey_io::text::without_mark(json);
        let malformed = |part: &str, error: serde_json::Error| {
            Refusal::Malformed(format!("the collateral's {part} is not in Intel's form: {error}"))
        };
        let parts: QuoteCollateralV3 =
            serde_json::from_slice(json).map_err(|error| malformed("JSON", error))?;
        let tcb_info = serde_json::from_str(&parts.tcb_info).map_err(|error| malformed("tcb_info", error))?;
        let qe_identity =
            serde_json::from_str(&parts.qe_identity).map_err(|error| malformed("qe_identity", error))?;
        Ok(Collateral { parts, tcb_info, qe_identity })
    }

    /// Refuses collateral for the other kind of quotes.
    pub(super) fn check_kind(&self, kind: &str) -> Result<(), Refusal> {
        let expected = if kind == "tdx" { ("TDX", "TD_QE") } else { ("SGX", "QE") };
        let found = (self.tcb_info.id.as_str(), self.qe_identity.id.as_str());
        if found == expected {
            return Ok(());
        }
        Err(Refusal::Collateral(format!(
            "a quote of kind {kind} needs TCB information {} and the identity {}, found {} and {}",
            expected.0, expected.1, found.0, found.1
        )))
    }

    /// Refuses signed statements that are not valid at `now_s`.
    pub(super) fn check_time(&self, now_s: u64) -> Result<(), Refusal> {
        let (tcb, qe) = (&self.tcb_info, &self.qe_identity);
        for (name, issued, next) in [
            ("TCB information", &tcb.issue_date, &tcb.next_update),
            ("identity of the quoting enclave", &qe.issue_date, &qe.next_update),
        ] {
            let unreadable = || Refusal::Malformed(format!("the collateral's {name} has an invalid date"));
            let (issued_s, next_s) =
                (unix_s(issued).ok_or_else(unreadable)?, unix_s(next).ok_or_else(unreadable)?);
            if now_s < issued_s {
                return Err(Refusal::CollateralFuture(format!("its {name} begins at {issued}")));
            }
            if now_s > next_s {
                return Err(Refusal::CollateralTime(format!("its {name} ended at {next}")));
            }
        }
        Ok(())
    }
}

/// Refuses verified collateral of which any part is not valid at `now_s`. The certificate library checks neither the
/// start of a revocation list nor the dates of the root.
pub(super) fn check_window(facts: &QuoteClaims, now_s: u64) -> Result<(), Refusal> {
    if now_s < facts.latest_issue_date {
        return Err(Refusal::CollateralFuture(format!("a part begins at {}", utc(facts.latest_issue_date))));
    }
    if now_s > facts.earliest_expiration_date {
        return Err(Refusal::CollateralTime(format!(
            "a part ended at {}",
            utc(facts.earliest_expiration_date)
        )));
    }
    Ok(())
}

/// Seconds since 1970 of a time as Intel writes it, such as `2025-06-19T10:56:11Z`.
pub(super) fn unix_s(text: &str) -> Option<u64> {
    grey_proof::utc_ms(&format!("{}.000Z", text.strip_suffix('Z')?)).map(|unix_ms| unix_ms / 1_000)
}

/// A time as Intel writes it.
pub(crate) fn utc(unix_s: u64) -> String {
    let text = unix_s.checked_mul(1_000).and_then(grey_proof::utc);
    text.map_or_else(|| format!("{unix_s} s"), |text| text.replace(".000Z", "Z"))
}
