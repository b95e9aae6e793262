//! The files of the operator's own certificate for clients. They are read again when they change.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use grey_api::health::Condition;
use grey_trust::{ClientCertificate, TrustError};
use zeroize::Zeroizing;

use crate::clock::wall_ms;
use crate::config::CertificateFiles;
use crate::error::NodeError;
use crate::spawn::spawn_task;
use crate::troubles::Troubles;

/// How often the files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// The operator is told this long before the certificate expires.
const EXPIRY_WARNING_MS: u64 = 7 * 24 * 3_600 * 1_000;
/// The largest file that is read, in bytes. A chain has a few KiB.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// Both files as they were read.
#[derive(PartialEq, Eq)]
struct Content {
    certificate: Vec<u8>,
    key: Zeroizing<Vec<u8>>,
}

fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, NodeError> {
    let failed = NodeError::io("read", path.display());
    let mut bytes = Zeroizing::new(Vec::new());
    let file = std::fs::File::open(path);
    let read = file.and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)).map_err(failed)?;
    if read as u64 > MAX_FILE_BYTES {
        let reason = format!("it has more than {MAX_FILE_BYTES} bytes");
        return Err(NodeError::Damaged { file: path.display().to_string(), reason });
    }
    Ok(bytes)
}

fn content(files: &CertificateFiles) -> Result<Content, NodeError> {
    Ok(Content { certificate: read(&files.certificate)?.to_vec(), key: read(&files.key)? })
}

fn refused(files: &CertificateFiles, error: &TrustError) -> NodeError {
    let file = format!("{} or {}", files.certificate.display(), files.key.display());
    NodeError::Damaged { file, reason: error.to_string() }
}

/// The certificate of the files. New content replaces it within `RELOAD_INTERVAL`.
pub fn follow_certificate(
    files: CertificateFiles,
    troubles: Troubles,
) -> Result<ClientCertificate, NodeError> {
    let mut current = content(&files)?;
    let certificate = ClientCertificate::from_pem(&current.certificate, &current.key)
        .map_err(|error| refused(&files, &error))?;
    let shown = certificate.clone();
    spawn_task("certificate", async move {
        let mut is_refused = false;
        loop {
            let expiring = shown.has_expired(wall_ms() + EXPIRY_WARNING_MS).then(|| {
                let file = files.certificate.display();
                format!("the certificate for clients expires within 7 days, or has expired: {file}")
            });
            troubles.set(Condition::OwnCertificateExpiring, expiring);
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let replaced = content(&files).and_then(|next| {
                if next != current {
                    shown.replace(&next.certificate, &next.key).map_err(|error| refused(&files, &error))?;
                    tracing::info!(file = %files.certificate.display(), "new certificate for clients");
                    current = next;
                }
                Ok(())
            });
            // The two files are replaced one after the other, so the first error may end by itself.
            match replaced {
                Ok(()) => is_refused = false,
                Err(error) if is_refused => {
                    tracing::warn!(%error, "clients still get the previous certificate");
                }
                Err(_) => is_refused = true,
            }
        }
    });
    Ok(certificate)
}
