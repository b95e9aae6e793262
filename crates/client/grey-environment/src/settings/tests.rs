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
    let public = text::json(&settings.tools(false)).unwrap();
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
    assert!(!settings.tools(true).uv.contains_key("extra-index-url"));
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
fn settings_warn_of_a_file_of_constraints_that_stays_behind() {
    assert!(
        settings(&[("UV_CONSTRAINT", "c.txt")], &[]).warnings[0].starts_with("UV_CONSTRAINT has no effect")
    );
    assert!(settings(&[], &[]).warnings.is_empty());
}

#[test]
fn strip_takes_a_password_with_a_slash_and_leaves_a_revision() {
    let mut urls = Urls::default();
    assert_eq!(urls.strip("https://me:a/b@a.test:1/simple"), "https://a.test:1/simple");
    assert!(matches!(&urls.logins["a.test"], Login::Basic { password, .. } if password == "a/b"));
    assert_eq!(urls.strip("git+https://b.test:1/repo@v1"), "git+https://b.test:1/repo@v1");
}
