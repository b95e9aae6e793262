//! The audit log on a real node: its records, exports and readers.

use std::io::Read;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, wait_until};
use serde_json::Value;

use super::tenants::Site;

/// Records that match, newest first.
fn records(home: &Home, filters: &[&str]) -> Vec<Value> {
    let mut arguments = vec!["audit", "list", "--json", "--limit", "0"];
    arguments.extend(filters);
    home.json(&arguments)["records"].as_array().unwrap().clone()
}

#[test]
fn changes_and_refusals_are_recorded_with_actor_and_origin() {
    let site = Site::new();
    let red = site.token("red-ci", "tenant-admin", Some("red"));
    let operator = site.token("alice", "operator", None);
    assert_eq!(site.as_bearer(&operator, &["tenant", "suspend", "blue"]).status, 0);
    let found = records(&site.home, &["--action", "tenant"]);
    let shown: Vec<[&str; 4]> = found
        .iter()
        .map(|record| ["action", "actor", "tenant", "outcome"].map(|field| record[field].as_str().unwrap()))
        .collect();
    let expected = [
        ["tenant.suspend", "alice", "blue", "applied"],
        ["tenant.create", "owner", "blue", "applied"],
        ["tenant.create", "owner", "red", "applied"],
    ];
    assert_eq!(shown, expected);
    assert_eq!(records(&site.home, &["--action", "tenant", "--actor", "alice"]).len(), 1);
    assert!(records(&site.home, &["--until", "2020-01-01"]).is_empty());
    assert!(site.home.get::<Value>("/v1/audit?limit=1001").is_err());
    assert!(records(&site.home, &["--action", "ten"]).is_empty(), "half a word names no action");
    assert_eq!(site.as_bearer(&red, &["job", "delete", "j1"]).status, 0);
    let deleted = &records(&site.home, &["--action", "job.delete"])[0];
    assert_eq!((&deleted["actor"], &deleted["target"]), (&"red-ci".into(), &"job j1".into()));
    // When: a tenant uses rights that it does not have, and somebody comes without a token.
    for _ in 0..3 {
        assert_eq!(site.as_bearer(&red, &["node", "list"]).status, 3);
    }
    assert_eq!(site.as_bearer(&red, &["job", "status", "j2"]).status, 1, "j2 is of blue");
    assert_eq!(site.as_bearer("wrong", &["job", "list"]).status, 3);
    // Then: each kind of refusal is one record.
    wait_until("refusals are recorded", || records(&site.home, &["--outcome", "refused"]).len() >= 3);
    let refused = records(&site.home, &["--outcome", "refused"]);
    let of = |code: &str| refused.iter().find(|record| record["change"] == code).unwrap().clone();
    let forbidden = of("forbidden");
    assert_eq!((forbidden["actor"].as_str(), forbidden["tenant"].as_str()), (Some("red-ci"), Some("red")));
    assert_eq!(forbidden["action"], "GET /v1/nodes");
    assert!(forbidden["count"].as_u64().unwrap() >= 1);
    assert_eq!(of("foreign_object")["action"], "GET /v1/jobs/j2");
    assert_eq!(of("unauthorized")["actor"], "");
    site.end();
}

#[test]
fn refusals_just_before_a_shutdown_are_recorded() {
    let site = Site::new();
    assert_eq!(site.as_bearer("wrong", &["job", "list"]).status, 3);
    site.home.ok(&["down"]);
    let refused = records(&site.home, &["--outcome", "refused"]);
    assert_eq!(refused.iter().map(|record| &record["change"]).collect::<Vec<_>>(), ["unauthorized"]);
}

#[test]
fn export_verifies_offline_until_it_is_changed() {
    let home = Home::new();
    for name in ["a", "b", "c"] {
        home.ok(&["tenant", "create", name]);
        assert_eq!(home.grey(&["run", "--", "true"]).status, 0, "reports lie between the records");
    }
    let file = home.path("audit.jsonl").display().to_string();
    let exported = home.grey(&["audit", "export", "--out", &file]);
    assert_eq!(exported.status, 0, "{}", exported.errors);
    let root = home.path("root.json").display().to_string();
    std::fs::write(&root, home.grey(&["cluster", "root"]).stdout).unwrap();
    home.grey(&["down"]);
    let verified = home.grey(&["audit", "verify", "--root", &root, &file]);
    assert!(verified.status == 0 && verified.text.contains("none missing"), "{}", verified.text);
    let mistaken = home.grey(&["verify", "--root", &root, &file]);
    assert!(mistaken.status == 1 && mistaken.text.contains("`grey audit verify`"), "{}", mistaken.text);
    // A later export continues the file, also after a restart.
    home.ok(&["tenant", "suspend", "a"]);
    let text = std::fs::read_to_string(&file).unwrap();
    let last: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    let next = (last["record"]["number"].as_u64().unwrap() + 1).to_string();
    let rest = home.grey(&["audit", "export", "--from", &next]);
    assert!(rest.text.contains("tenant.suspend") && !rest.text.contains("tenant.create"), "{}", rest.text);
    assert_eq!(home.grey(&["audit", "export", "--after", &file]).text, rest.text);
    assert_eq!(home.grey(&["audit", "export", "--after", &file, "--out", &file]).status, 2);
    // A restored cluster has another record under the last number of the file, or none.
    for (field, value) in [("target", Value::from("tenant z")), ("number", Value::from(500))] {
        let mut other = last.clone();
        other["record"][field] = value;
        std::fs::write(&file, other.to_string()).unwrap();
        let refused = home.grey(&["audit", "export", "--after", &file]);
        assert!(refused.text.is_empty() && refused.errors.contains("was restored"), "{}", refused.errors);
    }
    std::fs::write(&file, format!("{text}{}", rest.text)).unwrap();
    home.ok(&["audit", "verify", &file]);
    for (changed, reason) in [
        (text.replace("tenant a", "tenant z"), "not in the cluster's log"),
        (text.lines().filter(|line| !line.contains("tenant b")).collect::<Vec<_>>().join("\n"), "missing"),
        (String::new(), "no audit records"),
    ] {
        std::fs::write(&file, changed).unwrap();
        let refused = home.grey(&["audit", "verify", &file]);
        assert!(refused.status == 1 && refused.text.contains(reason), "{reason}: {}", refused.text);
    }
    assert_eq!(home.grey(&["audit", "verify", "nowhere"]).status, 2);
}

