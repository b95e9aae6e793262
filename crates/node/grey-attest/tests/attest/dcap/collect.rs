//! The collection of quotes, on folders whose pipes answer like the kernel and Gramine.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::thread::{self, JoinHandle};

use grey_attest::{CollectError, DcapEvidence, DcapSources, collect_dcap, read_collateral, verify_dcap};
use grey_testkit::attest::lab::{LabCollateral, LabKind, LabQuote};
use rustix::fs::{CWD, Mode, mkfifoat};
use tempfile::TempDir;

use super::attacks::{BINDING, LAB, NOW_S, policy};

/// Places below a folder. None of them exists yet.
fn sources(folder: &TempDir) -> DcapSources {
    DcapSources {
        tdx_entry: folder.path().join("report/grey"),
        sgx_folder: folder.path().join("attestation"),
        collateral: folder.path().join("collateral.json"),
    }
}

/// Answers each report data that arrives in `input` with a quote in `output`. Before an answer, it counts the writes
/// that `generations` names.
fn serve(
    folder: &Path,
    kind: LabKind,
    [input, output]: [&str; 2],
    generations: &'static [u64],
) -> JoinHandle<()> {
    fs::create_dir_all(folder).unwrap();
    let (input, output, generation) = (folder.join(input), folder.join(output), folder.join("generation"));
    for pipe in [&input, &output] {
        mkfifoat(CWD, pipe, Mode::RUSR | Mode::WUSR).unwrap();
    }
    fs::write(&generation, "0\n").unwrap();
    thread::spawn(move || {
        for count in generations {
            let mut report_data = [0; 64];
            fs::File::open(&input).unwrap().read_exact(&mut report_data).unwrap();
            fs::write(&generation, format!("{count}\n")).unwrap();
            fs::write(&output, LAB.quote(&LabQuote::new(kind, report_data)).unwrap()).unwrap();
        }
    })
}

fn serve_tdx(sources: &DcapSources, generations: &'static [u64]) -> JoinHandle<()> {
    let server = serve(&sources.tdx_entry, LabKind::Tdx, ["inblob", "outblob"], generations);
    fs::write(sources.tdx_entry.join("provider"), "tdx_guest\n").unwrap();
    server
}

#[test]
fn collected_quotes_and_collateral_verify() {
    for kind in [LabKind::Sgx, LabKind::Tdx] {
        let folder = TempDir::new().unwrap();
        let sources = sources(&folder);
        let server = match kind {
            LabKind::Sgx => serve(&sources.sgx_folder, kind, ["user_report_data", "quote"], &[1]),
            LabKind::Tdx => serve_tdx(&sources, &[1]),
        };
        let quote = collect_dcap(&sources, &BINDING).unwrap().unwrap();
        server.join().unwrap();
        fs::write(&sources.collateral, LAB.collateral(&LabCollateral::new(kind, NOW_S)).unwrap()).unwrap();
        let evidence = DcapEvidence { quote, collateral: read_collateral(&sources).unwrap() };
        verify_dcap(&policy(), &evidence, Some(&BINDING), NOW_S).unwrap();
    }
}

#[test]
fn tdx_quote_is_asked_for_again_after_another_process_wrote() {
    let folder = TempDir::new().unwrap();
    let sources = sources(&folder);
    let server = serve_tdx(&sources, &[2, 3]);
    assert!(collect_dcap(&sources, &BINDING).unwrap().is_some());
    server.join().unwrap();

    let folder = TempDir::new().unwrap();
    let sources = self::sources(&folder);
    let server = serve_tdx(&sources, &[2, 4, 6, 8, 10]);
    assert!(matches!(collect_dcap(&sources, &BINDING), Err(CollectError::Busy { .. })));
    server.join().unwrap();
}

#[test]
fn machine_without_quotes_has_none() {
    let folder = TempDir::new().unwrap();
    let sources = sources(&folder);
    assert_eq!(collect_dcap(&sources, &BINDING).unwrap(), None);

    // The same interface has reports of AMD's CPUs.
    fs::create_dir_all(&sources.tdx_entry).unwrap();
    fs::write(sources.tdx_entry.join("provider"), "sev_guest\n").unwrap();
    assert_eq!(collect_dcap(&sources, &BINDING).unwrap(), None);
}

#[test]
fn answers_that_are_no_quote_are_errors() {
    let folder = TempDir::new().unwrap();
    let sources = sources(&folder);
    fs::create_dir_all(&sources.sgx_folder).unwrap();
    fs::write(sources.sgx_folder.join("user_report_data"), "").unwrap();
    let missing = collect_dcap(&sources, &BINDING).unwrap_err();
    assert!(missing.to_string().contains("quote cannot be read"), "{missing}");
    for (size, expected) in [(0, "did not return a quote of kind sgx"), (100_000, "more than 32768 bytes")] {
        fs::write(sources.sgx_folder.join("quote"), vec![0; size]).unwrap();
        let error = collect_dcap(&sources, &BINDING).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn missing_collateral_names_the_file_and_the_remedy() {
    let folder = TempDir::new().unwrap();
    let sources = sources(&folder);
    let error = read_collateral(&sources).unwrap_err().to_string();
    assert!(error.contains("collateral.json") && error.contains("Intel's provisioning service"), "{error}");
    fs::write(&sources.collateral, vec![b' '; 300_000]).unwrap();
    assert!(matches!(read_collateral(&sources), Err(CollectError::TooLarge { .. })));
}
