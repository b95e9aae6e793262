//! Tells the backups of a restored cluster from those of the original, which has the same identity and may still run.
//!
//! The founding and each restore make a random issuing key with the serial number 1, whereas a rekey counts on. The
//! cluster keeps the certificates of all its issuing keys. So all its servers know the same first keys, at every feature
//! level, and no other restore has the same ones.

use std::collections::BTreeSet;

use grey_proof::{Certificate, Digest, DigestBuilder, Envelope};

const FIRST_SERIAL: u64 = 1;

/// The series of a cluster with these issuing keys. `None` if it was never restored.
pub(super) fn series_of(issuers: &[Envelope]) -> Option<Digest> {
    let certificates = issuers.iter().filter_map(|issuer| Certificate::decode(&issuer.payload).ok());
    let first_keys: BTreeSet<Digest> =
        certificates.filter(|issuer| issuer.serial == FIRST_SERIAL).map(|issuer| issuer.node_id).collect();
    let mut series = DigestBuilder::domain("grey/backup/series/v1");
    first_keys.iter().for_each(|key| series.field(&key.0));
    (first_keys.len() > 1).then(|| series.finish())
}

#[cfg(test)]
mod tests {
    use grey_proof::SigningKey;
    use grey_trust::Authority;

    use super::*;

    #[test]
    fn each_restore_begins_a_series_and_a_rekey_does_not() {
        let root = SigningKey::from_seed([1; 32]);
        let series = |first_keys: &[u8], later_keys: &[u8]| {
            let found = |seed: &u8| Authority::found(&root, [*seed; 32], 1_797_621_524_000).unwrap();
            let first = first_keys.iter().map(|seed| found(seed).issuer().clone());
            let later = later_keys.iter().map(|seed| {
                let first = Certificate::decode(&found(seed).issuer().payload).unwrap();
                Certificate { serial: 2, ..first }.sign(&root).unwrap()
            });
            series_of(&first.chain(later).collect::<Vec<_>>())
        };
        assert_eq!((series(&[2], &[]), series(&[2], &[9])), (None, None));
        let restored = series(&[2, 3], &[]);
        assert!(restored.is_some());
        assert_eq!(series(&[3, 2], &[9]), restored);
        assert_ne!(series(&[2, 4], &[]), restored, "another restore of the same backup");
        assert_ne!(series(&[2, 3, 4], &[]), restored, "a restore of the restored cluster");
    }
}
