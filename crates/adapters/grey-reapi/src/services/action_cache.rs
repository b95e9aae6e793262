//! The service `ActionCache`. A lookup derives the task from the action, so no client chooses the key of a proved result.

use bazel_remote_apis::build::bazel::remote::execution::v2::action_cache_server::ActionCache;
use bazel_remote_apis::build::bazel::remote::execution::v2::{
    ActionResult, GetActionResultRequest, Tree, UpdateActionResultRequest,
};
use grey_api::{UnprovedRequest, UnprovedResult, calls};
use grey_directory::Blob;
use prost::Message;
use tonic::{Code, Request, Response, Status};

use super::{Answer, Services};
use crate::action::Action;
use crate::caller::Caller;
use crate::digest::{self, check_function, named};
use crate::input_root::files_of;
use crate::outputs::action_result;
use crate::status::{Result, missing};

/// The most blobs that an error names in the trailers of a call, for which clients allow 8 KiB.
const MAX_NAMED: usize = 32;

async fn proved(caller: &Caller, action: Blob) -> Result<ActionResult> {
    let action = Action::read(caller, action).await?;
    let result =
        caller.call(calls::look_up_task(&action.task(caller).await?).tenant(caller.tenant())).await?;
    action_result(caller, &action, &result).await
}

/// The blobs that a client's result names. Fails unless all are stored.
async fn stored_blobs(caller: &Caller, result: &ActionResult) -> Result<Vec<Blob>> {
    let streams = result.stdout_digest.iter().chain(&result.stderr_digest).map(Some);
    let files = result.output_files.iter().map(|file| file.digest.as_ref());
    let mut blobs = streams.chain(files).map(named).collect::<Result<Vec<Blob>>>()?;
    for directory in &result.output_directories {
        let blob = named(directory.tree_digest.as_ref())?;
        let tree: Tree = caller.message(blob).await?.ok_or_else(|| missing([blob]))?;
        blobs.extend(files_of(tree.root.iter().chain(&tree.children))?.into_iter().chain([blob]));
    }
    match caller.missing(&blobs).await? {
        absent if absent.is_empty() => Ok(blobs.into_iter().filter(|blob| blob.size_bytes > 0).collect()),
        absent => Err(missing(absent.into_iter().take(MAX_NAMED))),
    }
}

fn marked(mut result: ActionResult, UnprovedResult { job, submitter, .. }: &UnprovedResult) -> ActionResult {
    result.execution_metadata.get_or_insert_default().worker =
        format!("unproved, from {submitter} (job {job})");
    result
}

fn unproved_key(caller: &Caller, action: Blob) -> String {
    let named = caller.cache_name().map(|name| Blob::of(format!("{name}/{}", action.digest).as_bytes()));
    named.unwrap_or(action).digest.to_string()
}

async fn unproved(caller: &Caller, action: Blob) -> Result<ActionResult> {
    let entry = caller
        .call(calls::get_unproved_result(&unproved_key(caller, action)).tenant(caller.tenant()))
        .await?;
    let value = digest::blob(&entry.value.digest, entry.value.size_bytes)?;
    let result = caller.message(value).await?.ok_or_else(|| missing([value]))?;
    stored_blobs(caller, &result).await.map(|_| marked(result, &entry))
}

#[tonic::async_trait]
impl ActionCache for Services {
    async fn get_action_result(&self, request: Request<GetActionResultRequest>) -> Answer<ActionResult> {
        let (caller, request) = Caller::of(request, |request| &request.instance_name).await?;
        check_function(request.digest_function)?;
        let action = named(request.action_digest.as_ref())?;
        let is_absent = |status: &Status| matches!(status.code(), Code::NotFound | Code::FailedPrecondition);
        let found = match proved(&caller, action).await {
            // A client may have run an action that Grey cannot run, and a reader cannot store the trees of a result.
            Err(status)
                if is_absent(&status)
                    || matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied) =>
            {
                unproved(&caller, action).await
            }
            found => found,
        };
        found.map(Response::new).map_err(|status| {
            if is_absent(&status) { Status::not_found("the action has no result") } else { status }
        })
    }

    async fn update_action_result(
        &self,
        request: Request<UpdateActionResultRequest>,
    ) -> Answer<ActionResult> {
        let (caller, request) = Caller::of(request, |request| &request.instance_name).await?;
        check_function(request.digest_function)?;
        let action = named(request.action_digest.as_ref())?;
        let mut result =
            request.action_result.ok_or_else(|| Status::invalid_argument("the result is missing"))?;
        let blobs = stored_blobs(&caller, &result).await?.into_iter().map(digest::request).collect();
        // The empty blob is never stored.
        result.execution_metadata.get_or_insert_default();
        let content = result.encode_to_vec();
        let value = Blob::of(&content);
        caller.write(value, content.into()).await?;
        let entry = UnprovedRequest { value: digest::request(value), blobs };
        let store = calls::set_unproved_result(&unproved_key(&caller, action), &entry);
        let stored = caller.call(store.tenant(caller.tenant())).await?;
        Ok(Response::new(marked(result, &stored)))
    }
}
