//! Every call between nodes, tried by every kind of node. The list comes from the schema, and so do the callers that
//! each call names, so that a new call cannot be forgotten.

use std::time::Duration;

use bytes::{Buf, BufMut};
use grey_proof::Digest;
use grey_testkit::channel::connect;
use grey_trust::IdentityHandle;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Status};

const SCHEMA: &str = include_str!("../../crates/node/grey-wire/proto/grey/node/v1/node.proto");
/// A call that waits for more messages has accepted its caller.
const ACCEPTED_AFTER: Duration = Duration::from_secs(2);

/// The callers of a call, as its comment in the schema says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    Anybody,
    Nodes,
    Servers,
    Workers,
}

/// The phrases by which comments in the schema name the callers.
const PHRASES: [(&str, Callers); 6] = [
    ("Needs no certificate", Callers::Anybody),
    ("Every node", Callers::Nodes),
    ("Workers only", Callers::Workers),
    ("Servers only", Callers::Servers),
    ("Only for servers", Callers::Servers),
    ("Only for the leader", Callers::Servers),
];

/// The name and the callers of each call.
pub fn calls() -> Vec<(&'static str, Callers)> {
    let (mut comment, mut calls) = (String::new(), Vec::new());
    for line in SCHEMA.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("//") {
            comment.push_str(text);
        } else if let Some(call) = line.strip_prefix("rpc ") {
            let named = PHRASES.iter().find(|(phrase, _)| comment.contains(phrase));
            let (_, callers) = named.unwrap_or_else(|| panic!("the schema does not say who may call {call}"));
            calls.push((call.split('(').next().unwrap(), *callers));
            comment.clear();
        } else {
            comment.clear();
        }
    }
    calls
}

/// Messages as bytes. Every call accepts an empty one as a message without values.
#[derive(Default)]
struct Raw;

impl Codec for Raw {
    type Encode = ();
    type Decode = ();
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = ();
    type Error = Status;

    fn encode(&mut self, (): (), buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&[]);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        buffer.advance(buffer.remaining());
        Ok(Some(()))
    }
}

/// Whether a server lets a node make a call. It may still refuse the empty message.
pub async fn is_let_in(server: (Digest, &str), identity: Option<&IdentityHandle>, call: &str) -> bool {
    let mut client = tonic::client::Grpc::new(connect(server, identity).await.unwrap());
    client.ready().await.unwrap();
    let path: PathAndQuery = format!("/grey.node.v1.NodePlane/{call}").parse().unwrap();
    let asked = async {
        let messages = futures_util::stream::iter([()]);
        let mut answers = client.streaming(Request::new(messages), path, Raw).await?.into_inner();
        answers.message().await
    };
    match tokio::time::timeout(ACCEPTED_AFTER, asked).await {
        Ok(Err(status)) => {
            let ours = [Code::Unimplemented, Code::Unknown].contains(&status.code());
            assert!(!ours, "{call} did not reach its handler: {status}");
            !matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        }
        Ok(Ok(_)) | Err(_) => true,
    }
}
