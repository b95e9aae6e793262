//! Writes `proto/grey/node/v1/node.rs` anew from `node.proto`, so that a build of Grey needs no compiler of schemas:
//! `cargo run -p grey-wire --features generate --example generate`.

use std::fs;
use std::path::Path;

use grey_proof::Digest;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let directory = root.join("grey/node/v1");
    let written = tempfile::tempdir()?;
    let schema = protox::compile(["grey/node/v1/node.proto"], [&root])?;
    tonic_prost_build::configure().bytes(".").out_dir(written.path()).compile_fds(schema)?;
    let code = fs::read_to_string(written.path().join("grey.node.v1.rs"))?;
    let schema = fs::read_to_string(directory.join("node.proto"))?;
    let digest = Digest::of((schema + &code).as_bytes());
    fs::write(
        directory.join("node.rs"),
        format!("// SHA-256 of node.proto and of what follows: {digest}\n{code}"),
    )?;
    Ok(())
}
