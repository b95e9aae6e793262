//! Entry points for the fuzz targets: messages between worker, shim and guards, and patterns of output files.

use std::path::PathBuf;

use crate::os::fence::Fence;
use crate::os::system::Consumed;
use crate::output::pattern::OutputPattern;
use crate::protocol::message::{self, FromShim, ToShim};
use crate::protocol::plan::{NotStarted, Plan, REPORT_BYTES as LENGTH, Report, Stage};

/// The length of a report.
pub const REPORT_BYTES: usize = LENGTH;

/// Reads a plan without its length and writes it again; `None` if it is invalid.
pub fn plan(bytes: &[u8]) -> Option<Vec<u8>> {
    Plan::decode(bytes).and_then(|plan| plan.encode().get(4..).map(<[u8]>::to_vec))
}

/// Reads a report and writes it again; `None` if it is invalid.
pub fn report(bytes: &[u8]) -> Option<Vec<u8>> {
    Report::decode(bytes.first_chunk()?).map(|report| report.encode().to_vec())
}

/// Reads a message of a worker and writes it again; `None` if it is invalid.
pub fn to_shim(bytes: &[u8]) -> Option<Vec<u8>> {
    ToShim::decode(bytes).map(ToShim::encode)
}

/// Reads a message of a shim and writes it again; `None` if it is invalid.
pub fn from_shim(bytes: &[u8]) -> Option<Vec<u8>> {
    FromShim::decode(bytes).map(FromShim::encode)
}

/// An encoded message of each kind.
pub fn messages() -> Vec<Vec<u8>> {
    let (to, from) = message::examples();
    to.into_iter().map(ToShim::encode).chain(from.into_iter().map(FromShim::encode)).collect()
}

/// Whether a path matches a pattern; `None` if the budget does not suffice.
pub fn matches(pattern: &str, path: &[u8], mut budget: u64) -> Option<bool> {
    OutputPattern::new(pattern).matches(path, &mut budget).ok()
}

/// Encoded plans and reports.
pub fn examples() -> Vec<Vec<u8>> {
    let plan = Plan {
        supervision: None,
        absent_files: Vec::new(),
        offered_input: None,
        stable_path: None,
        has_own_network: false,
        own_files: Vec::new(),
        separation: None,
        allotment: None,
        login: None,
        layers: Vec::new(),
        is_watched: false,
        has_channel: false,
        workdir: None,
        fence: Fence::UserNamespaces,
        probe: false,
        directory: PathBuf::from("/w/t1-e2"),
        stdin: Some(PathBuf::from("/blobs/a")),
        command: vec![b"sh".to_vec(), b"-c".to_vec()],
        environment: vec![b"A=b".to_vec()],
        secrets: Vec::new(),
        resource_caps: None,
        confinement: None,
        network: None,
    };
    let used = Consumed { cpu_time_us: 7, peak_memory_bytes: 4_096 };
    let reports = [
        Report::Probed(0),
        Report::Started,
        Report::NotStarted(NotStarted::NotFound, 2),
        Report::Ended(256, used),
        Report::Failed(Stage::Secrets, 5, 1),
    ];
    let reports = reports.into_iter().flat_map(Report::encode).collect();
    vec![plan.encode().split_off(4), reports]
}
