use std::collections::BTreeMap;

use super::*;

/// Whether a build of `s` 1.0 without `--require-hashes` has checked it.
fn is_enforced(kind: Kind, files: &[(&str, &str)]) -> bool {
    let first = files[0].0.to_owned();
    let recipe = Recipe { kind, file: first.clone(), lock: Some(first), ..Recipe::default() };
    let files = BTreeMap::from_iter(files.iter().copied());
    let report = Report {
        python: Some("3.11.4".to_owned()),
        installed: [("s".to_owned(), "1.0".to_owned())].into(),
        ..Report::default()
    };
    let written = Written::of(&recipe, &|path| files.get(path).map(|text| (*text).to_owned()));
    written.skipped_by_default(&recipe, &report).is_empty()
}

#[test]
fn default_enforces_only_exact_requirements_that_apply() {
    for (text, expected) in [
        ("s==1.0 --hash=sha256:1", true),
        ("S[a,b] == 1.0.0 \\\n --hash sha512:1", true),
        ("./s-1.0-py3-none-any.whl --hash=sha256:1", true),
        ("s @ https://a/s-1.0.zip ; os_name == 'posix' --hash=sha256:1", true),
        ("-r more/../pins.txt", true),
        ("s\n-c pins.txt", false),
        ("s~=1.0 --hash=sha256:1", false),
        ("s==1.0,>=1 --hash=sha256:1", false),
        ("s==0.9 --hash=sha256:1", false),
        ("s==1.0 --hash=md5:1", false),
        ("s==1.0; sys_platform == 'win32' --hash=sha256:1\ns", false),
        ("s==1.0; platform_machine == 'x86_64' --hash=sha256:1", false),
        ("s==1.0 --hash=sha256:1\ns @ https://a/s-1.0.zip", false),
    ] {
        let files = [("r.txt", text), ("pins.txt", "s==1.0 --hash=sha256:1")];
        assert_eq!(is_enforced(Kind::Requirements, &files), expected, "{text}");
    }
    let files = [("r.txt", "s==1.0 --hash=sha256:1"), ("uv.toml", "pip.verify-hashes = false")];
    assert!(!is_enforced(Kind::Requirements, &files));
}

#[test]
fn default_enforces_a_lock_only_if_each_file_has_a_known_algorithm() {
    for (kind, text, expected) in [
        (Kind::Pylock, "packages = [{ name = 's', wheels = [{ hashes.sha256 = '1' }] }]", true),
        (Kind::Pylock, "packages = [{ name = 's', wheels = [{ hashes.sha3_256 = '1' }] }]", false),
        (
            Kind::Pylock,
            "packages = [{ name = 's', wheels = [{ hashes = { sha256 = '1', md5 = '2' } }] }]",
            false,
        ),
        (Kind::Uv, "package = [{ name = 's', version = '1.0', sdist.hash = 'sha256:1' }]", true),
        (
            Kind::Uv,
            "package = [{ name = 's', version = '1.0', wheels = [{ hash = 'sha256:1' }, {}] }]",
            false,
        ),
        (Kind::Poetry, "package = [{ name = 'S', version = '1.0', files = [{ hash = 'sha256:1' }] }]", true),
        (Kind::Poetry, "package = [{ name = 's' }]\nmetadata.files.s = [{ hash = 'sha256:1' }]", true),
        (Kind::Poetry, "package = [{ name = 's', version = '1.0', files = [] }]", false),
    ] {
        assert_eq!(is_enforced(kind, &[("lock", text)]), expected, "{text}");
    }
}

#[test]
fn pixi_lock_covers_a_package_only_with_its_own_hash() {
    let entry = "version: 6\npackages:\n- conda: https://a/noarch/s-1.0-0.conda\n";
    let with = |digit: &str| format!("{entry}  sha256: {}\n  depends:\n  - a\n", digit.repeat(64));
    assert!(is_enforced(Kind::Pixi, &[("lock", &with("a"))]));
    assert!(!is_enforced(Kind::Pixi, &[("lock", entry)]));
    let own = pixi::files(&with("a"));
    assert!(pixi::covers(&own, &own, "s", "1.0"));
    assert!(!pixi::covers(&own, &pixi::files(&with("b")), "s", "1.0"));
    assert!(!pixi::covers(&own, &own, "s", "2.0"));
}

#[test]
fn marker_holds_only_if_the_known_facts_decide_it() {
    let platform = Platform::of(Some("3.11.4"), &[]);
    for (marker, expected) in [
        ("python_version >= \"3.9\" and python_version < \"4.0\"", Some(true)),
        ("python_full_version == '3.11.*' and platform_python_implementation != 'PyPy'", Some(true)),
        ("python_full_version<'3.11'", Some(false)),
        ("(platform_machine == 'arm64' and sys_platform == 'darwin') or os_name == 'nt'", Some(false)),
        ("platform_machine not in 'arm64' or sys_platform == 'linux'", Some(true)),
        ("platform_machine == 'x86_64' and sys_platform == 'linux'", None),
        ("(os_name == 'posix'", None),
        ("os_name == 'posix' é", None),
    ] {
        assert_eq!(markers::holds(marker, &platform), expected, "{marker}");
    }
}
