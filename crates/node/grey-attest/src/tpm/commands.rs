//! The commands that evidence needs, one function each.

use std::path::Path;
use std::thread;
use std::time::Duration;

use grey_io::backoff::Backoff;
use tpm2_protocol::basic::{TpmHandle, TpmUint32};
use tpm2_protocol::constant::TPM_MAX_COMMAND_SIZE;
use tpm2_protocol::data::{
    Tpm2bPublic, TpmAlgId, TpmRc, TpmRcBase, TpmRh, TpmSe, TpmSt, TpmlPcrSelection, TpmsAuthCommand,
    TpmsPcrSelect, TpmsPcrSelection, TpmtPublic, TpmtSymDefObject,
};
use tpm2_protocol::frame::{
    TpmActivateCredentialCommand, TpmActivateCredentialResponse, TpmCreatePrimaryCommand,
    TpmCreatePrimaryResponse, TpmFlushContextCommand, TpmFlushContextResponse, TpmFrame, TpmNvReadCommand,
    TpmNvReadPublicCommand, TpmNvReadPublicResponse, TpmNvReadResponse, TpmPcrReadCommand,
    TpmPcrReadResponse, TpmPolicySecretCommand, TpmPolicySecretResponse, TpmQuoteCommand, TpmQuoteResponse,
    TpmResponse, TpmStartAuthSessionCommand, TpmStartAuthSessionResponse, TpmUnmarshalBody,
    tpm_marshal_command,
};
use tpm2_protocol::{TpmCast, TpmMarshal, TpmWriter};

use super::device::Device;
use super::error::TpmError;
use super::message::{REGISTERS, TpmChallenge};
use super::template::EndorsementTemplate;

/// Codes with which a module asks for the same command again: `TPM_RC_YIELDED`, `TPM_RC_TESTING` and `TPM_RC_RETRY`.
const BUSY_CODES: [u32; 3] = [0x908, 0x90a, 0x922];
/// The attempts of one command, with a growing pause of up to 1.3 s in between.
const MAX_ATTEMPTS: u32 = 8;
/// The first and the longest wait between attempts.
const MIN_BUSY_WAIT: Duration = Duration::from_millis(20);
const MAX_BUSY_WAIT: Duration = Duration::from_secs(2);
/// The most bytes of one read of a module's memory, which every module supports.
const MEMORY_READ_BYTES: u16 = 512;
/// The registers whose values fit into one response.
const REGISTERS_PER_READ: usize = 8;

/// A module with the objects that were loaded into it.
pub(super) struct Module {
    device: Device,
    loaded: Vec<TpmHandle>,
}

impl Module {
    pub(super) fn open(path: &Path, timeout: Duration) -> Result<Module, TpmError> {
        Ok(Module { device: Device::open(path, timeout)?, loaded: Vec::new() })
    }

    pub(super) fn set_timeout(&mut self, timeout: Duration) {
        self.device.timeout = timeout;
    }

    /// Executes a command. Each of its first handles has one of the authorizations.
    fn run<C: TpmFrame, R: TpmUnmarshalBody>(
        &mut self,
        command: &C,
        authorizations: &[TpmsAuthCommand],
    ) -> Result<R, TpmError> {
        let name = command.cc().to_string();
        let unreadable = |error: tpm2_protocol::TpmError| data_error(&name, &error);
        let tag = if authorizations.is_empty() { TpmSt::NoSessions } else { TpmSt::Sessions };
        let mut buffer = [0; TPM_MAX_COMMAND_SIZE];
        let mut writer = TpmWriter::new(&mut buffer);
        tpm_marshal_command(command, tag, authorizations, &mut writer).map_err(unreadable)?;
        let mut attempt = 0;
        let mut waits = Backoff::new(MIN_BUSY_WAIT, MAX_BUSY_WAIT);
        loop {
            let response = self.device.exchange(&name, writer.as_bytes())?;
            let code = match response[..] {
                [_, _, _, _, _, _, a, b, c, d, ..] => u32::from_be_bytes([a, b, c, d]),
                _ => 0,
            };
            attempt += 1;
            if BUSY_CODES.contains(&code) && attempt < MAX_ATTEMPTS {
                thread::sleep(waits.next_wait());
            } else if code != 0 {
                let reason =
                    TpmRc::try_from(code).map_or("an unknown code".to_owned(), |code| code.to_string());
                return Err(TpmError::Refused { command: name, code, reason });
            } else {
                let response = <TpmResponse as TpmCast>::cast(&response).map_err(unreadable)?;
                return response.unmarshal().map_err(unreadable);
            }
        }
    }

