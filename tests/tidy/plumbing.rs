//! Text and wildcards have one reader each, in `grey-io`.

use std::fs;

use super::shells::production;
use super::{files, is_test, root, sources};

#[test]
fn only_the_base_crate_knows_byte_order_marks_and_encodings() {
    const SIGNS: [&str; 8] = [
        "feff",
        r"\xef\xbb",
        "0xef, 0xbb",
        r"\xff\xfe",
        "0xff, 0xfe",
        "from_utf16",
        "decode_utf16",
        "encoding_rs",
    ];
    for path in ["src", "crates"].iter().flat_map(|folder| sources(&root().join(folder))) {
        let is_exempt = path.starts_with(root().join("crates/base/grey-io"))
            || path.starts_with(root().join("crates/testing"))
            || is_test(&path)
            || path.to_str().unwrap().ends_with("tests.rs");
        if is_exempt {
            continue;
        }
        let code = production(&path).to_lowercase();
        for sign in SIGNS {
            assert!(!code.contains(sign), "{} has `{sign}`; use `grey_io::text`", path.display());
        }
    }
}

#[test]
fn no_crate_has_a_library_for_wildcards() {
    let mut manifests = files(&root().join("crates"), "toml");
    manifests.push(root().join("Cargo.toml"));
    for path in manifests {
        for line in fs::read_to_string(&path).unwrap().lines() {
            let name = line.split([' ', '.', '=']).next().unwrap();
            let is_library = name.contains("glob") || ["wax", "wildmatch", "fnmatch"].contains(&name);
            assert!(!is_library, "{} has `{name}`; use `grey_io::pattern`", path.display());
        }
    }
}
