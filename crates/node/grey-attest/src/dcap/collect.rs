//! Quotes of this machine, from the kernel in a TDX trust domain or from Gramine in an SGX enclave.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use super::{COLLATERAL_BYTES, QUOTE_BYTES, kind_of};

/// The most attempts while another process uses the same entry.
const MAX_ATTEMPTS: usize = 5;
/// The most bytes of a short text, such as a provider's name.
const TEXT_BYTES: usize = 64;
/// The kernel's name for the provider of TDX quotes.
const TDX_PROVIDER: &str = "tdx_guest";
/// The system's error when no provider of quotes is loaded (ENXIO).
const NO_PROVIDER: i32 = 6;

/// The places where a machine offers quotes and its operator keeps collateral.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DcapSources {
    /// The entry that is made for a TDX quote. Its folder is the kernel's `configfs-tsm` interface.
    pub tdx_entry: PathBuf,
    /// The folder in which Gramine offers SGX quotes.
    pub sgx_folder: PathBuf,
    /// The collateral as JSON. The operator's tool replaces it before it expires.
    pub collateral: PathBuf,
}

impl Default for DcapSources {
    fn default() -> DcapSources {
        DcapSources {
            tdx_entry: format!("/sys/kernel/config/tsm/report/grey-{}", std::process::id()).into(),
            sgx_folder: "/dev/attestation".into(),
            collateral: "/etc/grey/dcap-collateral.json".into(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum CollectError {
    #[error("{path} cannot be {action}: {source}")]
    Device { action: &'static str, path: PathBuf, source: io::Error },
    #[error("only root may create {path}, so run the node as root to get a quote of TDX")]
    NeedsRoot { path: PathBuf },
    #[error("{path} has more than {limit} bytes")]
    TooLarge { path: PathBuf, limit: usize },
    #[error("{path} did not return a quote of kind {kind}")]
    NoQuote { path: PathBuf, kind: &'static str },
    #[error("another process keeps changing {path}. Try again")]
    Busy { path: PathBuf },
    #[error(
        "the collateral {path} cannot be read: {source}. Let a tool for Intel's provisioning service write it there, \
         and repeat that every day"
    )]
    Collateral { path: PathBuf, source: io::Error },
}

/// Asks this machine for a quote with `report_data`. A machine that is no trust domain or enclave has none.
///
/// # Errors
/// [`CollectError`] when the machine offers quotes and returns none.
pub fn collect_dcap(sources: &DcapSources, report_data: &[u8; 64]) -> Result<Option<Vec<u8>>, CollectError> {
    match tdx_quote(&sources.tdx_entry, report_data)? {
        None => sgx_quote(&sources.sgx_folder, report_data),
        quote => Ok(quote),
    }
}

/// Reads the collateral that belongs to this machine's quotes.
///
/// # Errors
/// [`CollectError`] when the file is missing or too large.
pub fn read_collateral(sources: &DcapSources) -> Result<Vec<u8>, CollectError> {
    let path = &sources.collateral;
    read(path, COLLATERAL_BYTES).map_err(|error| match error {
        CollectError::Device { path, source, .. } => CollectError::Collateral { path, source },
        error => error,
    })
}

fn tdx_quote(entry: &Path, report_data: &[u8; 64]) -> Result<Option<Vec<u8>>, CollectError> {
    match fs::create_dir(entry) {
        Ok(()) => {}
        // A process with this number ended before it removed its entry.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) if error.kind() == ErrorKind::NotFound || error.raw_os_error() == Some(NO_PROVIDER) => {
            return Ok(None);
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Err(CollectError::NeedsRoot { path: entry.into() });
        }
        Err(source) => return Err(CollectError::Device { action: "created", path: entry.into(), source }),
    }
    let quote = tdx_quote_of_entry(entry, report_data);
    // The kernel loads no other provider while an entry exists. An error changes nothing about the quote.
    let _ = fs::remove_dir(entry);
    quote
}

fn tdx_quote_of_entry(entry: &Path, report_data: &[u8; 64]) -> Result<Option<Vec<u8>>, CollectError> {
    if read_text(&entry.join("provider"))? != TDX_PROVIDER {
        return Ok(None);
    }
    let (generation, output) = (entry.join("generation"), entry.join("outblob"));
    for _ in 0..MAX_ATTEMPTS {
        let before = read_text(&generation)?;
        write(&entry.join("inblob"), report_data)?;
        let quote = match read(&output, QUOTE_BYTES) {
            // The input changed while the kernel made the quote.
            Err(CollectError::Device { source, .. }) if source.kind() == ErrorKind::WouldBlock => continue,
            quote => quote?,
        };
        // The kernel counts the writes to an entry. After a second one, the quote may have other report data.
        let writes = read_text(&generation)?.parse::<u64>().ok().zip(before.parse().ok());
        if writes.is_some_and(|(after, before): (u64, u64)| after.checked_sub(before) == Some(1)) {
            return quote_of_kind("tdx", output, quote);
        }
    }
    Err(CollectError::Busy { path: entry.into() })
}

fn sgx_quote(folder: &Path, report_data: &[u8; 64]) -> Result<Option<Vec<u8>>, CollectError> {
    let input = folder.join("user_report_data");
    if !input.exists() {
        return Ok(None);
    }
    write(&input, report_data)?;
    let output = folder.join("quote");
    let quote = read(&output, QUOTE_BYTES)?;
    quote_of_kind("sgx", output, quote)
}

fn quote_of_kind(kind: &'static str, path: PathBuf, quote: Vec<u8>) -> Result<Option<Vec<u8>>, CollectError> {
    if kind_of(&quote) == Some(kind) { Ok(Some(quote)) } else { Err(CollectError::NoQuote { path, kind }) }
}

/// Writes to a file that exists. The kernel takes the content when the file is closed.
fn write(path: &Path, content: &[u8]) -> Result<(), CollectError> {
    let file = OpenOptions::new().write(true).open(path);
    file.and_then(|mut file| file.write_all(content)).map_err(|source| CollectError::Device {
        action: "written",
        path: path.into(),
        source,
    })
}

fn read(path: &Path, limit: usize) -> Result<Vec<u8>, CollectError> {
    let mut content = Vec::new();
    File::open(path)
        .and_then(|file| file.take(limit as u64 + 1).read_to_end(&mut content))
        .map_err(|source| CollectError::Device { action: "read", path: path.into(), source })?;
    if content.len() > limit {
        return Err(CollectError::TooLarge { path: path.into(), limit });
    }
    Ok(content)
}

fn read_text(path: &Path) -> Result<String, CollectError> {
    Ok(String::from_utf8_lossy(&read(path, TEXT_BYTES)?).trim().to_owned())
}
