//! `grey task ls` and `grey task cp`: the files of a running task.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use grey_api::Client;
use grey_client::clock::minute;
use grey_client::error::Error;
use grey_client::results::landing::Landing;
use grey_client::results::output_directory::{BUFFER_BYTES, Pieces, land_member, plain_path};
use grey_client::system::path_of;
use grey_client::{NoticeKind, Progress, Reporter, harmless, units};
use grey_directory::link_stays_inside;
use serde::Serialize;
use tar::EntryType;

use super::exec::ENTERED_RESULT;
use super::inspection::{START_LIMIT, inspect};
use crate::cli::output::{Output, table};

pub const FILES_EXAMPLES: &str = "\
Examples:
  grey task ls t42
  grey task ls t42:checkpoints
  grey task cp t42:checkpoints/best.pt .
  grey task cp 't42:$GREY_OUT' so-far

Paths are relative to the task's working directory. The task needs no shell or other program for this. It counts as entered:
its result is not cached, and does not verify against a task file.";

const MAX_LIST_BYTES: usize = 256 << 20;
/// The name that the copied path has in its archive.
const TOP: &[u8] = b"top";

/// A path in a task.
#[derive(Clone)]
pub struct TaskPath {
    pub task: String,
    path: String,
}

pub fn task_path(text: &str) -> Result<TaskPath, String> {
    match text.split_once(':').unwrap_or((text, "")) {
        ("", _) => Err("name a task, such as t42 or t42:checkpoints".to_owned()),
        (task, path) => {
            Ok(TaskPath { task: task.to_owned(), path: if path.is_empty() { "." } else { path }.to_owned() })
        }
    }
}

pub fn source(text: &str) -> Result<TaskPath, String> {
    match text.contains(':') {
        true => task_path(text),
        false => Err("write TASK:PATH, such as t42:model.pt; `tar c FILE | grey task exec -i t42 -- tar x` copies into a \
                      task"
            .to_owned()),
    }
}

#[derive(Serialize)]
struct Listed<'a> {
    name: &'a str,
    kind: &'a str,
    size_bytes: u64,
    modified_at_ms: u64,
}

impl Listed<'_> {
    fn parse(record: &str) -> Option<Listed<'_>> {
        let mut fields = record.splitn(4, ' ');
        Some(Listed {
            kind: fields.next()?,
            size_bytes: fields.next()?.parse().ok()?,
            modified_at_ms: fields.next()?.parse::<u64>().ok()?.saturating_mul(1_000),
            name: fields.next()?,
        })
    }

    fn row(&self) -> Vec<String> {
        let size = if self.kind == "file" { units::shown_size(self.size_bytes) } else { harmless(self.kind) };
        vec![size, minute(self.modified_at_ms), harmless(self.name)]
    }
}

async fn must_run(client: &Client, task: &str, output: &Output) -> Result<(), Error> {
    let status = client.task_after_start(task, START_LIMIT).await?;
    if status.state == "running" {
        output.note(&format!("entering {task}: {ENTERED_RESULT}"));
        return Ok(());
    }
    Err(Error::failed(format!("{task} is not running: it is {}", status.state)).hint(match status.ended() {
        true => format!(
            "`grey task result {task}` lists the files that it has kept, and `--results DIR` fetches them"
        ),
        false => format!("`grey task explain {task}` says why it waits"),
    }))
}

pub async fn list(client: &Client, task: &str, place: &TaskPath, output: &Output) -> Result<u8, Error> {
    must_run(client, task, output).await?;
    let mut records = Vec::new();
    let take = async |piece: Bytes| {
        records.extend_from_slice(&piece);
        if records.len() > MAX_LIST_BYTES { Err(damaged("the list exceeds 256 MiB")) } else { Ok(()) }
    };
    inspect(client, task, &["list", &place.path], None, take, output).await?;
    let records = String::from_utf8_lossy(&records);
    let entries: Option<Vec<Listed>> = records.split_terminator('\0').map(Listed::parse).collect();
    let entries = entries.ok_or_else(|| damaged("it is not a list of files"))?;
    output.results(&entries, || {
        table(&["SIZE", "MODIFIED", "NAME"], &Vec::from_iter(entries.iter().map(Listed::row)))
    })?;
    Ok(0)
}

fn damaged(reason: impl core::fmt::Display) -> Error {
    Error::failed(format!("the worker's answer is damaged: {}", harmless(&reason.to_string())))
}

/// The directory that gets a copy, and the name of the copy, as `cp -r` chooses them. Without a name, the entries of the
/// source go into the directory itself. The task has no say in either.
fn target(source: &str, destination: &Path) -> (PathBuf, PathBuf) {
    let is_directory =
        destination.is_dir() || destination.to_string_lossy().ends_with(std::path::is_separator);
    match destination.parent().zip(destination.file_name()).filter(|_| !is_directory) {
        Some((parent, name)) if parent.as_os_str().is_empty() => (".".into(), name.into()),
        Some((parent, name)) => (parent.into(), name.into()),
        None => {
            let name = source.trim_end_matches('/').rsplit('/').next().filter(|name| *name != "$GREY_OUT");
            (destination.into(), name.and_then(|name| plain_path(name.as_bytes())).unwrap_or_default())
        }
    }
}

