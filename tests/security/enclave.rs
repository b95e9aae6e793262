//! A machine whose enclave a laboratory's root vouches for. It answers a worker as Gramine does in a real enclave: the
//! worker writes its report data into one file, and reads the quote from another.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use grey_testkit::attest::lab::{DcapLab, LabCollateral, LabKind, LabQuote, TcbStatus};

/// The quotes that the enclave returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behaviour {
    /// Quotes with the report data of the worker.
    Honest,
    /// The enclave runs in debug mode.
    Debug,
    /// Always the first quote, as a thief has it who recorded one.
    Replays,
}

pub struct Enclave {
    folder: PathBuf,
    lab: Arc<DcapLab>,
    behaviour: Arc<Mutex<Behaviour>>,
}

impl Enclave {
    /// Creates the files in a folder, and answers until the test ends.
    pub fn start(folder: &Path) -> Enclave {
        std::fs::create_dir_all(folder).unwrap();
        let now_s = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
        let lab = Arc::new(DcapLab::new(now_s).unwrap());
        let collateral = lab.collateral(&LabCollateral::new(LabKind::Sgx, now_s)).unwrap();
        std::fs::write(folder.join("collateral.json"), collateral).unwrap();
        for pipe in ["user_report_data", "quote"] {
            let (path, mode) = (folder.join(pipe), rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR);
            rustix::fs::mkfifoat(rustix::fs::CWD, &path, mode).unwrap();
        }
        let behaviour = Arc::new(Mutex::new(Behaviour::Honest));
        let enclave = Enclave { folder: folder.to_owned(), lab, behaviour };
        let (lab, behaviour, folder) =
            (enclave.lab.clone(), enclave.behaviour.clone(), enclave.folder.clone());
        std::thread::spawn(move || {
            let mut first = None;
            // The folder disappears with the test.
            while let Ok(report_data) = std::fs::read(folder.join("user_report_data")) {
                let Ok(report_data) = <[u8; 64]>::try_from(report_data.as_slice()) else { continue };
                let now = *behaviour.lock().unwrap();
                let report_data = match now {
                    Behaviour::Replays => first.unwrap_or(report_data),
                    Behaviour::Honest | Behaviour::Debug => report_data,
                };
                first.get_or_insert(report_data);
                let quote = LabQuote {
                    is_debug: now == Behaviour::Debug,
                    ..LabQuote::new(LabKind::Sgx, report_data)
                };
                drop(std::fs::write(folder.join("quote"), lab.quote(&quote).unwrap()));
            }
        });
        enclave
    }

    /// A quote and its collateral, as tools of the operator record them, for a platform that needs hardening.
    pub fn recorded_degraded(&self) -> (Vec<u8>, Vec<u8>) {
        let now_s = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
        let degraded =
            LabCollateral { status: TcbStatus::SWHardeningNeeded, ..LabCollateral::new(LabKind::Sgx, now_s) };
        (
            self.lab.quote(&LabQuote::new(LabKind::Sgx, [0; 64])).unwrap(),
            self.lab.collateral(&degraded).unwrap(),
        )
    }

    pub fn behave(&self, behaviour: Behaviour) {
        *self.behaviour.lock().unwrap() = behaviour;
    }

    /// The configuration of a worker in this enclave.
    pub fn worker_configuration(&self) -> String {
        let folder = self.folder.display();
        format!("[attestation]\ndcap_collateral = \"{folder}/collateral.json\"\nsgx_folder = \"{folder}\"\n")
    }

    /// A policy that accepts enclaves with this measurement under the laboratory's root.
    pub fn policy(&self, measurement: u8) -> String {
        format!(
            "[sgx]\nmeasurements = [\"{}\"]\n[lab]\ndcap_roots = '''\n{}'''\n",
            format!("{measurement:02x}").repeat(32),
            self.lab.root_pem()
        )
    }
}
