//! Compatibility with revision 4d711f0: data that it stored, proofs that it signed and input that it accepted
//! still work. They are below `tests/compat/4d711f0`.

mod interfaces;
mod schema;
mod stored;

use std::path::PathBuf;

use serde_json::Value;

/// A file of revision 4d711f0.
fn kept_path(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/compat/4d711f0").join(name)
}

fn kept_text(name: &str) -> String {
    std::fs::read_to_string(kept_path(name)).unwrap()
}

fn kept_json(name: &str) -> Value {
    serde_json::from_str(&kept_text(name)).unwrap()
}
