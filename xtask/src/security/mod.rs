//! Scans for vulnerable dependencies, licences, secrets and risky code.

mod exceptions;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use cvss::{Cvss, Severity};
use serde_json::Value;
use toml::value::Date;

use self::exceptions::today;
use crate::pipeline::{NOT_RUN, Pipeline};
use crate::process::{cargo, output_of, read_text, results, root, run, write};
use crate::tools::{from_conda, listed};
use crate::{image_scan, sbom};

const CARGO_DENY: (&str, &str) = ("cargo-deny", "0.19.0");
/// Part of its message when it cannot read the database.
const UNREACHABLE: &str = "failed to fetch advisory database";
/// Findings of the secret scanner that are no secrets, with their reasons.
const IGNORED_SECRETS: &str = ".ci/secrets";
/// Vulnerabilities that do not affect the workers' image, with their reasons.
const IGNORED_IN_IMAGE: &str = ".ci/image-findings";
/// Lints that show risky code. They warn: most findings are bounded by a check before them.
const RISKY: [&str; 5] = [
    "clippy::cast_possible_truncation",
    "clippy::indexing_slicing",
    "clippy::string_slice",
    "clippy::mem_forget",
    "clippy::undocumented_unsafe_blocks",
];
/// The exit status of `.ci/go` when a scanner cannot be installed.
const GO_UNAVAILABLE: i32 = 69;
pub const SCANS: [&str; 8] =
    ["advisories", "gosec", "govulncheck", "image", "licenses", "secrets", "sbom", "static"];

/// The configuration of cargo-deny, which may get another database of advisories.
fn configuration(database: Option<&str>) -> Result<PathBuf, String> {
    let file = root().join("deny.toml");
    let text = read_text(&file)?;
    let Some(database) = database else { return Ok(file) };
    let changed = results().join("deny.toml");
    let copies = root().join("target/advisories");
    // Only the program git takes every kind of URL.
    let section = format!(
        "[advisories]\ngit-fetch-with-cli = true\ndb-urls = [\"{database}\"]\ndb-path = \"{}\"",
        copies.display()
    );
    write(&changed, text.replacen("[advisories]", &section, 1).as_bytes())?;
    Ok(changed)
}

fn deny(arguments: &[&str], database: Option<&str>) -> Result<Command, String> {
    let mut command = Command::new(from_conda(CARGO_DENY.0, CARGO_DENY.1, CARGO_DENY.0)?);
    // `--config` is an option of the subcommand.
    command.current_dir(root()).args(arguments).arg("--config").arg(configuration(database)?);
    Ok(command)
}

/// Advisories in the JSON lines of cargo-deny: a line of text for each, and whether it blocks.
fn judge_advisories(output: &str) -> Result<Vec<(String, bool)>, String> {
    let (mut found, mut is_complete) = (Vec::new(), false);
    for line in output.lines() {
        let Ok(message) = serde_json::from_str::<Value>(line) else { continue };
        is_complete |= message["type"] == "summary";
        let fields = &message["fields"];
        let advisory = &fields["advisory"];
        if advisory.is_null() || fields["severity"] != "error" {
            continue;
        }
        let text = |key: &str| advisory[key].as_str().unwrap_or_default();
        // A vulnerability without a known score blocks until somebody has judged it.
        let is_vulnerability = fields["code"] == "vulnerability";
        let rating = advisory["cvss"].as_str().and_then(|vector| vector.parse::<Cvss>().ok());
        let blocks =
            is_vulnerability && rating.as_ref().is_none_or(|rating| rating.severity() >= Severity::High);
        let score =
            rating.map_or_else(|| "no score".to_owned(), |rating| format!("CVSS {:.1}", rating.score()));
        found.push((format!("{}, {score}: {}: {}", text("id"), text("package"), text("title")), blocks));
    }
    match is_complete {
        true => Ok(found),
        false if output.contains(UNREACHABLE) => Err(format!(
            "{NOT_RUN}the database of advisories does not respond; `--database URL` names a copy"
        )),
        false => Err(format!("cargo-deny did not finish:\n{output}")),
    }
}

/// High and critical advisories fail, others are printed.
fn advisories(database: Option<&str>, today: Date) -> Result<(), String> {
    exceptions::check_advisories(&read_text(&root().join("deny.toml"))?, today)?;
    let ran = deny(&["--format", "json", "check", "advisories"], database)?.output();
    let ran = ran.map_err(|error| format!("cargo-deny does not run: {error}"))?;
    let found = judge_advisories(&String::from_utf8_lossy(&ran.stderr))?;
    conclude(&found, "update the crates, or ignore them in deny.toml with a date and a reason")
}