pub async fn copy(
    client: &Client,
    task: &str,
    source: &TaskPath,
    destination: &Path,
    output: &Output,
) -> Result<u8, Error> {
    must_run(client, task, output).await?;
    let (directory, name) = target(&source.path, destination);
    let (landing, place) = (Arc::new(Landing::new(&directory)), directory.join(&name));
    let ((pieces, archive), shared) = (Pieces::channel(), landing.clone());
    let writing = tokio::task::spawn_blocking(move || unpack(archive, &shared, &name));
    let mut has_writer = true;
    let take = async |piece: Bytes| {
        has_writer = pieces.send(piece).await.is_ok();
        if has_writer { Ok(()) } else { Err(damaged("it was not read to its end")) }
    };
    let received =
        output.during("copying", inspect(client, task, &["archive", &source.path], None, take, output)).await;
    drop(pieces);
    let written = writing.await.map_err(damaged)?;
    let copied = if has_writer { received.and(written) } else { written };
    let reported = copied.map(|Copied { files, left_out }| {
        if left_out > 0 {
            output.notify(
                NoticeKind::ResultIncomplete,
                &format!("{left_out} symlink(s) are left out, because they lead out of the copy"),
            );
        }
        output.note(&format!("copied {files} file(s) to {}", place.display()));
    });
    landing.finish(reported, output).map(|()| 0)
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Copied {
    files: u64,
    left_out: u64,
}

/// Unpacks an archive of `@inspect`, whose top gets this name.
fn unpack(archive: impl Read, landing: &Landing, top: &Path) -> Result<Copied, Error> {
    let (mut archive, mut copied, mut buffer) =
        (tar::Archive::new(archive), Copied::default(), vec![0; BUFFER_BYTES]);
    for member in archive.entries().map_err(damaged)? {
        let mut member = member.map_err(damaged)?;
        let (name, kind) = (member.path_bytes().into_owned(), member.header().entry_type());
        let unusable =
            || Error::failed(format!("the task's `{}` cannot be created here", name.escape_ascii()));
        let (path, below) = match name.strip_prefix(TOP).ok_or_else(unusable)? {
            [] if kind.is_dir() || (kind.is_file() && top.file_name().is_some()) => (top.to_owned(), &[][..]),
            [b'/', below @ ..] => (top.join(plain_path(below).ok_or_else(unusable)?), below),
            _ => return Err(unusable()),
        };
        match kind {
            EntryType::Directory => landing.create_directory(&path)?,
            EntryType::Symlink => {
                match member.link_name_bytes().filter(|target| link_stays_inside(below, target)) {
                    Some(target) => {
                        landing.land_link(&path, &path_of(target.into_owned()).ok_or_else(unusable)?)?
                    }
                    None => copied.left_out += 1,
                }
            }
            EntryType::Regular => {
                let executable = member.header().mode().map_err(damaged)? & 0o100 != 0;
                land_member(&mut member, &mut buffer, landing, &path, executable)?;
                copied.files += 1;
            }
            _ => return Err(unusable()),
        }
    }
    // The program's exit status follows the padding of the archive.
    drop(std::io::copy(&mut archive.into_inner(), &mut std::io::sink()));
    Ok(copied)
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn copy_writes_nothing_outside_of_its_destination() {
        let (link, file) = (EntryType::Symlink, EntryType::Regular);
        for (kind, name, target, expected) in [
            (file, "top/../beside", "", None),
            (file, "top//beside", "", None),
            (file, "beside", "", None),
            (link, "top", "beside", None),
            (EntryType::Link, "top/a", "beside", None),
            (link, "top/a", "../beside", Some(Copied { files: 0, left_out: 1 })),
            (file, "top/mine/a", "", Some(Copied { files: 1, left_out: 0 })),
        ] {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(kind);
            header.set_mode(0o644);
            header.set_size(0);
            header.set_link_name_literal(target).unwrap();
            header.set_cksum();
            let (directory, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
            std::fs::create_dir(directory.path().join("copy")).unwrap();
            std::os::unix::fs::symlink(outside.path(), directory.path().join("copy/mine")).unwrap();
            let copied =
                unpack(&header.as_bytes()[..], &Landing::temporary(directory.path()), Path::new("copy"));
            assert_eq!(copied.ok(), expected, "{name}");
            assert!(!directory.path().join("beside").exists(), "{name}");
            assert_eq!(outside.path().read_dir().unwrap().count(), 0, "{name}");
        }
    }
}
