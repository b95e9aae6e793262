//! Data sets of tenants: the way of a new version into the log, and the answers about stored ones.

mod of_result;
mod packing;

use std::cmp::Reverse;
use std::sync::Arc;

use grey_api::{DataAdded, DataRequest, DirectoryRequest, ErrorCode, InputRequest, Problem};
use grey_core::{
    AddData, Answer, BlobReference, Command, DataContent, DataVersion, DeleteData, DirectoryReference,
    InputFile, Rejection, State, TenantId, check_data_name, limits,
};
use grey_directory::Kind;
use grey_io::suggest::closest_match;
use grey_node::clock::wall_ms;
use grey_replica::Replica;
use grey_request::{DataName, refuse, rejected};
use packing::Packing;

use crate::auth::{Principal, Submitter};
use crate::node::{LiveState, Node, StoredWork};
use crate::submission::checks::{check_blob, check_index};
use crate::submission::claims;
use crate::submission::ownership::may_delete_data;

/// A version with its number.
pub type Numbered = (u32, Arc<DataVersion>);

/// The files of a new version. The cluster has promised to keep their blobs for longer than a proposal takes.
struct Files {
    directory: DirectoryReference,
    file: Option<InputFile>,
    /// The blobs that the directory's index lists.
    blobs: Vec<BlobReference>,
}

/// A version as the API shows it.
pub fn shown(name: &str, version: u32, content: &DataContent) -> grey_api::DataVersion {
    let DataContent { directory, file, source, added_by, owner: _, added_wall_ms } = content;
    let digest = file.as_ref().map_or(directory.digest, |file| file.blob.digest);
    grey_api::DataVersion {
        name: name.to_owned(),
        version,
        digest: digest.to_string(),
        directory: DirectoryRequest {
            path: String::new(),
            digest: directory.digest.to_string(),
            files: directory.files,
            size_bytes: directory.size_bytes,
            index_digest: directory.index.digest.to_string(),
            index_size_bytes: directory.index.size_bytes,
        },
        file: file.as_ref().map(|file| InputRequest {
            path: file.path.clone(),
            digest: file.blob.digest.to_string(),
            size_bytes: file.blob.size_bytes,
            executable: file.executable,
        }),
        from: if source.is_empty() { None } else { Some(source.clone()) },
        added_by: added_by.clone(),
        added_at_ms: *added_wall_ms,
    }
}

fn latest_of_each(state: &State, tenant: TenantId) -> Vec<(String, Numbered)> {
    let mut latest: Vec<(String, Numbered)> = Vec::new();
    for ((owner, name, number), row) in state.data_from((tenant, String::new(), 0)) {
        if *owner != tenant {
            break;
        }
        latest.pop_if(|(earlier, _)| earlier == name);
        latest.push((name.clone(), (*number, row.clone())));
    }
    latest
}

/// The latest version of each data set of a tenant, by name.
pub async fn list(live: &LiveState, tenant: TenantId) -> Result<Vec<(String, Numbered)>, Problem> {
    live.control.read_linearizable(move |replica: &Replica| latest_of_each(replica.state(), tenant)).await
}

/// The versions that a name stands for, oldest first: one if it has a number, and otherwise all. There is at least one.
pub async fn versions(
    live: &LiveState,
    tenant: TenantId,
    wanted: &DataName,
) -> Result<Vec<Numbered>, Problem> {
    let name = wanted.name.clone();
    let read = move |replica: &Replica| {
        Vec::from_iter(
            replica.state().data_versions(tenant, &name).map(|(number, row)| (number, row.clone())),
        )
    };
    let mut found = live.control.read_linearizable(read).await?;
    let unknown = rejected(&Rejection::UnknownData(wanted.to_string()));
    let Some(latest) = found.last().map(|(number, _)| *number) else {
        let others = list(live, tenant).await?;
        return Err(match closest_match(&wanted.name, others.iter().map(|(name, _)| name.as_str())) {
            Some(near) => unknown.hint(format!("did you mean `{near}`?")),
            None => unknown,
        });
    };
    found.retain(|(number, _)| wanted.version.is_none_or(|wanted| *number == wanted));
    if found.is_empty() {
        let name = &wanted.name;
        return Err(
            unknown.hint(format!("its latest version is {latest}; `grey data list {name}` shows all"))
        );
    }
    Ok(found)
}

