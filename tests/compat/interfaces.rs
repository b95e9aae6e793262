//! Commands, flags, HTTP interface, task files and metrics of the last release, and the settings of each one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::metrics::{ask, scrape};
use grey_testkit::user::User;
use grey_testkit::{Home, free_port, kill};
use serde_json::Value;

use super::schema::{Document, Use};
use super::{folder, releases};

/// A file of `tests/compat/interfaces`.
fn recorded(name: &str) -> String {
    std::fs::read_to_string(folder().join("interfaces").join(name)).unwrap()
}

fn recorded_json(name: &str) -> Value {
    serde_json::from_str(&recorded(name)).unwrap()
}

#[test]
fn every_command_and_flag_is_still_accepted() {
    let home = Home::new();
    let list = recorded("cli.txt");
    let mut commands = BTreeMap::new();
    for line in list.lines() {
        let (command, flags) = line.split_once(": ").unwrap();
        commands.insert(command, BTreeSet::from_iter(flags.split(' ')));
    }
    let of_all = commands["(top)"].clone();
    for (command, flags) in commands {
        let command: Vec<&str> = if command == "(top)" { Vec::new() } else { command.split(' ').collect() };
        let help = home.grey(&[&command[..], &["--help"]].concat());
        assert_eq!(help.status, 0, "{command:?}: {}", help.errors);
        // The parser itself writes the entries of the help, so only hidden flags need a try.
        let entries = help.text.lines().filter(|line| line.starts_with("  -"));
        let names = entries.flat_map(|entry| entry.trim_start().split("  ").take(1));
        let listed: BTreeSet<&str> = names.flat_map(|names| names.split([' ', ','])).collect();
        let hidden = flags.difference(&listed).copied();
        for flag in hidden.filter(|flag| command.is_empty() || !of_all.contains(flag)) {
            // Help follows a flag that takes no value, and a complaint one that does.
            let said = home.grey(&[&command[..], &[flag, "--help"]].concat());
            assert!(!said.errors.contains("unexpected argument"), "{command:?} {flag}: {}", said.errors);
        }
    }
}

#[test]
fn a_kept_configuration_file_is_still_good() {
    for release in releases() {
        let home = Home::new();
        let kept = std::fs::read_to_string(release.path("grey.toml")).unwrap();
        // The changelog names this one step: a limit must not be below the level of 0.5.0.
        home.writes("grey.toml", kept.replace("feature_level_limit = 4", "feature_level_limit = 37"));
        let checked = home.grey(&["config", "check", home.path("grey.toml").to_str().unwrap()]);
        assert_eq!(checked.status, 0, "{}", checked.errors);
    }
}

#[test]
fn a_task_file_with_the_keys_of_then_is_still_valid() {
    let then = recorded_json("task-file.schema.json");
    let now = Home::new().json(&["schema"]);
    Document::new(&now).assert_covers(&Document::new(&then), &now, &then, Use::Taken, "task file");
}

#[test]
fn every_route_parameter_field_and_metric_is_still_there() {
    let (home, port) = (Home::new(), free_port().to_string());
    let mut node =
        home.command(&["dev", "--listen", "127.0.0.1:0", "--metrics-listen", &port, "-o", "jsonl"]);
    let mut node = node.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut ready = String::new();
    BufReader::new(node.stdout.take().unwrap()).read_line(&mut ready).unwrap();
    let now: Value = home.get("/openapi.json").unwrap();
    // A counter has another name in each of the 2 formats.
    let (_, plain) = ask(port.parse().unwrap(), "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let metrics = scrape(port.parse().unwrap()) + &plain;
    kill(i32::try_from(node.id()).unwrap(), "INT");
    node.wait().unwrap();

    let exposed: BTreeSet<&str> = metrics.lines().collect();
    for metric in recorded("metrics.txt").lines() {
        assert!(exposed.contains(metric), "`{metric}` is gone");
    }
    assert_routes_cover(&now);
}

fn assert_routes_cover(now: &Value) {
    let then = recorded_json("openapi.json");
    for (path, methods) in then["paths"].as_object().unwrap() {
        for (method, then_is) in methods.as_object().unwrap() {
            let (place, now_is) = (format!("{method} {path}"), &now["paths"][path][method]);
            assert!(now_is.is_object(), "{place} is gone");
            assert_route_covers(&Document::new(now), &Document::new(&then), now_is, then_is, &place);
        }
    }
}

fn assert_route_covers(now: &Document, then: &Document, now_is: &Value, then_is: &Value, place: &str) {
    let parameters = |route: &Value| route["parameters"].as_array().cloned().unwrap_or_default();
    let then_has = parameters(then_is);
    for parameter in &then_has {
        let same = |other: &Value| other["name"] == parameter["name"] && other["in"] == parameter["in"];
        assert!(parameters(now_is).iter().any(same), "{place}: {} is gone", parameter["name"]);
    }
    for parameter in parameters(now_is).iter().filter(|parameter| parameter["required"] == true) {
        let same = |other: &Value| other["name"] == parameter["name"] && other["required"] == true;
        assert!(then_has.iter().any(same), "{place}: {} is required", parameter["name"]);
    }
    for (media_type, body) in then_is["requestBody"]["content"].as_object().into_iter().flatten() {
        let taken = &now_is["requestBody"]["content"][media_type];
        let place = format!("{place}, request, {media_type}");
        assert_content_covers(now, then, taken, body, Use::Taken, &place);
    }
    for (status, response) in then_is["responses"].as_object().unwrap() {
        for (media_type, body) in response["content"].as_object().into_iter().flatten() {
            let given = &now_is["responses"][status]["content"][media_type];
            let place = format!("{place}, response {status}, {media_type}");
            assert_content_covers(now, then, given, body, Use::Given, &place);
        }
    }
}

/// Content of a media type; such as text has no schema.
fn assert_content_covers(
    now: &Document,
    then: &Document,
    now_is: &Value,
    then_is: &Value,
    usage: Use,
    place: &str,
) {
    assert!(now_is.is_object(), "{place} is gone");
    if then_is["schema"].is_object() {
        now.assert_covers(then, &now_is["schema"], &then_is["schema"], usage, place);
    }
}
