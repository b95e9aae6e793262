//! Resolves the images that a task file names from the documents in a bundle, without a registry.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::rc::Rc;

use grey_api::BlobRequest;
use grey_client::error::Error;
use grey_client::files::registry::{Pulls, documents};
use grey_inputs::{Inputs, Registries};
use grey_proof::Digest;
use grey_request::image::{ImageName, ResolvedImage};

use crate::verdict::{Findings, Gap};

pub(super) fn is_attachment(name: &str) -> bool {
    documents::digest_in(name).is_some_and(|digest| documents::name_of(digest) == name)
}

#[derive(Default)]
struct Known {
    documents: BTreeMap<Digest, Vec<u8>>,
    /// The attachments that do not have the digest in their name.
    damaged: Vec<String>,
    registries: Option<Pulls>,
    /// The images that could not be resolved, by the digests of their stand-ins.
    unknown: BTreeMap<Digest, ImageName>,
}

/// The images of a verification.
pub(super) struct Images(Rc<RefCell<Known>>);

impl Images {
    pub(super) fn new(attachments: &BTreeMap<String, String>, registries: Option<Pulls>) -> Images {
        let mut known = Known { registries, ..Known::default() };
        for (name, text) in attachments.iter().filter(|(name, _)| is_attachment(name)) {
            let digest = Digest::of(text.as_bytes());
            if documents::name_of(digest) == *name {
                known.documents.insert(digest, text.clone().into_bytes());
            } else {
                known.damaged.push(name.clone());
            }
        }
        Images(Rc::new(RefCell::new(known)))
    }

    /// The attachments that have the digest in their name. Builds have such documents, too.
    pub(super) fn documents(&self) -> BTreeMap<Digest, Vec<u8>> {
        self.0.borrow().documents.clone()
    }

    /// Lets the inputs take their images from here.
    pub(super) fn serve(&self, inputs: Inputs) -> Inputs {
        inputs.pulling_from(Images(self.0.clone()))
    }

    /// Whether an archive is the stand-in for an image that could not be resolved.
    pub(super) fn is_unknown(&self, archive: &Digest) -> bool {
        self.0.borrow().unknown.contains_key(archive)
    }

    pub(super) fn finish(self, findings: &mut Findings) {
        let Known { damaged, unknown, .. } = self.0.take();
        for name in damaged {
            findings.refuse("inputs", format!("the document {name} in the bundle has another digest"));
        }
        for name in unknown.values() {
            let why = match name.digest {
                None => "a tag can move. Write NAME@sha256:DIGEST in the task file",
                Some(_) => {
                    "the bundle lacks its documents. If the job ran in it, get a new export with --commands"
                }
            };
            findings.gap(
                Gap::Image,
                format!(
                    "The image {name} was not compared: {why}, or ask its registry with --resolve-images."
                ),
            );
        }
    }
}

impl Registries for Images {
    fn resolve(&mut self, name: &ImageName) -> Result<ResolvedImage, grey_inputs::Error> {
        let mut known = self.0.borrow_mut();
        let document = |digest| known.documents.get(&digest).map(Vec::as_slice);
        if let Some(image) = name.digest.and_then(|digest| documents::resolve(digest, document)) {
            return Ok(image);
        }
        if let Some(registries) = &mut known.registries {
            return registries.resolve(name);
        }
        let manifest = name.to_string().into_bytes();
        let stand_in =
            ResolvedImage { digest: Digest::ZERO, manifest, config: Vec::new(), layers: Vec::new() };
        let archive = stand_in.archive().map_err(|error| Error::io("pack", name, &error))?;
        known.unknown.insert(Digest::of(&archive), name.clone());
        Ok(stand_in)
    }

    fn copy_layer(
        &mut self,
        name: &ImageName,
        _: &BlobRequest,
        _: &mut File,
    ) -> Result<(), grey_inputs::Error> {
        Err(Error::failed(format!("a verification fetches no layer of {name}")).into())
    }
}