/// The version with the name's number, or else the latest one.
pub async fn version(live: &LiveState, tenant: TenantId, wanted: &DataName) -> Result<Numbered, Problem> {
    let found = versions(live, tenant, wanted).await?.pop();
    found.ok_or_else(|| rejected(&Rejection::UnknownData(wanted.to_string())))
}

/// The files that a request names.
async fn files_of(node: &Node, submitter: &Submitter, request: DataRequest) -> Result<Files, Problem> {
    let stored = &node.stored;
    match request {
        DataRequest { from: Some(from), path, directory: None, file: None, .. } => {
            of_result::files(node, submitter, &from, path.as_deref().unwrap_or_default()).await
        }
        DataRequest { directory: Some(directory), file: None, from: None, path: None, .. } => {
            let directory = grey_request::directory(directory)?.content;
            let blobs = check_index(stored, submitter, "directory", directory.index).await?;
            Ok(Files { directory, file: None, blobs })
        }
        DataRequest { file: Some(file), directory: None, from: None, path: None, .. } => {
            let file = grey_request::input(file)?;
            check_blob(stored, submitter.scope, "file", &file.blob.digest, file.blob.size_bytes, None)
                .await?;
            of_file(stored, submitter.id, file).await
        }
        _ => Err(refuse(
            "directory",
            "a data set needs exactly one of `directory`, `file` and `from`, and only `from` takes a `path`",
        )),
    }
}

/// A directory with one file, which stays a blob of its own however small it is, because tasks get it as an input.
async fn of_file(stored: &StoredWork, tenant: TenantId, file: InputFile) -> Result<Files, Problem> {
    if file.path.contains('/') {
        return Err(refuse("file", "the `path` of `file` is its name, without a directory"));
    }
    let mut packing = Packing::new(stored, tenant);
    packing.add(file.path.as_bytes(), Kind::Named { executable: file.executable, blob: file.blob }).await?;
    Ok(Files { file: Some(file), ..packing.finish().await? })
}

/// Makes the files of a request the latest version of a data set.
pub async fn add(node: &Node, submitter: &Submitter, request: DataRequest) -> Result<DataAdded, Problem> {
    check_data_name(&request.name).map_err(|rejection| rejected(&rejection))?;
    node.stored.must_have_room()?;
    let name = request.name.clone();
    let source = Vec::from_iter(request.from.iter().chain(&request.path).map(String::as_str)).join(" ");
    let Files { directory, file, mut blobs } = files_of(node, submitter, request).await?;
    blobs.sort_unstable_by_key(|blob| (Reverse(blob.size_bytes), blob.digest));
    blobs.dedup();
    blobs.insert(0, directory.index);
    let others = blobs.split_off(blobs.len().min(limits::DATA_BLOBS));
    let other_bytes = others.iter().map(|blob| blob.size_bytes).fold(0, u64::saturating_add);
    let content = DataContent {
        directory,
        file,
        source,
        added_by: submitter.name.clone(),
        owner: submitter.person,
        added_wall_ms: wall_ms(),
    };
    let command = AddData { tenant: submitter.id, name: name.clone(), content, blobs, other_bytes };
    match node.live.control.propose(Command::AddData(Box::new(command))).await? {
        Answer::DataAdded { version: number, is_new } => {
            let added = DataName { name, version: Some(number) };
            let (_, row) = version(&node.live, submitter.id, &added).await?;
            Ok(DataAdded { latest: shown(&added.name, number, &row.content), is_new })
        }
        other => Err(Problem::new(ErrorCode::Internal, format!("unexpected answer {other:?}"))),
    }
}

/// Deletes the versions that a name stands for, and returns them.
pub async fn delete(
    stored: &StoredWork,
    principal: &Principal,
    tenant: TenantId,
    wanted: &DataName,
) -> Result<Vec<Numbered>, Problem> {
    let found = versions(&stored.live, tenant, wanted).await?;
    for (number, row) in &found {
        let version = DataName { name: wanted.name.clone(), version: Some(*number) };
        may_delete_data(&stored.live, principal, tenant, &version, &row.content)?;
    }
    // A version that somebody adds meanwhile has a higher number, and stays.
    let first = found.first().map_or(0, |(number, _)| *number);
    let last = found.last().map_or(0, |(number, _)| *number);
    let (_deleting, times) = claims::deleting(stored, tenant).await;
    stored.claims.expire_rows(tenant);
    let command = DeleteData { tenant, name: wanted.name.clone(), first, last, times };
    stored.live.control.propose(Command::DeleteData(command)).await?;
    Ok(found)
}
