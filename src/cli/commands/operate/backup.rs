//! Automatic backups, as `status` and `doctor` show them.

use grey_api::BackupStatus;
use grey_client::{harmless, units};

/// The last backup and the schedule, in one sentence.
pub fn shown(backup: &BackupStatus) -> String {
    let last = match (backup.last_ms.and_then(grey_proof::utc), backup.last_bytes) {
        (Some(taken), Some(bytes)) => format!("the last is of {taken}, {}", units::shown_size(bytes)),
        _ => "none yet".to_owned(),
    };
    let (to, every) = (harmless(&backup.to), units::shown_span(backup.every_ms));
    format!("{last}; one every {every} to {to}, {} are kept", backup.keep)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_status_shows_the_last_backup_and_the_schedule() {
        let mut backup = BackupStatus {
            to: "/b".to_owned(),
            every_ms: 21_600_000,
            keep: 28,
            last_ms: None,
            last_bytes: None,
            failures: 0,
            warning: None,
        };
        assert_eq!(shown(&backup), "none yet; one every 6 h to /b, 28 are kept");
        (backup.last_ms, backup.last_bytes) = (Some(1_797_621_524_000), Some(2_048));
        assert!(
            shown(&backup).starts_with("the last is of 2026-12-18T19:18:44.000Z, 2"),
            "{}",
            shown(&backup)
        );
    }
}
