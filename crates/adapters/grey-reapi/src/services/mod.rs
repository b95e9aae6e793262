//! The gRPC services.

mod action_cache;
pub(crate) mod build_events;
mod byte_stream;
mod capabilities;
mod execution;
mod storage;

use futures_util::stream::BoxStream;

use crate::status::Result;

/// The most bytes of the blobs of a batch. With their digests, they stay well below gRPC's 4 MiB.
const MAX_BATCH_BYTES: u64 = 2 << 20;
/// The priority of a task whose action has the priority 0. Lower numbers of actions come first.
const USUAL_PRIORITY: i32 = 100;

/// All services. They have no state.
pub(crate) struct Services;

type Answer<T> = Result<tonic::Response<T>>;
type Answers<T> = BoxStream<'static, Result<T>>;
