//! Evidence of this machine's hardware, for the handshake that admits a node or renews its certificate.
//!
//! A node always sends the claim about its software. Evidence of hardware comes in addition, and can only raise its tier.
//! So a fault of the hardware does not stop a node: it logs the fault and joins without that evidence.

pub mod measurement;

use std::path::Path;

use grey_attest::tpm::Tpm;
use grey_attest::{
    DcapEvidence, DcapSources, PlatformChallenge, PlatformEvidence, PlatformOffer, collect_dcap,
    decode_platform, encode_platform, read_collateral,
};

use crate::config::AttestationConfig;
use crate::spawn::spawn_blocking;

/// The sources of evidence that the operator configured.
#[derive(Debug, Clone, Default)]
pub struct PlatformSources(AttestationConfig);

impl PlatformSources {
    pub fn new(config: &AttestationConfig) -> PlatformSources {
        PlatformSources(config.clone())
    }

    /// The message beside the hello; empty without hardware.
    pub(crate) async fn offer(&self) -> Vec<u8> {
        let AttestationConfig { tpm, dcap_collateral, .. } = self.0.clone();
        if dcap_collateral.is_some() {
            return encode_platform(&PlatformOffer::Dcap);
        }
        let Some(path) = tpm else { return Vec::new() };
        let offered = collect(move || offer_module(&path)).await;
        offered.map(|offer| encode_platform(&offer)).unwrap_or_default()
    }

    /// The message beside the evidence of the software, which answers the server's challenge; empty without one. Servers
    /// of earlier versions send no challenge for hardware.
    pub async fn answer(&self, challenge: &[u8], binding: [u8; 64]) -> Vec<u8> {
        if challenge.is_empty() {
            return Vec::new();
        }
        let challenge = match decode_platform::<PlatformChallenge>(challenge) {
            Ok(challenge) => challenge,
            Err(error) => {
                tracing::warn!(%error, "the server's challenge for this machine's hardware cannot be read");
                return Vec::new();
            }
        };
        let config = self.0.clone();
        let evidence = collect(move || answer(&config, challenge, &binding)).await;
        evidence.map(|evidence| encode_platform(&evidence)).unwrap_or_default()
    }
}

/// Runs an operation of the hardware, which can take seconds, on a blocking thread. `None` if it fails.
async fn collect<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Option<T> {
    let done = spawn_blocking(work).await;
    match done.unwrap_or_else(|_| Err("the thread ended".to_owned())) {
        Ok(value) => Some(value),
        Err(reason) => {
            tracing::warn!(reason, "this machine's hardware gave no evidence; the node continues without it");
            None
        }
    }
}

fn offer_module(path: &Path) -> Result<PlatformOffer, String> {
    let offer = Tpm::open(path).and_then(|mut module| module.offer());
    offer
        .map(|offer| PlatformOffer::Tpm(Box::new(offer)))
        .map_err(|error| format!("{}: {error}", path.display()))
}

fn answer(
    config: &AttestationConfig,
    challenge: PlatformChallenge,
    binding: &[u8; 64],
) -> Result<PlatformEvidence, String> {
    match (challenge, &config.tpm, &config.dcap_collateral) {
        (PlatformChallenge::Tpm(challenge), Some(path), _) => {
            let evidence = Tpm::open(path).and_then(|mut module| module.answer(&challenge, binding));
            evidence.map(PlatformEvidence::Tpm).map_err(|error| format!("{}: {error}", path.display()))
        }
        (PlatformChallenge::Dcap, _, Some(path)) => {
            let mut sources = DcapSources { collateral: path.clone(), ..DcapSources::default() };
            if let Some(folder) = &config.sgx_folder {
                sources.sgx_folder.clone_from(folder);
            }
            let collateral = read_collateral(&sources).map_err(|error| error.to_string())?;
            let quote = collect_dcap(&sources, binding).map_err(|error| error.to_string())?;
            let quote = quote.ok_or("`attestation.dcap_collateral` is set, but this machine offers no quote; run Grey in a TDX trust domain, or remove the setting")?;
            Ok(PlatformEvidence::Dcap(DcapEvidence { quote, collateral }))
        }
        _ => Err("the server asks for evidence that this node did not offer".to_owned()),
    }
}