fn image(is_deep: bool) -> Result<(), String> {
    let known = read_text(&root().join(IGNORED_IN_IMAGE))?;
    let found = image_scan::scan(&exceptions::in_list(IGNORED_IN_IMAGE, &known, today()?)?, is_deep)?;
    conclude(
        &found,
        &format!(
            "update the base image or the crates, or ignore them in {IGNORED_IN_IMAGE} with a date and a reason"
        ),
    )
}

/// Runs a scanner on the Go client. Its findings are warnings.
fn go(scanner: &str, is_deep: bool) -> Result<(), String> {
    let mut scan = Command::new(root().join(".ci/go"));
    let status = scan.arg(scanner).envs(is_deep.then_some(("GREY_DEEP_SCAN", "1"))).status();
    match status.map_err(|error| format!(".ci/go does not run: {error}"))?.code() {
        Some(0) => Ok(()),
        Some(GO_UNAVAILABLE) => {
            Err(format!("{NOT_RUN}{scanner} cannot be installed; GOPROXY names a proxy of Go modules"))
        }
        _ => Err(format!("{scanner} did not finish")),
    }
}

/// Prints findings, and fails if one of them blocks.
fn conclude(found: &[(String, bool)], remedy: &str) -> Result<(), String> {
    for (text, blocks) in found {
        println!("{}  {text}", if *blocks { "BLOCKS " } else { "warning" });
    }
    match found.iter().filter(|(_, blocks)| *blocks).count() {
        0 => Ok(()),
        count => Err(format!("{count} blocking findings: {remedy}")),
    }
}

fn licenses() -> Result<(), String> {
    run(&mut deny(&["check", "licenses", "bans", "sources"], None)?)
}

/// Searches all commits. Any finding fails.
fn secrets() -> Result<(), String> {
    let scanner = listed("secrets", "betterleaks/bin/betterleaks")?;
    let (ignored, report) = (results().join("secrets.ignored"), results().join("secrets.json"));
    let known = read_text(&root().join(IGNORED_SECRETS))?;
    write(&ignored, exceptions::in_list(IGNORED_SECRETS, &known, today()?)?.join("\n").as_bytes())?;
    // Wheels do not keep the mode of this file.
    run(Command::new("chmod").arg("+x").arg(&scanner))?;
    let mut scan = Command::new(scanner);
    scan.args(["git", ".", "--no-banner", "--redact", "--ignore-file"])
        .arg(ignored)
        .arg("--output")
        .arg(report);
    run(scan.current_dir(root())).map_err(|error| {
        format!("{error}: revoke each secret first; a finding that is none goes to {IGNORED_SECRETS} with a date and a reason")
    })
}

/// Counts the findings of lints for risky code.
fn static_analysis(is_deep: bool) -> Result<(), String> {
    let mut clippy = cargo();
    clippy.args(["clippy", "--locked", "--workspace", "--message-format=json"]);
    clippy.args(is_deep.then_some("--all-targets")).arg("--");
    let messages = output_of(clippy.args(RISKY.iter().flat_map(|lint| ["-W", lint])))?;
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    for line in String::from_utf8_lossy(&messages).lines() {
        let message: Value = serde_json::from_str(line).unwrap_or_default();
        if let Some(lint) = message["message"]["code"]["code"].as_str() {
            *counts.entry(lint.to_owned()).or_default() += 1;
        }
    }
    let table: String = counts.iter().map(|(lint, count)| format!("warning  {count:>5}  {lint}\n")).collect();
    print!("{table}");
    write(&results().join("static.txt"), table.as_bytes())
}