    /// Creates the key that a template describes, in the hierarchy whose keys manufacturers certify.
    pub(super) fn create_key(&mut self, template: TpmtPublic) -> Result<(TpmHandle, Vec<u8>), TpmError> {
        let command = TpmCreatePrimaryCommand {
            handles: [handle(TpmRh::Endorsement)],
            in_sensitive: Default::default(),
            in_public: Tpm2bPublic { inner: template },
            outside_info: Default::default(),
            creation_pcr: Default::default(),
        };
        let created: TpmCreatePrimaryResponse = self.run(&command, &[password()])?;
        let [key] = created.handles;
        self.loaded.push(key);
        let public =
            encode(&created.out_public.inner).map_err(|error| data_error("TPM_CC_CreatePrimary", &error))?;
        Ok((key, public))
    }

    /// Unloads every object of this connection. A socket's module has nobody else who would do it.
    pub(super) fn unload(&mut self) -> Result<(), TpmError> {
        while let Some(flush_handle) = self.loaded.pop() {
            let command = TpmFlushContextCommand { handles: [], flush_handle };
            let _: TpmFlushContextResponse = self.run(&command, &[])?;
        }
        Ok(())
    }

    /// Decrypts the secret of a challenge.
    pub(super) fn activate(
        &mut self,
        attestation: TpmHandle,
        (endorsement, template): (TpmHandle, EndorsementTemplate),
        challenge: &TpmChallenge,
    ) -> Result<Vec<u8>, TpmError> {
        let unreadable = |error| data_error("the cluster's challenge", &error);
        let command = TpmActivateCredentialCommand {
            handles: [attestation, endorsement],
            credential_blob: challenge.credential[..].try_into().map_err(unreadable)?,
            secret: challenge.key_exchange[..].try_into().map_err(unreadable)?,
        };
        let permission = if template.needs_session() {
            TpmsAuthCommand { session_handle: self.endorsement_session()?, ..TpmsAuthCommand::default() }
        } else {
            password()
        };
        let activated: TpmActivateCredentialResponse = self.run(&command, &[password(), permission])?;
        // The session ended with this command. After a refusal it is still loaded.
        self.loaded.retain(|object| *object != permission.session_handle);
        Ok(activated.cert_info.to_vec())
    }

    /// A session that may use the endorsement key once.
    fn endorsement_session(&mut self) -> Result<TpmHandle, TpmError> {
        let command = TpmStartAuthSessionCommand {
            handles: [handle(TpmRh::Null), handle(TpmRh::Null)],
            // The session authenticates nothing with its nonces, and the command requires 16 bytes.
            nonce_caller: [0; 16][..]
                .try_into()
                .map_err(|error| data_error("TPM_CC_StartAuthSession", &error))?,
            encrypted_salt: Default::default(),
            session_type: TpmSe::Policy,
            symmetric: TpmtSymDefObject { algorithm: TpmAlgId::Null, ..TpmtSymDefObject::default() },
            auth_hash: TpmAlgId::Sha256,
        };
        let started: TpmStartAuthSessionResponse = self.run(&command, &[])?;
        let [session] = started.handles;
        self.loaded.push(session);
        let command = TpmPolicySecretCommand {
            handles: [handle(TpmRh::Endorsement), session],
            nonce_tpm: Default::default(),
            cp_hash_a: Default::default(),
            policy_ref: Default::default(),
            expiration: 0.into(),
        };
        let _: TpmPolicySecretResponse = self.run(&command, &[password()])?;
        Ok(session)
    }

