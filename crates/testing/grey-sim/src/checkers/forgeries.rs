//! Nothing that an attacker forged takes effect: no report enters the cluster's log, no node joins, and no worker
//! registers with the certificate of another one.

use grey_core::{Answer, Effect, HistoryRecord, NewNode, NodeRole, Tier};
use grey_proof::{Digest, SigningKey};

use super::Checker;
use crate::fact::Fact;

pub struct Forgeries;

impl Checker for Forgeries {
    fn promise(&self) -> &'static str {
        "forgeries-are-refused"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::Applied { first: true, index, state, applied, .. } = fact else { return Ok(()) };
        for effect in &applied.effects {
            if let Effect::History(HistoryRecord::Report(record)) = effect
                && record.signed.salt == FORGED_SALT
            {
                let (node, position) = (record.node, record.position);
                return Err(format!("entry {index} accepts a forged report of {node} as report {position}"));
            }
        }
        match &applied.answer {
            Ok(Answer::Registered { worker, .. }) => match state.workers().get(worker) {
                Some(row) if row.incarnation >= FORGED_INCARNATION => {
                    Err(format!("entry {index} registers {} with the certificate of another node", row.node))
                }
                _ => Ok(()),
            },
            Ok(Answer::Admitted { .. }) if state.node_of_key(&intruder().tls_key).is_some() => {
                Err(format!("entry {index} admits a node that used the token or challenge of another one"))
            }
            _ => Ok(()),
        }
    }
}

/// The salt of each forged report, by which the checker recognises it.
pub const FORGED_SALT: [u8; 32] = [0xF0; 32];
/// The incarnation of the first forged registration. No real worker starts so often.
pub const FORGED_INCARNATION: u64 = 1 << 32;
/// The seed of the key of a node that was never admitted.
pub(crate) const INTRUDER: [u8; 32] = [0xF1; 32];
/// Serial number of its certificate.
pub(crate) const SERIAL: u64 = 1 << 32;

/// The node of an attacker that was never admitted.
pub fn intruder() -> NewNode {
    let public_key = SigningKey::from_seed(INTRUDER).verifying_key().to_bytes();
    let node = Digest::of(&public_key);
    NewNode {
        node,
        public_key,
        tls_key: Digest::of(b"the TLS key of an intruder"),
        name: "intruder".to_owned(),
        role: NodeRole::Worker,
        address: String::new(),
        tier: Tier::Software,
        evidence: Digest::ZERO,
        serial: SERIAL,
        certificate: (Digest::of(&node.0), vec![1]),
    }
}
