//! The service `Capabilities`.

use bazel_remote_apis::build::bazel::remote::execution::v2::capabilities_server::Capabilities;
use bazel_remote_apis::build::bazel::remote::execution::v2::priority_capabilities::PriorityRange;
use bazel_remote_apis::build::bazel::remote::execution::v2::{
    ActionCacheUpdateCapabilities, CacheCapabilities, ExecutionCapabilities, GetCapabilitiesRequest,
    PriorityCapabilities, ServerCapabilities, compressor, digest_function, symlink_absolute_path_strategy,
};
use bazel_remote_apis::build::bazel::semver::SemVer;
use grey_api::{Right, Role, calls};
use tonic::{Request, Response};

use super::{Answer, MAX_BATCH_BYTES, Services, USUAL_PRIORITY};
use crate::caller::Caller;

#[tonic::async_trait]
impl Capabilities for Services {
    async fn get_capabilities(&self, request: Request<GetCapabilitiesRequest>) -> Answer<ServerCapabilities> {
        let (caller, _) = Caller::of(request, |request| &request.instance_name).await?;
        let settings = caller.call(calls::get_cache_settings().tenant(caller.tenant())).await?;
        // The owner of a local cluster has no role.
        let role = caller.call(calls::get_identity()).await?.role.parse::<Role>().ok();
        let may_write = role.is_none_or(|role| role.may(Right::ChangeWork));
        let (sha256, version) = (digest_function::Value::Sha256.into(), |minor| {
            Some(SemVer { major: 2, minor, ..SemVer::default() })
        });
        let priorities = vec![PriorityRange {
            min_priority: USUAL_PRIORITY - i32::from(u8::MAX),
            max_priority: USUAL_PRIORITY,
        }];
        Ok(Response::new(ServerCapabilities {
            cache_capabilities: Some(CacheCapabilities {
                digest_functions: vec![sha256],
                action_cache_update_capabilities: Some(ActionCacheUpdateCapabilities {
                    update_enabled: settings.unproved && may_write,
                }),
                max_batch_total_size_bytes: MAX_BATCH_BYTES as i64,
                max_cas_blob_size_bytes: grey_request::limits::OUTPUT_LIMIT_BYTES as i64,
                symlink_absolute_path_strategy: symlink_absolute_path_strategy::Value::Allowed.into(),
                supported_compressors: vec![compressor::Value::Zstd.into()],
                supported_batch_update_compressors: vec![compressor::Value::Zstd.into()],
                ..CacheCapabilities::default()
            }),
            execution_capabilities: Some(ExecutionCapabilities {
                digest_function: sha256,
                digest_functions: vec![sha256],
                exec_enabled: may_write,
                execution_priority_capabilities: Some(PriorityCapabilities { priorities }),
                supported_node_properties: Vec::new(),
            }),
            deprecated_api_version: None,
            low_api_version: version(0),
            high_api_version: version(3),
        }))
    }
}
