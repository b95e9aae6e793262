//! The provenance of an attempt for other tools: an in-toto statement with SLSA provenance v1, in a DSSE envelope.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::manifest::{GivenInputs, Input, InputKind, Item, Program};
use crate::canonical::utc;
use crate::digest::Digest;
use crate::envelope::Envelope;
use crate::keys::{SigningKey, VerifyingKey};
use crate::owner::split_tier;
use crate::proof::Proof;
use crate::signed_claims::Claims;
use crate::statement::STATEMENT_TYPE;

/// The DER of an Ed25519 `SubjectPublicKeyInfo` before the key (RFC 8410).
const KEY_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

/// The key that verifies exports, as other tools read it.
pub fn export_key_pem(key: &VerifyingKey) -> String {
    let der = STANDARD.encode([KEY_PREFIX.as_slice(), &key.to_bytes()].concat());
    format!("-----BEGIN PUBLIC KEY-----\n{der}\n-----END PUBLIC KEY-----\n")
}

/// The most subjects of a statement that Sigstore's verifiers accept in a bundle.
pub const MAX_SIGSTORE_SUBJECTS: usize = 1_024;

/// An export as a Sigstore bundle of version 0.3. The reader brings the key, and no log has an entry for it.
pub fn sigstore_bundle(envelope: &Envelope) -> String {
    let bundle = json!({
        "mediaType": "application/vnd.dev.sigstore.bundle.v0.3+json",
        "verificationMaterial": { "publicKey": { "hint": "" } },
        "dsseEnvelope": envelope,
    });
    bundle.to_string()
}

/// The facts of an export. The signer has checked them against the attempt's proof.
#[derive(Debug, Clone, Copy)]
pub struct Provenance<'a> {
    /// The claims of the proof.
    pub claims: Claims<'a>,
    /// The names and digests of the outputs.
    pub subjects: &'a [(String, Digest)],
    /// The program, if its owner discloses it.
    pub program: Option<&'a Program>,
    /// The inputs of the submission.
    pub given: &'a GivenInputs,
    /// The attempt's position in its array.
    pub index: u32,
    /// Its item.
    pub item: Option<&'a Item>,
    /// The files that it got from other tasks.
    pub gathered: &'a [Input],
}

fn dependency(input: &Input) -> Value {
    let name = match (input.kind, input.path.as_str()) {
        (InputKind::Stdin, _) => "stdin",
        (InputKind::State, _) => "state",
        (InputKind::Archive, "/") => "image",
        (_, "") => ".",
        (_, path) => path,
    };
    json!({ "name": name, "digest": { "sha256": input.digest }, "annotations": { "kind": input.kind } })
}

impl Provenance<'_> {
    /// Signs a statement whose builder is the whole cluster.
    pub fn sign(&self, key: &SigningKey) -> Envelope {
        self.signed(None, key)
    }

    /// Signs a statement whose builder is the tenant, and that names the flags and the isolation of the attempt's proof.
    pub fn sign_for_tenant(&self, proof: &Proof, key: &SigningKey) -> Envelope {
        self.signed(Some(proof), key)
    }

    fn signed(&self, proof: Option<&Proof>, key: &SigningKey) -> Envelope {
        let claims = &self.claims;
        let mut builder = format!("urn:grey:cluster:{}", claims.cluster);
        let (tier, owner) = split_tier(claims.tier);
        let mut internal = json!({ "tenant": claims.tenant, "worker_id": claims.worker_id, "tier": tier });
        if let Some((proof, internal)) = proof.zip(internal.as_object_mut()) {
            builder.extend([":tenant:", claims.tenant]);
            internal.insert("flags".to_owned(), proof.flags().collect());
            internal.insert("isolation".to_owned(), proof.isolation().into());
            internal.extend(owner.map(|owner| ("owner".to_owned(), owner.into())));
        }
        let subjects = self
            .subjects
            .iter()
            .map(|(name, digest)| json!({ "name": name, "digest": { "sha256": digest } }));
        let of_item = self.item.and_then(|item| item.file.as_ref());
        let inputs = self.given.files.iter().chain(of_item).chain(self.gathered);
        let mut parameters =
            json!({ "index": self.index, "network": self.given.network, "mounts": self.given.mounts });
        if let Some(parameters) = parameters.as_object_mut() {
            parameters.extend(self.item.map(|item| ("item".to_owned(), json!(item.text))));
            parameters.extend(self.program.map(|program| ("program".to_owned(), json!(program))));
        }
        let statement = json!({
            "_type": STATEMENT_TYPE,
            "subject": subjects.collect::<Vec<_>>(),
            "predicateType": "https://slsa.dev/provenance/v1",
            "predicate": {
                "buildDefinition": {
                    "buildType": "urn:grey:build-type:task:v1",
                    "externalParameters": parameters,
                    "internalParameters": internal,
                    "resolvedDependencies": inputs.map(dependency).collect::<Vec<_>>(),
                },
                "runDetails": {
                    "builder": { "id": builder },
                    "metadata": {
                        "invocationId": format!("j{}/t{}/{}", claims.job_id, claims.task_id, claims.attempt_epoch),
                        "startedOn": utc(claims.started_at_ms),
                        "finishedOn": utc(claims.completed_at_ms),
                    },
                },
            },
        });
        let mut envelope =
            Envelope::sign("application/vnd.in-toto+json", statement.to_string().into_bytes(), key);
        // Other tools name keys in their own ways, and skip a signature with another name.
        envelope.signatures.iter_mut().for_each(|signature| signature.keyid.clear());
        envelope
    }
}
