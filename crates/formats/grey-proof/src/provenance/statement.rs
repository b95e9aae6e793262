//! Version 3 of a worker's statement: version 2 with the sealed manifest of the attempt.
//!
//! The salt of its leaf is a digest of the sealed manifest. So the same leaf is also one of version 2, and every
//! verifier of that version accepts the attempt's proof.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::manifest::ManifestDigests;
use crate::digest::Digest;
use crate::salts::{Salt, seal_exec_key};
use crate::statement_v2::ExecutionStatementV2;

/// The type of the predicate of statements of version 3.
pub const PREDICATE_TYPE_V3: &str = "urn:grey:predicate:execution:v3";

fn halves(digest: Digest) -> [Salt; 2] {
    let halves = digest.0.as_chunks::<16>().0;
    [Salt(halves[0]), Salt(halves[1])]
}

/// The secret salts of an attempt's manifest. The task's tenant can disclose either without the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ManifestSalts {
    /// The salt of the program.
    pub program: Salt,
    /// The salt of the inputs.
    pub inputs: Salt,
}

impl ManifestSalts {
    /// The salts of a leaf, from the secret salt of its report.
    pub fn of(report_salt: &[u8; 32], index: u32) -> ManifestSalts {
        let seed = [report_salt.as_slice(), b"grey/salts/v3", &index.to_le_bytes()].concat();
        let [program, inputs] = halves(Digest::of(&seed));
        ManifestSalts { program, inputs }
    }

    /// Seals a manifest.
    pub fn seal(&self, manifest: &ManifestDigests) -> SealedManifest {
        SealedManifest {
            program: seal_exec_key(&self.program, &manifest.program),
            inputs: seal_exec_key(&self.inputs, &manifest.inputs),
        }
    }
}

/// The digests of a manifest, each under its secret salt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SealedManifest {
    /// The sealed program.
    pub program: Digest,
    /// The sealed inputs.
    pub inputs: Digest,
}

impl SealedManifest {
    /// The salt of the attempt's leaf.
    pub fn leaf_salt(&self) -> Salt {
        halves(Digest::of(&[b"grey/leaf/v3".as_slice(), &self.program.0, &self.inputs.0].concat()))[0]
    }
}

/// A statement of version 3 in a bundle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutionStatementV3 {
    /// The members of version 2.
    pub execution: ExecutionStatementV2,
    /// The program and the inputs.
    pub manifest: SealedManifest,
}

impl Serialize for ExecutionStatementV3 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.execution.serialize_as(PREDICATE_TYPE_V3, Some(self.manifest), serializer)
    }
}

impl<'de> Deserialize<'de> for ExecutionStatementV3 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ExecutionStatementV3, D::Error> {
        let (execution, manifest) = ExecutionStatementV2::deserialize_as(PREDICATE_TYPE_V3, deserializer)?;
        let manifest = manifest.ok_or_else(|| serde::de::Error::missing_field("manifest"))?;
        Ok(ExecutionStatementV3 { execution, manifest })
    }
}
