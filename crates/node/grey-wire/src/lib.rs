//! The node plane's schema (`proto/grey/node/v1/node.proto`), and conversions between its messages and Grey's own
//! types.
//!
//! Decoding is total: bytes of any content yield a message or a [`WireError`].

mod bounded;
mod convert;
mod error;
#[allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::too_many_lines,
    reason = "generated from the schema, which has the documentation"
)]
mod generated {
    include!("../proto/grey/node/v1/node.rs");
}

pub use convert::{
    check_hello, decode_digest, decode_directory, decode_from_worker, decode_gather, decode_report_v2,
    decode_stage, decode_to_worker, decode_version, encode_directory, encode_from_worker, encode_stage,
    encode_to_worker, hello,
};
pub use error::WireError;
pub use generated::node_plane_client::NodePlaneClient;
pub use generated::node_plane_server::{NodePlane, NodePlaneServer};
pub use generated::{
    AuthorityReply, AuthorityRequest, BlobBatch, BlobDigests, BlobPiece, BlobScan, CheckFiles, CheckRequest,
    CosignReply, CosignRequest, ExecPiece, ExecRequest, FetchBlobRequest, GatherReply, GatherRequest,
    GatheredFile, HealthReply, HealthRequest, Hello, JoinMessage, KeepAuthorityReply, KeepAuthorityRequest,
    NamedSecretsKeyRequest, NodeTrouble, PartAddress, ReadPartRequest, ReceiptsReply, ReceiptsRequest,
    RelayPiece, ReplicateReply, ReplicateRequest, ReportTroublesReply, ReportTroublesRequest, SecretValue,
    SecretsKeyReply, SecretsKeyRequest, SecretsReply, SecretsRequest, ServerAddress, ServersReply,
    ServersRequest, SnapshotRequest, Standing, StandingReply, StandingRequest, StateHash, StateHashesReply,
    StateHashesRequest, StoreBlobReply, StreamPiece, StreamRequest, WorkReply, WorkRequest,
    WorkerAddressesReply, WorkerAddressesRequest, WritePartRequest, replicate_request, work_request,
};

/// The newest version of the messages that this build understands.
pub const VERSION: u32 = 2;
/// The oldest version of the messages that this build understands.
pub const OLDEST_VERSION: u32 = 2;
/// The most bytes of one message.
pub const MESSAGE_BYTES: usize = 256 * 1024 * 1024;
/// The most bytes of one piece of a blob.
pub const PIECE_BYTES: usize = 256 * 1024;