    /// The signed structure and its signature.
    pub(super) fn quote(
        &mut self,
        attestation: TpmHandle,
        registers: &[u8],
        qualifying_data: &[u8; 32],
    ) -> Result<(Vec<u8>, Vec<u8>), TpmError> {
        let unreadable = |error| data_error("TPM_CC_Quote", &error);
        let command = TpmQuoteCommand {
            handles: [attestation],
            qualifying_data: qualifying_data[..].try_into().map_err(unreadable)?,
            in_scheme: Default::default(),
            pcr_select: selection(registers).map_err(unreadable)?,
        };
        let quoted: TpmQuoteResponse = self.run(&command, &[password()])?;
        Ok((
            encode(&quoted.quoted.inner).map_err(unreadable)?,
            encode(&quoted.signature).map_err(unreadable)?,
        ))
    }

    /// The values of registers, which are ascending.
    pub(super) fn read_registers(&mut self, registers: &[u8]) -> Result<Vec<(u8, [u8; 32])>, TpmError> {
        let mut values = Vec::with_capacity(registers.len());
        for part in registers.chunks(REGISTERS_PER_READ) {
            let selected = selection(part).map_err(|error| data_error("TPM_CC_PCR_Read", &error))?;
            let command = TpmPcrReadCommand { handles: [], pcr_selection_in: selected };
            let read: TpmPcrReadResponse = self.run(&command, &[])?;
            if read.pcr_values.len() != part.len() {
                return Err(TpmError::NoBank);
            }
            for (register, value) in part.iter().zip(read.pcr_values.iter()) {
                values.push((*register, value[..].try_into().map_err(|_| TpmError::NoBank)?));
            }
        }
        Ok(values)
    }

    /// The size of an index of the module's memory, if the module has the index.
    pub(super) fn memory_size(&mut self, index: u32) -> Result<Option<u16>, TpmError> {
        let command = TpmNvReadPublicCommand { handles: [index.into()] };
        match self.run::<_, TpmNvReadPublicResponse>(&command, &[]) {
            Err(TpmError::Refused { code, .. }) if is_missing_handle(code) => Ok(None),
            public => Ok(Some(public?.nv_public.inner.data_size.value())),
        }
    }

    /// The content of an index of the module's memory, if the module has the index.
    pub(super) fn read_memory(&mut self, index: u32) -> Result<Option<Vec<u8>>, TpmError> {
        let Some(size) = self.memory_size(index)? else { return Ok(None) };
        let handles = [index.into(); 2];
        let mut content = Vec::new();
        for offset in (0..size).step_by(usize::from(MEMORY_READ_BYTES)) {
            let part = MEMORY_READ_BYTES.min(size - offset);
            let command = TpmNvReadCommand { handles, size: part.into(), offset: offset.into() };
            let read: TpmNvReadResponse = self.run(&command, &[password()])?;
            content.extend_from_slice(&read.data);
        }
        Ok(Some(content))
    }
}

/// The authorization with an empty password, which the standard's keys and certificates have.
fn password() -> TpmsAuthCommand {
    TpmsAuthCommand { session_handle: handle(TpmRh::Pw), ..TpmsAuthCommand::default() }
}

fn handle(fixed: TpmRh) -> TpmHandle {
    TpmUint32::from(fixed.value())
}

fn is_missing_handle(code: u32) -> bool {
    TpmRc::try_from(code).is_ok_and(|code| code.base() == TpmRcBase::Handle)
}

fn selection(registers: &[u8]) -> Result<TpmlPcrSelection, tpm2_protocol::TpmError> {
    let mut bits = [0_u8; REGISTERS as usize / 8];
    for register in registers {
        if let Some(byte) = bits.get_mut(usize::from(register / 8)) {
            *byte |= 1 << (register % 8);
        }
    }
    let mut selection = TpmlPcrSelection::default();
    selection.try_push(TpmsPcrSelection {
        hash: TpmAlgId::Sha256,
        pcr_select: TpmsPcrSelect::try_from(&bits[..])?,
    })?;
    Ok(selection)
}

fn encode(structure: &impl TpmMarshal) -> Result<Vec<u8>, tpm2_protocol::TpmError> {
    let mut buffer = [0; TPM_MAX_COMMAND_SIZE];
    let mut writer = TpmWriter::new(&mut buffer);
    structure.marshal(&mut writer)?;
    Ok(writer.as_bytes().to_vec())
}

fn data_error(command: &str, error: &tpm2_protocol::TpmError) -> TpmError {
    TpmError::Data { command: command.to_owned(), reason: error.to_string() }
}
