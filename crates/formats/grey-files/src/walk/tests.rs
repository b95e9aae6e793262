#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::os::unix::fs::symlink;

use super::*;

fn create(top: &Path, files: &[(&str, &str)]) {
    for (name, content) in files {
        std::fs::create_dir_all(top.join(name).parent().unwrap()).unwrap();
        std::fs::write(top.join(name), content).unwrap();
    }
}

fn empty(top: &Path, names: &str) {
    create(top, &Vec::from_iter(names.split(' ').map(|name| (name, ""))));
}

/// The entries that are sent, without the ignore files.
fn walked(walk: &Walk, top: &Path, purpose: Purpose) -> (String, Report) {
    let mut names = Vec::new();
    let mut note = |Entry { path, found, .. }| {
        let end = match found {
            Found::Directory => "/".to_owned(),
            Found::Link(target) => format!("@{}", target.escape_ascii()),
            Found::File(_) => String::new(),
        };
        names.extend((!path.ends_with(b"ignore")).then(|| format!("{}{end}", path.escape_ascii())));
        Ok::<(), FilesError>(())
    };
    let variables: Variables = |name| (name == "GIT_CONFIG_NOSYSTEM").then(|| "1".into());
    let report = walk.run_with(top, purpose, variables, &mut note).unwrap();
    (names.join(" "), report)
}

fn sent(top: &Path) -> String {
    walked(&Walk::default(), top, Purpose::Project).0
}

#[test]
fn project_leaves_out_what_git_would_also_by_files_in_other_encodings() {
    let folder = tempfile::tempdir().unwrap();
    create(
        folder.path(),
        &[
            (".git/HEAD", ""),
            (".git/objects/x", ""),
            (".git/refs/x", ""),
            (".gitignore", "*.log\n/p/build/\n[\n!\n"),
        ],
    );
    let top = folder.path().join("p");
    create(&top, &[(".gitignore", "\u{feff}data\r\n"), (".greyignore", "!data\n")]);
    empty(&top, "a.log a.py build/x data/x s/.git s/build/x s/secret");
    let wide: Vec<u8> = "\u{feff}secret\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(top.join("s/.gitignore"), wide).unwrap();
    assert_eq!(sent(&top), "a.py data/ data/x s/ s/build/ s/build/x");
}

#[test]
fn directory_that_a_tool_has_hidden_from_git_is_not_sent_empty() {
    let top = tempfile::tempdir().unwrap();
    empty(top.path(), ".venv/pyvenv.cfg .ruff_cache/CACHEDIR.TAG grey-kept/1/a logs/a");
    let rules = [".venv/.gitignore", "grey-kept/.gitignore", "logs/.gitignore"];
    create(top.path(), &rules.map(|file| (file, "*")));
    create(top.path(), &[(".ruff_cache/.gitignore", "*\n!wanted"), (".ruff_cache/wanted", "")]);
    assert_eq!(sent(top.path()), ".ruff_cache/ .ruff_cache/wanted logs/");
}

#[test]
fn files_of_a_file_manager_count_only_in_results_or_on_request() {
    let top = tempfile::tempdir().unwrap();
    empty(top.path(), ".DS_Store ._a a d/Thumbs.db d/desktop.ini");
    let as_purpose = |purpose| walked(&Walk::default(), top.path(), purpose).0;
    assert_eq!(as_purpose(Purpose::Project), "a d/");
    assert_eq!(as_purpose(Purpose::Input), "a d/");
    assert_eq!(as_purpose(Purpose::Results), ".DS_Store ._a a d/ d/Thumbs.db d/desktop.ini");
    create(top.path(), &[(".greyignore", "!d/\n!desktop.ini\n")]);
    assert_eq!(as_purpose(Purpose::Project), "a d/ d/desktop.ini");
}

#[test]
fn secrets_are_held_back_in_any_letter_case() {
    let top = tempfile::tempdir().unwrap();
    empty(top.path(), ".ENV .Env.Local PROD.ENV .ENV.Example Secrets.toml a");
    create(top.path(), &[("Server.PEM", "-----BEGIN PRIVATE KEY-----\n")]);
    let walk = Walk { holds_back_secrets: true, ..Walk::default() };
    assert_eq!(walked(&walk, top.path(), Purpose::Project).0, ".ENV.Example a");
}

#[test]
fn greyignore_wins_over_every_rule_of_git() {
    for git in ["*.csv", "data/", "data/*", "/data/**"] {
        for (grey, expected) in
            [("!data/", "data/ data/t.csv data/u.csv"), ("!data/t.csv", "data/ data/t.csv")]
        {
            let top = tempfile::tempdir().unwrap();
            create(top.path(), &[(".gitignore", git), (".greyignore", grey)]);
            empty(top.path(), "data/t.csv data/u.csv");
            assert_eq!(sent(top.path()), expected, "{git} {grey}");
        }
    }
}

