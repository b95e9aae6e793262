//! Evidence of this machine's own security module.

use std::path::Path;
use std::time::Duration;

use grey_proof::Digest;
use tpm2_protocol::basic::TpmHandle;

use super::commands::Module;
use super::error::TpmError;
use super::message::{MAX_CERTIFICATES, REGISTERS, TpmChallenge, TpmOffer};
use super::template::{EndorsementTemplate, attestation_template};
use crate::evidence::TpmEvidence;

/// The time that a module has for one command. Slow modules create a key in several seconds.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// The first index of the certificates between the module's own and the manufacturer's root.
const ISSUERS_INDEX: u32 = 0x01c0_0100;
/// The most indexes that these certificates take.
const MAX_ISSUER_INDEXES: u32 = 16;
/// The registers that every quote has: the firmware, its settings, the boot loader and Secure Boot.
const BOOT_REGISTERS: std::ops::Range<u8> = 0..8;
/// The attempts to read and quote the same values.
const MAX_QUOTES: u32 = 5;

/// A security module of this machine. Its functions wait for the module, for several seconds on some machines.
pub struct Tpm {
    module: Module,
}

impl Tpm {
    /// Opens a character device, which should be `/dev/tpmrm0`, or the Unix socket of a simulated module.
    ///
    /// # Errors
    /// [`TpmError::Open`] and [`TpmError::NoDevice`].
    pub fn open(path: impl AsRef<Path>) -> Result<Tpm, TpmError> {
        Ok(Tpm { module: Module::open(path.as_ref(), COMMAND_TIMEOUT)? })
    }

    /// Changes the limit of one command from 20 s.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Tpm {
        self.module.set_timeout(timeout);
        self
    }

    /// The endorsement key, `TPMT_PUBLIC`. An operator of virtual machines certifies it.
    ///
    /// # Errors
    /// The module does not create the key.
    pub fn endorsement_public(&mut self) -> Result<Vec<u8>, TpmError> {
        self.unloading(|module| Ok(Keys::load(module)?.endorsement_public))
    }

    /// The first message to the cluster.
    ///
    /// # Errors
    /// [`TpmError::NoCertificate`] for a module without a certificate, and errors of its commands.
    pub fn offer(&mut self) -> Result<TpmOffer, TpmError> {
        self.unloading(|module| {
            let endorsement_chain = read_certificates(module)?;
            let keys = Keys::load(module)?;
            Ok(TpmOffer {
                endorsement_public: keys.endorsement_public,
                endorsement_chain,
                attestation_public: keys.attestation_public,
            })
        })
    }

    /// The evidence that answers a challenge. `binding` ties it to this node, connection and challenge.
    ///
    /// # Errors
    /// [`TpmError::Refused`] for a challenge that was made for another module or key, and errors of other commands.
    pub fn answer(&mut self, challenge: &TpmChallenge, binding: &[u8; 64]) -> Result<TpmEvidence, TpmError> {
        let mut registers: Vec<u8> = BOOT_REGISTERS.chain(challenge.registers.iter().copied()).collect();
        registers.sort_unstable();
        registers.dedup();
        if let Some(register) = registers.iter().find(|register| **register >= REGISTERS) {
            return Err(TpmError::NoRegister(*register));
        }
        self.unloading(|module| {
            let keys = Keys::load(module)?;
            let secret = module.activate(keys.attestation, (keys.endorsement, keys.template), challenge)?;
            let qualifying_data = Digest::of(binding).0;
            // A register can change between the two commands. Then the quote has another digest.
            for _ in 0..MAX_QUOTES {
                let values = module.read_registers(&registers)?;
                let (attest, signature) = module.quote(keys.attestation, &registers, &qualifying_data)?;
                let digest = Digest::of(&values.iter().flat_map(|(_, value)| *value).collect::<Vec<u8>>());
                // The digest is the last field of a quote.
                if attest.ends_with(&digest.0) {
                    return Ok(TpmEvidence { attest, signature, registers: values, secret });
                }
            }
            Err(TpmError::Unstable { attempts: MAX_QUOTES })
        })
    }

    /// Unloads all objects after `work`, also after a failed one.
    fn unloading<T>(&mut self, work: impl FnOnce(&mut Module) -> Result<T, TpmError>) -> Result<T, TpmError> {
        let result = work(&mut self.module);
        let unloaded = self.module.unload();
        let value = result?;
        unloaded?;
        Ok(value)
    }
}

/// The keys of the exchange, loaded.
struct Keys {
    template: EndorsementTemplate,
    endorsement: TpmHandle,
    endorsement_public: Vec<u8>,
    attestation: TpmHandle,
    attestation_public: Vec<u8>,
}

impl Keys {
    fn load(module: &mut Module) -> Result<Keys, TpmError> {
        let template = certified_template(module)?.unwrap_or(EndorsementTemplate::P256);
        let public = template.public().map_err(|error| TpmError::Data {
            command: "the endorsement key's template".to_owned(),
            reason: error.to_string(),
        })?;
        let (endorsement, endorsement_public) = module.create_key(public)?;
        let (attestation, attestation_public) = module.create_key(attestation_template())?;
        Ok(Keys { template, endorsement, endorsement_public, attestation, attestation_public })
    }
}

/// The template of the endorsement key that has a certificate.
fn certified_template(module: &mut Module) -> Result<Option<EndorsementTemplate>, TpmError> {
    for template in EndorsementTemplate::ALL {
        if module.memory_size(template.certificate_index())?.is_some() {
            return Ok(Some(template));
        }
    }
    Ok(None)
}

/// The certificate of the endorsement key, and those of its issuers that the module has.
fn read_certificates(module: &mut Module) -> Result<Vec<Vec<u8>>, TpmError> {
    let template = certified_template(module)?.ok_or(TpmError::NoCertificate)?;
    let own = module.read_memory(template.certificate_index())?.ok_or(TpmError::NoCertificate)?;
    let mut chain = split_certificates(&own);
    chain.truncate(1);
    if chain.is_empty() {
        return Err(TpmError::NoCertificate);
    }
    // One certificate may span two indexes.
    let mut issuers = Vec::new();
    for index in ISSUERS_INDEX..ISSUERS_INDEX + MAX_ISSUER_INDEXES {
        let Some(part) = module.read_memory(index)? else { break };
        issuers.extend(part);
    }
    chain.extend(split_certificates(&issuers));
    chain.truncate(MAX_CERTIFICATES);
    Ok(chain)
}

/// The certificates at the start of `memory`. Other bytes can follow, as an index may be larger than its content.
fn split_certificates(mut memory: &[u8]) -> Vec<Vec<u8>> {
    let mut certificates = Vec::new();
    while let Ok((rest, _)) = x509_parser::parse_x509_certificate(memory) {
        let (certificate, _) = memory.split_at(memory.len() - rest.len());
        certificates.push(certificate.to_vec());
        memory = rest;
    }
    certificates
}