/// Runs one scan, or all of them. `database` replaces the public database of advisories. A deep scan also covers
/// test code, findings of every severity, and secrets in images.
pub fn security(only: Option<&str>, database: Option<&str>, is_deep: bool) -> Result<(), String> {
    let mut pipeline = Pipeline::new("security");
    for scan in SCANS.into_iter().filter(|scan| only.is_none_or(|only| only == *scan)) {
        pipeline.stage(scan, || match scan {
            "advisories" => advisories(database, today()?),
            "gosec" | "govulncheck" => go(scan, is_deep),
            "image" => image(is_deep),
            "licenses" => licenses(),
            "secrets" => secrets(),
            "sbom" => sbom::write_bill(),
            _ => static_analysis(is_deep),
        });
    }
    pipeline.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No exception has expired on this day, so that the verdict of a test does not change with time.
    const LONG_AGO: Date = Date { year: 2000, month: 1, day: 1 };

    #[test]
    fn high_critical_and_unrated_vulnerabilities_block_and_others_warn() {
        let finding = |code: &str, cvss: &str| {
            format!(
                r#"{{"type":"diagnostic","fields":{{"code":"{code}","severity":"error","advisory":{{"id":"X","package":"p","title":"t","cvss":{cvss}}}}}}}"#
            )
        };
        let output = [
            finding("vulnerability", r#""CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H""#),
            finding("vulnerability", r#""CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:N/I:N/A:H""#),
            finding("vulnerability", r#""CVSS:4.0/AV:N/AC:L/AT:N/PR:N/UI:N/VC:H/VI:H/VA:H/SC:N/SI:N/SA:N""#),
            finding("vulnerability", r#""CVSS:4.0/AV:L/AC:L/AT:N/PR:H/UI:N/VC:N/VI:N/VA:H/SC:N/SI:N/SA:N""#),
            finding("vulnerability", "null"),
            finding("unmaintained", "null"),
            r#"{"type":"summary","fields":{}}"#.to_owned(),
        ];
        let found = judge_advisories(&output.join("\n")).unwrap();
        assert_eq!(
            found.iter().map(|(_, blocks)| *blocks).collect::<Vec<_>>(),
            [true, true, true, false, true, false]
        );
        assert!(!judge_advisories("error: unexpected argument").unwrap_err().starts_with(NOT_RUN));
        let unreachable =
            judge_advisories("failed to fetch advisory database https://example.com").unwrap_err();
        assert!(unreachable.starts_with(NOT_RUN), "{unreachable}");
    }

    /// An advisory for a crate that Grey links, as the database has it.
    const ADVISORY: &str = r#"```toml
[advisory]
id = "RUSTSEC-2026-9999"
package = "serde"
date = "2026-02-03"
cvss = "CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H"
[versions]
patched = []
```

# An invented weakness

For a test.
"#;

    /// Ends a server with the test.
    struct Server(std::process::Child);

    impl Drop for Server {
        fn drop(&mut self) {
            // The daemon answers in a child of its own.
            let _ = Command::new("kill").args(["--", &format!("-{}", self.0.id())]).status();
            let _ = self.0.wait();
        }
    }

    #[test]
    fn critical_advisory_of_a_named_database_blocks() {
        use std::os::unix::process::CommandExt;
        if let Err(error) = from_conda(CARGO_DENY.0, CARGO_DENY.1, CARGO_DENY.0) {
            return grey_testkit::missing("conda-forge", &error);
        }
        let directory = std::env::temp_dir().join(format!("grey-advisories-{}", std::process::id()));
        write(&directory.join("db/crates/serde/RUSTSEC-2026-9999.md"), ADVISORY.as_bytes()).unwrap();
        for arguments in [
            &["init", "--quiet", "--initial-branch", "main"][..],
            &["add", "."],
            &[
                "-c",
                "user.name=test",
                "-c",
                "user.email=test@example.com",
                "commit",
                "--quiet",
                "-m",
                "Add it",
            ],
        ] {
            run(Command::new("git").current_dir(directory.join("db")).args(arguments)).unwrap();
        }
        let port = grey_testkit::free_port();
        let mut daemon = Command::new("git");
        daemon.args([
            "daemon",
            "--export-all",
            "--listen=127.0.0.1",
            &format!("--port={port}"),
            &format!("--base-path={}", directory.display()),
        ]);
        let mut server = Server(daemon.process_group(0).spawn().unwrap());
        while std::net::TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert_eq!(server.0.try_wait().unwrap(), None, "the daemon has ended");
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        let judged = advisories(Some(&format!("git://localhost:{port}/db")), LONG_AGO);
        std::fs::remove_dir_all(directory).unwrap();
        assert!(judged.unwrap_err().starts_with("1 blocking findings"));
    }

    #[test]
    fn every_exception_has_a_date_and_a_reason() {
        let text = |file| read_text(&root().join(file)).unwrap();
        exceptions::check_advisories(&text("deny.toml"), LONG_AGO).unwrap();
        for file in [IGNORED_SECRETS, IGNORED_IN_IMAGE] {
            exceptions::in_list(file, &text(file), LONG_AGO).unwrap();
        }
    }
}