#[test]
fn ignored_directory_is_reported_once_with_its_rule() {
    let top = tempfile::tempdir().unwrap();
    create(top.path(), &[(".gitignore", "# build\nbuild/\n"), (".greyignore", "!*.csv")]);
    empty(top.path(), "build/a build/b/c");
    let (_, report) = walked(&Walk::default(), top.path(), Purpose::Project);
    let left_out = Vec::from_iter(report.left_out.iter().map(|one| (&one.path[..], one.reason())));
    assert_eq!(left_out, [(&b"build"[..], "`build/` in .gitignore:2".to_owned())]);
}

#[test]
fn private_rules_count_unless_they_are_skipped() {
    let top = tempfile::tempdir().unwrap();
    create(
        top.path(),
        &[
            (".git/HEAD", ""),
            (".git/objects/x", ""),
            (".git/refs/x", ""),
            (".git/info/exclude", "token"),
            ("token", ""),
        ],
    );
    assert_eq!(sent(top.path()), "");
    let shared = Walk { skips_private_rules: true, ..Walk::default() };
    assert_eq!(walked(&shared, top.path(), Purpose::Project).0, "token");
}

#[test]
fn project_in_an_ignored_directory_is_sent_and_an_empty_one_names_its_rule() {
    let home = tempfile::tempdir().unwrap();
    create(
        home.path(),
        &[(".git/HEAD", ""), (".git/objects/x", ""), (".git/refs/x", ""), (".gitignore", "p/\n.env")],
    );
    empty(home.path(), "p/a p/.env");
    let (names, report) = walked(&Walk::default(), &home.path().join("p"), Purpose::Project);
    assert!(names == "a" && matches!(report.remarks[..], [Remark::IgnoredItself { .. }]), "{report:?}");
    create(home.path(), &[(".gitignore", "*")]);
    let (_, report) = walked(&Walk::default(), &home.path().join("p"), Purpose::Project);
    assert!(
        matches!(&report.remarks[..], [Remark::NothingSent { reason, .. }] if reason.starts_with("`*` in "))
    );
}

#[test]
fn symlink_that_leaves_brings_its_target_or_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let (top, store) = (folder.path().join("p"), folder.path().join("store"));
    create(&top, &[(".gitignore", "*.csv\nhidden/\nbig/")]);
    empty(folder.path(), "outside p/file p/hidden/x p/d/y p/.git/annex/blob store/a.csv");
    let links = [
        ("annexed", ".git/annex/blob".into()),
        ("around", "..".into()),
        ("big", store.clone()),
        ("d/absolute", top.join("d")),
        ("data", store.clone()),
        ("gone", "/no/such/path".into()),
        ("in", "file".into()),
        ("lost", "hidden/x".into()),
        ("none", "missing".into()),
        ("out", "../outside".into()),
    ];
    links.iter().for_each(|(name, target): &(_, PathBuf)| symlink(target, top.join(name)).unwrap());
    symlink("../p", store.join("back")).unwrap();
    let (names, report) = walked(&Walk::default(), &top, Purpose::Project);
    let expected = "annexed d/ d/absolute@../d d/y data/ data/a.csv data/back@../. file gone@/no/such/path in@file \
                    lost@hidden/x none@missing out";
    assert_eq!(names, expected);
    let kinds =
        report.remarks.iter().map(|remark| format!("{remark:?}").split(' ').next().unwrap().to_owned());
    assert_eq!(Vec::from_iter(kinds), ["LinkLeftOut", "LinkFollowed", "LinkDangling", "TargetLeftOut"]);

    let (names, _) = walked(&Walk::default(), &top, Purpose::Input);
    assert!(names.contains("big/a.csv") && names.ends_with(" in lost none@missing out"), "{names}");
    let (names, report) = walked(&Walk { keeps_links: true, ..Walk::default() }, &top, Purpose::Project);
    assert!(
        names.contains(&format!("data@{}", store.display())) && report.remarks[0].leads_outside(),
        "{names}"
    );
}

#[test]
fn directory_of_results_is_left_out() {
    let top = tempfile::tempdir().unwrap();
    empty(top.path(), "a out/b");
    let walk = Walk { results: Some(top.path().canonicalize().unwrap().join("out")), ..Walk::default() };
    assert_eq!(walked(&walk, top.path(), Purpose::Project).0, "a");
    assert_eq!(walked(&walk, top.path(), Purpose::Input).0, "a out/ out/b");
}

#[test]
fn directory_above_the_results_is_sent_only_for_its_other_files() {
    let top = tempfile::tempdir().unwrap();
    empty(top.path(), "a out/first/b");
    let results = top.path().canonicalize().unwrap().join("out/first");
    let walk = Walk { results: Some(results), ..Walk::default() };
    assert_eq!(walked(&walk, top.path(), Purpose::Project).0, "a");
    empty(top.path(), "out/c");
    assert_eq!(walked(&walk, top.path(), Purpose::Project).0, "a out/ out/c");
}
