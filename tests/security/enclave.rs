//! A machine whose enclave a laboratory's root vouches for. It answers a worker as Gramine does in a real enclave: the
//! worker writes its report data into one file, and reads the quote from another.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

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

#[derive(Clone)]
pub struct Enclave {
    folder: PathBuf,
    lab: Arc<DcapLab>,
    /// The report data of the first quote of any enclave of this laboratory.
    first: Arc<OnceLock<[u8; 64]>>,
}

impl Enclave {
    /// An honest enclave under a new root.
    pub fn start(folder: &Path) -> Enclave {
        let lab = Arc::new(DcapLab::new(now_s()).unwrap());
        let enclave = Enclave { folder: folder.to_owned(), lab, first: Arc::default() };
        enclave.serve(Behaviour::Honest);
        enclave
    }

    /// Another enclave under the same root. Two workers cannot share one, because their report data would get mixed.
    pub fn another(&self, folder: &Path, behaviour: Behaviour) -> Enclave {
        let enclave = Enclave { folder: folder.to_owned(), lab: self.lab.clone(), first: self.first.clone() };
        enclave.serve(behaviour);
        enclave
    }

    /// Creates the files in the folder, and answers until the test ends.
    fn serve(&self, behaviour: Behaviour) {
        let Enclave { folder, lab, first } = self.clone();
        std::fs::create_dir_all(&folder).unwrap();
        let collateral = lab.collateral(&LabCollateral::new(LabKind::Sgx, now_s())).unwrap();
        std::fs::write(folder.join("collateral.json"), collateral).unwrap();
        for pipe in ["user_report_data", "quote"] {
            let (path, mode) = (folder.join(pipe), rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR);
            rustix::fs::mkfifoat(rustix::fs::CWD, &path, mode).unwrap();
        }
        std::thread::spawn(move || {
            // The folder disappears with the test.
            while let Ok(report_data) = std::fs::read(folder.join("user_report_data")) {
                let Ok(own) = <[u8; 64]>::try_from(report_data.as_slice()) else { continue };
                let recorded = *first.get_or_init(|| own);
                let report_data = if behaviour == Behaviour::Replays { recorded } else { own };
                let quote = LabQuote {
                    is_debug: behaviour == Behaviour::Debug,
                    ..LabQuote::new(LabKind::Sgx, report_data)
                };
                drop(std::fs::write(folder.join("quote"), lab.quote(&quote).unwrap()));
            }
        });
    }

    /// A quote and its collateral, as tools of the operator record them, for a platform that needs hardening.
    pub fn recorded_degraded(&self) -> (Vec<u8>, Vec<u8>) {
        let degraded = LabCollateral {
            status: TcbStatus::SWHardeningNeeded,
            ..LabCollateral::new(LabKind::Sgx, now_s())
        };
        (
            self.lab.quote(&LabQuote::new(LabKind::Sgx, [0; 64])).unwrap(),
            self.lab.collateral(&degraded).unwrap(),
        )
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

fn now_s() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs()
}
