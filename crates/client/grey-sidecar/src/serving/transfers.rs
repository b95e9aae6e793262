//! Uploads of blobs, and downloads of single output files.

use std::fs::File;
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use grey_api::{BlobRequest, Client, TaskResult, calls};
use grey_client::connection::retry::BROKEN_RETRIES;
use grey_client::error::{Error, UNREACHABLE};
use grey_client::files::upload;
use grey_client::harmless;
use grey_client::results::destination::{Destination, Expected};
use grey_client::results::landing::Landing;
use grey_client::results::output_directory::copy_member;
use grey_inputs::{Inputs, digest_of_file};
use grey_proof::StreamDigest;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::connection::{Reader, Reply, next_piece, on_own_thread, unless_closed};
use super::{Collected, Route, Sidecar};
use crate::failure::Failure;

/// More data of an upload waits in a temporary file.
const MAX_MEMORY_BYTES: usize = 1 << 20;

#[derive(Deserialize)]
pub(super) struct Upload {
    route: Route,
    /// A regular file. Without one, the request has the data.
    path: Option<PathBuf>,
}

enum Content {
    File(PathBuf),
    Bytes(Bytes),
    Spooled(File, BlobRequest),
}

pub(super) async fn upload(
    sidecar: &Sidecar,
    Upload { route, path }: Upload,
    reader: &mut Reader,
    reply: &mut Reply,
) -> Result<(), Failure> {
    let received = receive(reader).await?;
    let content = path.map_or(received, Content::File);
    let client = sidecar.client(&route)?;
    let sending = on_own_thread(async move || send(&client, content).await);
    reply.answer(&unless_closed(reader, sending).await??);
    Ok(())
}

async fn receive(reader: &mut Reader) -> std::io::Result<Content> {
    let mut start = Vec::new();
    while start.len() <= MAX_MEMORY_BYTES {
        match next_piece(reader).await? {
            Some(piece) => start.extend(piece),
            None => return Ok(Content::Bytes(start.into())),
        }
    }
    let mut hash = StreamDigest::new();
    let mut file = tempfile::tempfile();
    let mut next = Some(start);
    // The request is read to its end also after an error, so that the program gets that.
    while let Some(piece) = next {
        hash.update(&piece);
        file = file.and_then(|mut file| file.write_all(&piece).map(|()| file));
        next = next_piece(reader).await?;
    }
    let (size_bytes, digest) = hash.finish();
    let mut file = file?;
    file.rewind()?;
    Ok(Content::Spooled(file, BlobRequest { digest: digest.to_string(), size_bytes }))
}

async fn send(client: &Client, content: Content) -> Result<Json, Failure> {
    let mut inputs = Inputs::default();
    let path = if let Content::File(path) = &content { Some(path.clone()) } else { None };
    let blob = match content {
        // The question whether the cluster has it would take longer than the upload.
        Content::Bytes(bytes) => return Ok(json!(client.post_blob(bytes).await?)),
        Content::File(path) => {
            inputs.read_stdin(&path)?;
            inputs.stdin.take().ok_or_else(|| Error::failed("the file was not read"))?
        }
        Content::Spooled(file, blob) => {
            inputs.add_temporary(file, &blob);
            blob
        }
    };
    let Err(error) = upload::send(&inputs, client, &Collected::default()).await else {
        return Ok(json!(blob));
    };
    // A command has one exit status for a changed file and for most other failures.
    let is_changed =
        |path: PathBuf| digest_of_file(&path).is_ok_and(|digest| digest.to_string() != blob.digest);
    if error.refusal.is_none() && error.exit_status != UNREACHABLE && path.is_some_and(is_changed) {
        return Err(inputs.changed(&blob.digest).into());
    }
    Err(error.into())
}

#[derive(Deserialize)]
#[serde(untagged)]
enum OutputFile {
    Number(u64),
    Path(String),
}

#[derive(Deserialize)]
pub(super) struct Download {
    route: Route,
    task: String,
    attempt: Option<u32>,
    file: OutputFile,
    /// A new file in a directory that exists.
    #[serde(deserialize_with = "crate::paths::read")]
    path: PathBuf,
}

/// Writes an output file. Answers whether it is executable, or with null if the task has no file of that path.
pub(super) async fn download(sidecar: &Sidecar, download: Download) -> Result<Json, Failure> {
    let client = sidecar.client(&download.route)?;
    on_own_thread(async move || {
        let Download { task, attempt, file, path, .. } = download;
        let name = match file {
            OutputFile::Number(number) => {
                let (to, name) = destination_of(&path);
                let source = calls::get_task_output(&task, number).attempt(attempt);
                to.download(name, Expected::default(), &client, source).await?;
                return Ok(json!({ "is_executable": false }));
            }
            OutputFile::Path(name) => name,
        };
        let result = client.call(calls::get_task_result(&task).attempt(attempt)).await?;
        let found = if result.directory.is_some() {
            extract(&client, &result, &name, &path).await?
        } else if let Some(file) = result.files.iter().find(|file| file.path == name) {
            let (to, own_name) = destination_of(&path);
            to.download_output(own_name, &client, &result, file).await?;
            Some(file.executable)
        } else {
            None
        };
        let names = Vec::from_iter(result.files.iter().map(|file| harmless(&file.path)));
        Ok(json!({ "is_executable": found, "names": names }))
    })
    .await
}

fn destination_of(path: &Path) -> (Destination, &Path) {
    let landing = Landing::temporary(path.parent().unwrap_or(path));
    (
        Destination::Directory(Arc::new(landing), PathBuf::new()),
        Path::new(path.file_name().unwrap_or_default()),
    )
}

/// The cluster serves no single file of a result that is a directory.
async fn extract(
    client: &Client,
    result: &TaskResult,
    name: &str,
    path: &Path,
) -> Result<Option<bool>, Error> {
    let mut retries = 0..BROKEN_RETRIES;
    loop {
        let file = File::create(path).map_err(|error| Error::io("write", path.display(), &error))?;
        let archive = client.open(calls::get_task_outputs(&result.task).attempt(result.attempt)).await?;
        match copy_member(archive, name.into(), file).await {
            Err(error) if error.exit_status == UNREACHABLE && retries.next().is_some() => {}
            copied => return copied,
        }
    }
}
