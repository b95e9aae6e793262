use std::fs;

use super::*;

fn settings(variables: &[(&str, &str)], files: &[(&str, &str)]) -> Settings {
    let home = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = home.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    Settings::of(&User { variables, home: home.path().to_owned(), system: home.path().join("etc") }, false)
        .unwrap()
}

/// The secret variable and the hints for a project with one index.
fn sent(settings: &Settings, name: &str, url: &str) -> (String, String) {
    let mut project = Urls::default();
    project.note_index(name, url);
    project.strip(url);
    let (credentials, hints) = settings.credentials(&project);
    (text::json(&credentials).unwrap(), hints.concat())
}

#[test]
fn settings_travel_apart_from_their_credentials() {
    let settings = settings(
        &[
            ("UV_INDEX", "a=https://me:secret%401@a.test:8443/simple"),
            ("UV_PUBLISH_TOKEN", "secret-unrelated"),
        ],
        &[
            (
                ".config/uv/uv.toml",
                "cache-dir = '/unrelated'\npython-install-mirror = 'https://secret2@b.test'",
            ),
            (
                ".config/pip/pip.conf",
                "[global]\nextra_index_url =\n  https://c.test/a\n  https://me@d.test/b\n",
            ),
            (".pixi/config.toml", "[mirrors]\n'https://conda.test' = ['https://e.test/t/secret3/all']"),
            (
                ".netrc",
                "machine d.test\n login me\n password \"secret 4\"\ndefault login x password unrelated",
            ),
        ],
    );
    let public = text::json(&settings.tools(Kind::Requirements, false).unwrap()).unwrap();
    assert!(!public.contains("secret") && !public.contains("unrelated"), "{public}");
    for url in ["a=https://a.test:8443/simple", "//b.test", "//c.test/a", "//d.test/b", "//e.test/all"] {
        assert!(public.contains(url), "{url} in {public}");
    }
    let (secret, _) = sent(&settings, "", "");
    assert!(
        ["secret@1", "secret2", "secret3", "secret 4"].iter().all(|one| secret.contains(one)),
        "{secret}"
    );
    assert!(!secret.contains("unrelated"));
    assert!(!settings.tools(Kind::Uv, true).unwrap().uv.contains_key("extra-index-url"));
}

#[test]
fn project_gets_credentials_only_for_hosts_that_the_user_names() {
    let variables = [
        ("UV_INDEX_MY_CORP_PASSWORD", "secret1"),
        ("UV_DEFAULT_INDEX", "https://mirror.test"),
        ("TOKEN", "secret2"),
    ];
    let files = [(".netrc", "machine git.test login me password secret3")];
    let wary = settings(&variables, &files);
    for (name, url) in [
        ("my-corp", "https://other.test/"),
        ("my-corp", "https://mirror.test/"),
        ("any", "https://git.test/"),
        ("any", "https://${TOKEN}@mirror.test/"),
    ] {
        let (secret, hints) = sent(&wary, name, url);
        assert!(!secret.contains("secret") && hints.contains("GREY_INDEX_HOSTS="), "{url}: {secret} {hints}");
    }
    let trusting =
        settings(&[&variables[..], &[("GREY_INDEX_HOSTS", "corp.test,git.test")]].concat(), &files);
    let (secret, hints) = sent(&trusting, "my-corp", "https://corp.test/simple");
    assert!(secret.contains("secret1") && secret.contains("secret3") && hints.is_empty(), "{secret} {hints}");
    assert!(!sent(&trusting, "my-corp", "https://other.test/").0.contains("secret1"));
}

#[test]
fn settings_carry_constraints_to_the_tool_that_would_follow_them() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "# Comment\nsix<2\n").unwrap();
    let settings = settings(&[("PIP_CONSTRAINT", file.path().to_str().unwrap())], &[]);
    let files = |kind, has_lock| text::json(&settings.tools(kind, has_lock).unwrap().files).unwrap();
    assert_eq!(files(Kind::Requirements, false), r#"{"UV_CONSTRAINT":"six<2\n"}"#);
    assert_eq!(files(Kind::Conda, false), r#"{"PIP_CONSTRAINT":"six<2\n"}"#);
    assert_eq!(files(Kind::Uv, true), "{}");
}

#[test]
fn settings_that_a_build_cannot_get_are_refused_only_for_their_own_tool() {
    let condarc = [(".condarc", "create_default_packages: [ipython]\nauto_activate_base: false\nsolver:\n")];
    let kinds = [Kind::Uv, Kind::Requirements, Kind::Conda, Kind::Poetry];
    for (variables, files, refused) in [
        (&[("UV_NO_SOURCES", "1")][..], &[][..], &[Kind::Uv, Kind::Requirements][..]),
        (&[("PIP_PREFER_BINARY", "1")], &[], &[Kind::Requirements]),
        (&[("PIP_CONSTRAINT", "/no/such/file")], &[], &[Kind::Requirements, Kind::Conda]),
        (&[("PIP_DEFAULT_TIMEOUT", "9"), ("UV_CACHE_DIR", "/a")], &condarc, &[Kind::Conda]),
    ] {
        let settings = settings(variables, files);
        for kind in kinds {
            let tools = settings.tools(kind, kind == Kind::Uv);
            assert_eq!(tools.is_err(), refused.contains(&kind), "{variables:?} {kind:?}");
        }
    }
}

#[test]
fn tools_refuses_a_token_in_the_path_or_query_of_an_index() {
    for (url, is_refused) in [
        ("https://a.test/Xk3JqP9vTz2LmW8c/lab/tools/python/simple/", true),
        ("https://a.test/1Ab2Cd-eFg3HiJk4LmN5oPq6R/lab/", true),
        ("https://a.test/simple?token=hush", true),
        ("https://me:Xk3JqP9vTz2LmW8c@a.test/basic/lab/tools/python/simple/", false),
        ("https://a.test/artifactory/api/pypi/MyCompanyFeed2024/simple", false),
        ("https://a.test/org/0b7e6c1a-52f4-4d0e-9c3b-7f1d2e8a6b45/_packaging/feed/pypi/simple/", false),
        ("https://a.test/whl/nightly/cu128", false),
    ] {
        for variable in ["UV_DEFAULT_INDEX", "PIP_INDEX_URL"] {
            let tools = settings(&[(variable, url)], &[]).tools(Kind::Requirements, false);
            let message = tools.err().map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(message.contains("https://USER:TOKEN@a.test/PATH"), is_refused, "{variable} {url}");
        }
    }
}

#[test]
fn channels_of_conda_keep_their_order_and_lose_their_tokens() {
    let files = [
        (".conda/condarc", "channels: [last]\nchannel_priority: flexible"),
        (".condarc", "channels:\n  - https://a.test/t/secret/own\nchannel_priority: strict\nchangeps1: no"),
    ];
    let tools = settings(&[("CONDA_CHANNELS", "first")], &files).tools(Kind::Conda, false).unwrap();
    let expected = r#"{"channel_priority":"strict","channels":["first","https://a.test/own","last"]}"#;
    assert_eq!(text::json(&tools.conda).unwrap(), expected);
}

#[test]
fn strip_takes_a_password_with_a_slash_and_leaves_a_revision() {
    let mut urls = Urls::default();
    assert_eq!(urls.strip("https://me:a/b@a.test:1/simple"), "https://a.test:1/simple");
    assert!(matches!(&urls.logins["a.test"], Login::Basic { password, .. } if password == "a/b"));
    assert_eq!(urls.strip("git+https://b.test:1/repo@v1"), "git+https://b.test:1/repo@v1");
}
