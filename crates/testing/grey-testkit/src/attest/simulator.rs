//! A security module that `swtpm` simulates.

use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use grey_attest::tpm::Tpm;
use tempfile::TempDir;
use tpm2_protocol::TpmWriter;
use tpm2_protocol::basic::TpmHandle;
use tpm2_protocol::data::{
    Tpm2bNvPublic, TpmAlgId, TpmRh, TpmSt, TpmaNv, TpmlDigestValues, TpmsAuthCommand, TpmsNvPublic, TpmtHa,
    TpmuHa,
};
use tpm2_protocol::frame::{
    TpmFrame, TpmNvDefineSpaceCommand, TpmNvWriteCommand, TpmPcrExtendCommand, tpm_marshal_command,
};

use super::Authority;

const CERTIFICATE_INDEX: u32 = 0x01c0_000a;

/// A process of `swtpm` with its own module. It ends with this value.
pub struct Simulator {
    process: Child,
    folder: TempDir,
}

impl Drop for Simulator {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

impl Simulator {
    pub fn start() -> Option<Simulator> {
        Simulator::start_in(tempfile::tempdir().unwrap())
    }

    /// Starts a module whose state is in `folder`.
    pub fn start_in(folder: TempDir) -> Option<Simulator> {
        crate::require("swtpm").then_some(())?;
        // The socket exists before the process, so that nobody has to wait for it.
        let socket = UnixListener::bind(folder.path().join("tpm.sock")).unwrap();
        let mut command = Command::new("swtpm");
        command.args(["socket", "--tpm2", "--flags", "startup-clear", "--server", "type=unixio,fd=0"]);
        command.arg("--tpmstate").arg(format!("dir={}", folder.path().display()));
        command.stdin(Stdio::from(OwnedFd::from(socket))).stdout(Stdio::null()).stderr(Stdio::null());
        Some(Simulator { process: command.spawn().unwrap(), folder })
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("tpm.sock")
    }

    pub fn open(&self) -> Tpm {
        Tpm::open(self.socket()).unwrap()
    }

    /// Executes a command that changes the module, and returns the response.
    pub fn run(&self, command: &impl TpmFrame, authorized: bool) -> Vec<u8> {
        let password = TpmsAuthCommand {
            session_handle: TpmHandle::from(TpmRh::Pw.value()),
            ..TpmsAuthCommand::default()
        };
        let (tag, sessions) =
            if authorized { (TpmSt::Sessions, vec![password]) } else { (TpmSt::NoSessions, Vec::new()) };
        let mut buffer = [0; 4096];
        let mut writer = TpmWriter::new(&mut buffer);
        tpm_marshal_command(command, tag, &sessions, &mut writer).unwrap();
        let mut stream = UnixStream::connect(self.socket()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(writer.as_bytes()).unwrap();
        let mut response = vec![0; 4096];
        let size = stream.read(&mut response).unwrap();
        response.truncate(size);
        assert_eq!(response[6..10], [0; 4], "{} was refused", command.cc());
        response
    }

    pub fn write_memory(&self, index: u32, content: &[u8]) {
        let owner = TpmHandle::from(TpmRh::Owner.value());
        let public = TpmsNvPublic {
            nv_index: index.into(),
            name_alg: TpmAlgId::Sha256,
            attributes: TpmaNv::OWNERWRITE | TpmaNv::OWNERREAD | TpmaNv::AUTHREAD | TpmaNv::NO_DA,
            data_size: u16::try_from(content.len()).unwrap().into(),
            ..TpmsNvPublic::default()
        };
        let define = TpmNvDefineSpaceCommand {
            handles: [owner],
            auth: Default::default(),
            public_info: Tpm2bNvPublic { inner: public },
        };
        self.run(&define, true);
        for (number, part) in content.chunks(512).enumerate() {
            let offset = u16::try_from(number * 512).unwrap().into();
            let write =
                TpmNvWriteCommand { handles: [owner, index.into()], data: part.try_into().unwrap(), offset };
            self.run(&write, true);
        }
    }

    pub fn extend_register(&self, register: u32) {
        let digest = TpmuHa::Digest([5; 32][..].try_into().unwrap());
        let mut digests = TpmlDigestValues::default();
        digests.try_push(TpmtHa { hash_alg: TpmAlgId::Sha256, digest }).unwrap();
        self.run(&TpmPcrExtendCommand { handles: [register.into()], digests }, true);
    }

    /// The number of keys and sessions in the module.
    pub fn loaded(&self) -> usize {
        let count = |first: u32| {
            // TPM2_GetCapability(TPM_CAP_HANDLES, first, 64), whose count is behind the header and 5 bytes.
            let mut command = vec![0x80, 0x01, 0, 0, 0, 22, 0, 0, 0x01, 0x7a, 0, 0, 0, 1];
            command.extend(first.to_be_bytes());
            command.extend(64_u32.to_be_bytes());
            let mut stream = UnixStream::connect(self.socket()).unwrap();
            stream.write_all(&command).unwrap();
            let mut response = [0; 1024];
            let size = stream.read(&mut response).unwrap();
            assert!(size >= 19 && response[6..10] == [0; 4], "{:?}", &response[..size]);
            u32::from_be_bytes(response[15..19].try_into().unwrap()) as usize
        };
        count(0x8000_0000) + count(0x0200_0000) + count(0x0300_0000)
    }

    /// A module whose endorsement key `authority` certified.
    pub fn certified(authority: &Authority) -> Option<Simulator> {
        let simulator = Simulator::start()?;
        let public = simulator.open().endorsement_public().unwrap();
        // A manufacturer's index may be larger than the certificate.
        let content = [authority.certify(&public), vec![0xff; 40]].concat();
        simulator.write_memory(CERTIFICATE_INDEX, &content);
        Some(simulator)
    }
}
