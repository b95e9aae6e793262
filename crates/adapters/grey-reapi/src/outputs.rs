//! The result of a task, as the result of its action.

use std::collections::BTreeSet;

use bazel_remote_apis::build::bazel::remote::execution::v2::command::OutputDirectoryFormat;
use bazel_remote_apis::build::bazel::remote::execution::v2::{
    ActionResult, Digest, Directory, DirectoryNode, ExecutedActionMetadata, FileNode, OutputDirectory,
    OutputFile, OutputSymlink, SymlinkNode, Tree,
};
use bazel_remote_apis::google::protobuf::Timestamp;
use grey_api::{OutputBlobs, OutputEntry, TaskResult, calls};
use grey_directory::{Blob, walk_order};
use prost::Message;
use tonic::Status;

use crate::action::Action;
use crate::bounds::ENTRY_BYTES;
use crate::caller::Caller;
use crate::digest::digest;
use crate::status::Result;

fn stated(hash: &str, size_bytes: u64) -> Option<Digest> {
    Some(Digest { hash: hash.to_owned(), size_bytes: size_bytes.try_into().ok()? })
}

fn encoded(message: &impl Message) -> (Blob, Vec<u8>) {
    let bytes = message.encode_to_vec();
    (Blob::of(&bytes), bytes)
}

/// The different directories with these entries, each before those in it. The entries are in the order of a walk.
fn directories<'a>(entries: impl Iterator<Item = (&'a str, &'a OutputEntry)>) -> Vec<Directory> {
    let (mut open, mut closed, mut seen) = (vec![("", Directory::default())], Vec::new(), BTreeSet::new());
    let mut close_below = |open: &mut Vec<(&str, Directory)>, depth: usize| {
        while open.len() > depth
            && let Some((name, directory)) = open.pop()
        {
            let (blob, _) = encoded(&directory);
            if let Some((_, above)) = open.last_mut() {
                above.directories.push(DirectoryNode { name: name.to_owned(), digest: Some(digest(blob)) });
            }
            closed.extend(seen.insert(blob).then_some(directory));
        }
    };
    for (path, entry) in entries {
        let mut names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
        let name =
            names.pop_if(|_| entry.file.is_some() || entry.link.is_some()).unwrap_or_default().to_owned();
        let shared = open.iter().skip(1).zip(&names).take_while(|((open, _), name)| open == *name).count();
        close_below(&mut open, shared + 1);
        open.extend(names.into_iter().skip(shared).map(|name| (name, Directory::default())));
        let Some((_, directory)) = open.last_mut() else { continue };
        if let Some(file) = &entry.file {
            let digest = stated(&file.digest, file.size_bytes);
            directory.files.push(FileNode {
                name,
                digest,
                is_executable: entry.executable,
                node_properties: None,
            });
        } else if let Some(target) = entry.link.clone() {
            directory.symlinks.push(SymlinkNode { name, target, node_properties: None });
        }
    }
    close_below(&mut open, 0);
    closed.reverse();
    closed
}

/// The memory of some entries, or of their messages.
fn memory_of<'a>(entries: impl Iterator<Item = &'a OutputEntry>) -> usize {
    entries
        .map(|entry| ENTRY_BYTES + 2 * (entry.path.len() + entry.link.as_ref().map_or(0, String::len)))
        .sum()
}

fn metadata(result: &TaskResult) -> ExecutedActionMetadata {
    let time = |after_us: u64| {
        let at_us = result.started_at_ms.saturating_mul(1_000).saturating_add(after_us);
        Some(Timestamp { seconds: (at_us / 1_000_000) as i64, nanos: (at_us % 1_000_000 * 1_000) as i32 })
    };
    ExecutedActionMetadata {
        worker: format!("{} (task {})", result.node.as_ref().unwrap_or(&result.worker), result.task),
        worker_start_timestamp: time(0),
        execution_start_timestamp: time(0),
        execution_completed_timestamp: time(result.duration_us),
        worker_completed_timestamp: time(result.duration_us),
        ..ExecutedActionMetadata::default()
    }
}

/// The result of an action. Every blob that it names is stored, and stays; otherwise this fails with `NOT_FOUND`.
pub(crate) async fn action_result(
    caller: &Caller,
    action: &Action,
    result: &TaskResult,
) -> Result<ActionResult> {
    let OutputBlobs { entries } = caller.call(calls::keep_outputs_as_blobs(&result.task)).await?;
    caller.take(memory_of(entries.iter()))?;
    let mut found = ActionResult {
        exit_code: result.exit_code.into(),
        stdout_digest: stated(&result.stdout.digest, result.stdout.size_bytes),
        stderr_digest: stated(&result.stderr.digest, result.stderr.size_bytes),
        execution_metadata: Some(metadata(result)),
        ..ActionResult::default()
    };
    let mut messages = Vec::new();
    for path in action.outputs() {
        let top = action.below_root(path)?;
        let first =
            entries.partition_point(|entry| walk_order(entry.path.as_bytes(), top.as_bytes()).is_lt());
        let inside = entries.iter().skip(first).map_while(|entry| {
            let rest = entry.path.strip_prefix(&top)?;
            (top.is_empty() || rest.is_empty() || rest.starts_with('/')).then_some((rest, entry))
        });
        let (must_be_directory, path) = (action.must_be_directory(path), path.clone());
        match inside.clone().next() {
            None if !top.is_empty() => {}
            #[expect(deprecated, reason = "clients of version 2.0 read only these fields")]
            Some(("", OutputEntry { link: Some(target), .. })) => {
                let link = OutputSymlink { path, target: target.clone(), node_properties: None };
                found
                    .output_directory_symlinks
                    .extend((must_be_directory == Some(true)).then(|| link.clone()));
                found.output_file_symlinks.extend((must_be_directory == Some(false)).then(|| link.clone()));
                found.output_symlinks.push(link);
            }
            first
                if must_be_directory
                    == Some(matches!(first, Some(("", OutputEntry { file: Some(_), .. })))) =>
            {
                return Err(Status::failed_precondition(format!(
                    "the output `{path}` is not of the declared kind"
                )));
            }
            Some(("", OutputEntry { file: Some(file), executable, .. })) => {
                let digest = stated(&file.digest, file.size_bytes);
                found.output_files.push(OutputFile {
                    path,
                    digest,
                    is_executable: *executable,
                    ..OutputFile::default()
                });
            }
            _ => {
                // Outputs can contain each other, and each gets its own messages.
                caller.take(memory_of(inside.clone().map(|(_, entry)| entry)))?;
                let all = directories(inside);
                let is_wanted_apart =
                    action.command.output_directory_format() != OutputDirectoryFormat::TreeOnly;
                let apart: Vec<_> = all.iter().filter(|_| is_wanted_apart).map(encoded).collect();
                let mut all = all.into_iter();
                let tree = encoded(&Tree { root: all.next(), children: all.collect() });
                found.output_directories.push(OutputDirectory {
                    path,
                    tree_digest: Some(digest(tree.0)),
                    is_topologically_sorted: true,
                    root_directory_digest: apart.first().map(|(root, _)| digest(*root)),
                });
                messages.extend(apart.into_iter().chain([tree]));
            }
        }
    }
    caller.provide(messages).await.map(|()| found)
}