#[test]
fn link_leads_through_all_parts_of_an_export() {
    let site = Site::new();
    let reader = site.token("eve", "audit-reader", None);
    let (mut next, mut numbers) = (Some("/v1/audit/export?limit=2".to_owned()), Vec::new());
    while let Some(path) = next {
        let mut stream = site.begun(&reader, &format!("GET {path}"), "Connection: close\r\n\r\n");
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let records = response.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        numbers.extend(records.filter_map(|line| line["record"]["number"].as_u64()));
        next = response.lines().find_map(|line| {
            let link = line.strip_prefix("link: <")?;
            link.strip_suffix(">; rel=\"next\"").map(str::to_owned)
        });
        assert!(numbers.len() < 100, "{response}");
    }
    let all = records(&site.home, &[]).len();
    assert!(all > 2);
    assert_eq!(numbers, (numbers[0]..).take(all).collect::<Vec<u64>>());
    site.end();
}

#[test]
fn audit_reader_reads_audit_log_and_nothing_else() {
    let site = Site::new();
    let reader = site.token("eve", "audit-reader", None);
    let listed = site.as_bearer(&reader, &["audit", "list"]);
    assert!(listed.status == 0 && listed.text.contains("tenant.create"), "{}", listed.errors);
    for arguments in [
        &["job", "list"][..],
        &["task", "logs", "t1"],
        &["tenant", "list"],
        &["node", "list"],
        &["token", "list"],
        &["run", "--", "true"],
    ] {
        let refused = site.as_bearer(&reader, arguments);
        assert!(
            refused.errors.contains("`audit-reader` does not allow"),
            "{arguments:?}: {}",
            refused.errors
        );
    }
    assert!(site.home.grey(&["token", "list"]).text.contains("audit-reader"));
    // A tenant's token does not read it.
    let admin = site.token("red-admin", "tenant-admin", Some("red"));
    assert_eq!(site.as_bearer(&admin, &["audit", "list"]).status, 3);
    // A refused export leaves an earlier one.
    let file = site.home.path("audit.jsonl");
    std::fs::write(&file, "earlier").unwrap();
    let export = ["audit", "export", "--out", file.to_str().unwrap()];
    assert_eq!(site.as_bearer(&admin, &export).status, 3);
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "earlier");
    assert_eq!(site.as_bearer(&reader, &export).status, 0);
    assert!(std::fs::read_to_string(&file).unwrap().contains("tenant.create"));
    site.end();
}

#[test]
fn expired_audit_records_are_removed() {
    let home = Home::new();
    let mut node = home
        .command(&["dev", "--listen", "127.0.0.1:0", "--retain-audit", "2s"])
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    // Before that, a command would start a background process with the usual retention.
    wait_until("the node listens", || home.data().join("grey.sock").exists());
    home.ok(&["tenant", "create", "a"]);
    assert!(!records(&home, &["--action", "tenant"]).is_empty());
    wait_until("the records expire", || records(&home, &["--action", "tenant"]).is_empty());
    // Later records continue their numbers.
    home.ok(&["tenant", "create", "b"]);
    assert!(records(&home, &[])[0]["number"].as_u64().unwrap() > 1);
    grey_testkit::kill(i32::try_from(node.id()).unwrap(), "INT");
    assert!(node.wait().unwrap().success());
}

#[test]
fn exports_to_standard_output_append_to_its_file() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red"]);
    std::fs::write(home.path("all"), "earlier\n").unwrap();
    for arguments in
        [["audit", "export", "--out", "/dev/stdout"], ["tenant", "usage", "--proofs", "/dev/stdout"]]
    {
        let file = std::fs::File::options().append(true).open(home.path("all")).unwrap();
        assert!(home.command(&arguments).stdout(file).output().unwrap().status.success());
    }
    let all = std::fs::read_to_string(home.path("all")).unwrap();
    assert!(all.starts_with("earlier\n{"), "{all}");
}
