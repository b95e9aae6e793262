//! Software bills of materials in CycloneDX 1.5: of everything that `grey` may link, and of one binary.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};

use crate::process::{cargo, output_of, read_text, results, root, text_of, write};

/// Checksums of crates from the lock file, by name and version.
fn checksums(lock: &str) -> Result<BTreeMap<(String, String), String>, String> {
    let lock: Value = toml::from_str(lock).map_err(|error| format!("Cargo.lock: {error}"))?;
    let mut found = BTreeMap::new();
    for package in lock["package"].as_array().into_iter().flatten() {
        let value = |key: &str| package[key].as_str().map(str::to_owned);
        if let (Some(name), Some(version), Some(sum)) = (value("name"), value("version"), value("checksum")) {
            found.insert((name, version), sum);
        }
    }
    Ok(found)
}

/// The package `root` and everything that it links or runs at build time, by the identifiers of `cargo metadata`.
fn reachable<'a>(
    nodes: &BTreeMap<&'a str, &'a Value>,
    root: &'a str,
) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let (mut found, mut open) = (BTreeMap::new(), vec![root]);
    while let Some(id) = open.pop() {
        if found.contains_key(id) {
            continue;
        }
        let dependencies = nodes.get(id).and_then(|node| node["deps"].as_array()).into_iter().flatten();
        let is_used =
            |kinds: &Value| kinds.as_array().into_iter().flatten().any(|kind| kind["kind"] != "dev");
        let used: BTreeSet<&str> = dependencies
            .filter(|one| is_used(&one["dep_kinds"]))
            .filter_map(|one| one["pkg"].as_str())
            .collect();
        open.extend(&used);
        found.insert(id, used);
    }
    found
}

/// The package URL, which has no `+` in a version.
fn purl(package: &str, version: &str) -> String {
    format!("pkg:{package}@{}", version.replace('+', "%2B"))
}

