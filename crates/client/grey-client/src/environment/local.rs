//! `--environment local`: sends the environment of this machine.

use std::env::consts::ARCH;
use std::io::Seek;
use std::path::{Path, PathBuf};

use grey_api::{BlobQuery, BlobRequest, Capacity, TaskRequest, calls};
use grey_environment::local::{self, Layer, Local};
use grey_inputs::Inputs;
use grey_taskfile::WantedEnvironment;

use super::builder::{Mode, Site, not_built};
use super::placement::suitable;
use super::recipe::{Built, Evidence};
use super::source::wrong;
use crate::error::Error;
use crate::files::upload;
use crate::system::cache_directory;
use crate::units::shown_size;
use crate::{Bar, NoticeKind, Progress, harmless};

/// The bytes after which the bar is drawn again.
const PROGRESS_BYTES: u64 = 16 << 20;

pub(super) fn find(wanted: &WantedEnvironment, rehashes: bool) -> Result<Local, Error> {
    let real =
        |path: &PathBuf| path.canonicalize().map_err(|error| Error::io("find", path.display(), &error));
    local::find(&local::Settings {
        directory: real(&wanted.directory)?,
        project: wanted.project.as_ref().map(real).transpose()?,
        records: cache_directory().map(|cache| cache.join("digests")),
        rehashes,
    })
    .map_err(wrong)
}

/// Refuses a task whose workers cannot run this machine's programs.
pub(super) fn check_architecture(task: &TaskRequest, capacity: &Capacity) -> Result<(), Error> {
    let possible: Vec<&str> = match &task.architecture {
        Some(named) => vec![named],
        None => suitable(task, capacity).filter_map(|workers| workers.architecture.as_deref()).collect(),
    };
    match possible.first().filter(|_| !possible.contains(&ARCH)) {
        Some(other) => {
            Err(wrong(format!("the local environment is for {ARCH}, and the task's workers have {other}"))
                .hint("--environment auto builds one for them"))
        }
        None => Ok(()),
    }
}

pub(super) async fn send(wanted: &WantedEnvironment, rehashes: bool, site: Site<'_>) -> Result<Built, Error> {
    let found = site.reporter.during_blocking("reading the environment", || find(wanted, rehashes))?;
    found.remarks.iter().for_each(|remark| site.reporter.notify(NoticeKind::InputsDiffer, &harmless(remark)));
    let mut environment_layers = Vec::new();
    for layer in &found.layers {
        environment_layers.push(send_layer(layer, &found.prefix, site).await?);
    }
    Ok(Built {
        environment_layers,
        architecture: Some(ARCH.to_owned()),
        project: wanted.project.as_ref().and_then(|project| project.canonicalize().ok()),
        python: Some(found.python_version),
        source: found.prefix,
        has_packages: true,
        evidence: Evidence { gaps: vec!["it is `local`".to_owned()], ..Evidence::default() },
        ..Built::default()
    })
}

async fn send_layer(
    layer: &Layer,
    prefix: &Path,
    Site { client, mode, reporter, .. }: Site<'_>,
) -> Result<BlobRequest, Error> {
    let blob = |(size_bytes, digest): (u64, grey_proof::Digest)| BlobRequest {
        digest: digest.to_string(),
        size_bytes,
    };
    if let Some(known) = layer.remembered().map(blob) {
        let query = BlobQuery { digests: vec![known.digest.clone()] };
        if mode == Mode::LookUp || client.call(calls::list_missing_blobs(&query)).await?.missing.is_empty() {
            return Ok(known);
        }
    }
    if mode == Mode::LookUp {
        return Err(not_built());
    }
    reporter.note(&format!("packing {} of {}", layer.name(), harmless(&prefix.display().to_string())));
    let failed = |error| Error::io("pack the environment in", std::env::temp_dir().display(), &error);
    let (mut file, total, mut shown) = (tempfile::tempfile().map_err(failed)?, layer.content_bytes(), 0);
    let packed = layer.pack(&mut file, &mut |done| {
        if done >= shown + PROGRESS_BYTES {
            shown = done;
            let text = format!("{} of {}", shown_size(done), shown_size(total));
            reporter.bars(&[Bar { label: format!("packing {}", layer.name()), done, total, text }], "");
        }
    });
    reporter.progress("");
    let (packed, mut inputs) =
        (blob(packed.map_err(|error| Error::failed(error.to_string()))?), Inputs::default());
    file.rewind().map_err(failed)?;
    inputs.add_temporary(file, &packed);
    upload::send(&inputs, client, reporter).await.map(|()| packed)
}