fn component(package: &Value, checksums: &BTreeMap<(String, String), String>) -> Value {
    let text = |key: &str| package[key].as_str().unwrap_or_default().to_owned();
    let (name, version) = (text("name"), text("version"));
    let purl = purl(&format!("cargo/{name}"), &version);
    let mut component =
        json!({"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl});
    if let Some(license) = package["license"].as_str() {
        // Older crates separate alternatives with a slash, which SPDX does not know.
        component["licenses"] = json!([{"expression": license.replace('/', " OR ")}]);
    }
    if let Some(sum) = checksums.get(&(name, version)) {
        component["hashes"] = json!([{"alg": "SHA-256", "content": sum}]);
    }
    component
}

fn bill(metadata: &Value, lock: &str) -> Result<Value, String> {
    let packages = metadata["packages"].as_array().ok_or("cargo names no packages")?;
    let by_id: BTreeMap<&str, &Value> =
        packages.iter().filter_map(|package| Some((package["id"].as_str()?, package))).collect();
    let nodes = metadata["resolve"]["nodes"].as_array().ok_or("cargo resolves no packages")?;
    let nodes: BTreeMap<&str, &Value> =
        nodes.iter().filter_map(|node| Some((node["id"].as_str()?, node))).collect();
    let grey =
        by_id.iter().find(|(_, package)| package["name"] == "grey").ok_or("there is no package grey")?.0;
    let checksums = checksums(lock)?;
    let used = reachable(&nodes, grey);
    let described =
        |id: &str| by_id.get(id).map(|package| component(package, &checksums)).unwrap_or_default();
    let mut application = described(grey);
    application["type"] = json!("application");
    let components: Vec<Value> = used.keys().filter(|id| *id != grey).map(|id| described(id)).collect();
    let reference = |id: &&str| described(id)["bom-ref"].clone();
    let dependencies = used.iter().map(|(id, needs)| {
        json!({"ref": reference(id), "dependsOn": needs.iter().map(reference).collect::<Vec<_>>()})
    });
    Ok(json!({
        "$schema": "http://cyclonedx.org/schema/bom-1.5.schema.json",
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": application},
        "components": components,
        "dependencies": dependencies.collect::<Vec<_>>(),
    }))
}

/// The bill of everything that `grey` may link on any system.
fn complete_bill() -> Result<Value, String> {
    let metadata = output_of(cargo().args(["metadata", "--locked", "--format-version", "1"]))?;
    let metadata: Value =
        serde_json::from_slice(&metadata).map_err(|error| format!("cargo writes no JSON: {error}"))?;
    bill(&metadata, &read_text(&root().join("Cargo.lock"))?)
}

/// Name and version of each crate in a list, or of each component.
pub fn names(list: &Value) -> BTreeSet<(String, String)> {
    let text = |one: &Value, key: &str| one[key].as_str().unwrap_or_default().to_owned();
    list.as_array().into_iter().flatten().map(|one| (text(one, "name"), text(one, "version"))).collect()
}

/// Keeps the components that a binary has, by the list of its crates, and adds others that it links.
fn restrict(mut bill: Value, crates: &Value, others: Vec<Value>) -> Result<Value, String> {
    let crates = names(crates);
    let is_in = |one: &Value| names(&json!([one])).is_subset(&crates);
    let mut kept: Vec<Value> =
        bill["components"].as_array().into_iter().flatten().filter(|one| is_in(one)).cloned().collect();
    let mut known = names(&json!(kept));
    known.extend(names(&json!([bill["metadata"]["component"]])));
    if let Some((name, version)) = crates.difference(&known).next() {
        return Err(format!("the binary has {name} {version}, and Cargo.lock does not: build it again"));
    }
    let references: BTreeSet<String> = kept
        .iter()
        .chain([&bill["metadata"]["component"]])
        .filter_map(|one| one["bom-ref"].as_str().map(str::to_owned))
        .collect();
    let is_kept = |reference: &Value| reference.as_str().is_some_and(|text| references.contains(text));
    let mut dependencies = bill["dependencies"].as_array().cloned().unwrap_or_default();
    dependencies.retain(|one| is_kept(&one["ref"]));
    for one in &mut dependencies {
        if let Some(needs) = one["dependsOn"].as_array_mut() {
            needs.retain(is_kept);
        }
    }
    kept.extend(others);
    bill["components"] = json!(kept);
    bill["dependencies"] = json!(dependencies);
    Ok(bill)
}

/// A package of the system whose code a static binary has.
fn system_component(package: &str, license: &str) -> Option<Value> {
    let format = "${source:Package} ${source:Version}";
    let found = text_of(Command::new("dpkg-query").args(["--show", "--showformat", format, package])).ok()?;
    let (name, version) = found.split_once(' ')?;
    let release = read_text("/etc/os-release".as_ref()).ok()?;
    let system = release.lines().find_map(|line| line.strip_prefix("ID="))?.trim_matches('"');
    let purl = format!("{}?arch=source", purl(&format!("deb/{system}/{name}"), version));
    Some(json!({
        "type": "library",
        "bom-ref": purl,
        "name": name,
        "version": version,
        "purl": purl,
        "licenses": [{"expression": license}],
    }))
}

/// A UUID of version 8 from the digest of a binary, so that a release stays reproducible. GitHub signs no bill without
/// a serial number.
fn serial_number(digest: &str) -> String {
    let mut digits = digest.chars();
    let pattern = "xxxxxxxx-xxxx-8xxx-8xxx-xxxxxxxxxxxx".chars();
    let uuid: String =
        pattern.filter_map(|mark| if mark == 'x' { digits.next() } else { Some(mark) }).collect();
    format!("urn:uuid:{uuid}")
}

/// The bill of one static binary with a digest, from the list of its crates.
pub fn bill_of(crates: &Value, digest: &str, time: &str) -> Result<Value, String> {
    let libc = system_component("libc6-dev", "LGPL-2.1-or-later").or_else(|| {
        // Other systems only tell the version.
        let found = text_of(Command::new("getconf").arg("GNU_LIBC_VERSION")).ok()?;
        let version = found.strip_prefix("glibc ")?;
        let purl = purl("generic/glibc", version);
        Some(json!({"type": "library", "bom-ref": purl, "name": "glibc", "version": version, "purl": purl}))
    });
    let mut bill = restrict(complete_bill()?, crates, libc.into_iter().collect())?;
    bill["metadata"]["component"]["hashes"] = json!([{"alg": "SHA-256", "content": digest}]);
    bill["serialNumber"] = json!(serial_number(digest));
    bill["metadata"]["timestamp"] = json!(time);
    Ok(bill)
}

/// Writes the complete bill to `target/ci/sbom.json`.
pub fn write_bill() -> Result<(), String> {
    let bill = complete_bill()?;
    let file = results().join("sbom.json");
    write(&file, format!("{bill:#}\n").as_bytes())?;
    let count = bill["components"].as_array().map_or(0, Vec::len);
    println!("{}: {count} components", file.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bill_has_checksums_and_licences_and_leaves_out_what_only_tests_need() {
        let package =
            |name: &str| json!({"id": name, "name": name, "version": "1.0.0", "license": "MIT/Apache-2.0"});
        let edge = |name: &str, kind: Value| json!({"pkg": name, "dep_kinds": [{"kind": kind}]});
        let metadata = json!({
            "packages": [package("grey"), package("used"), package("deep"), package("tested")],
            "resolve": {"nodes": [
                {"id": "grey", "deps": [edge("used", Value::Null), edge("tested", json!("dev"))]},
                {"id": "used", "deps": [edge("deep", json!("build"))]},
            ]},
        });
        let lock = "[[package]]\nname = \"used\"\nversion = \"1.0.0\"\nchecksum = \"ab\"\n";
        let bill = bill(&metadata, lock).unwrap();
        let components = bill["components"].as_array().unwrap();
        let names: Vec<&Value> = components.iter().map(|one| &one["name"]).collect();
        assert_eq!(names, ["deep", "used"]);
        assert_eq!(components[1]["hashes"][0]["content"], "ab");
        assert_eq!(components[1]["licenses"][0]["expression"], "MIT OR Apache-2.0");
        assert_eq!(bill["metadata"]["component"]["type"], "application");
    }

    #[test]
    fn identifiers_have_the_forms_that_scanners_and_signers_accept() {
        assert_eq!(purl("cargo/toml", "1.2.2+spec-1.1.0"), "pkg:cargo/toml@1.2.2%2Bspec-1.1.0");
        assert_eq!(
            serial_number(&"0123456789abcdef".repeat(4)),
            "urn:uuid:01234567-89ab-8cde-8f01-23456789abcd"
        );
    }

    #[test]
    fn bill_of_a_binary_has_its_crates_only() {
        let one = |name: &str| json!({"bom-ref": name, "name": name, "version": "1"});
        let all = json!({
            "metadata": {"component": one("grey")},
            "components": [one("linked"), one("other")],
            "dependencies": [{"ref": "grey", "dependsOn": ["linked", "other"]}, {"ref": "other", "dependsOn": []}],
        });
        let bill = restrict(all.clone(), &json!([one("grey"), one("linked")]), vec![one("glibc")]).unwrap();
        assert_eq!(bill["components"], json!([one("linked"), one("glibc")]));
        assert_eq!(bill["dependencies"], json!([{"ref": "grey", "dependsOn": ["linked"]}]));
        let error = restrict(all, &json!([one("unknown")]), Vec::new()).unwrap_err();
        assert!(error.contains("unknown 1"), "{error}");
    }
}
