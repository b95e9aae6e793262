//! The limits of messages. Their entries are counted before they are decoded, because 2 bytes can become 144.

use bazel_remote_apis::build::bazel::remote::execution::v2::{
    Action, ActionResult, Command, Directory, Tree,
};
use grey_directory::{MAX_ENTRIES, MAX_FILES};
use tonic::Status;

use crate::status::Result;

/// The memory of an entry beside its texts, in a list that grows by doubling.
pub(crate) const ENTRY_BYTES: usize = 384;
/// The most bytes of the messages of a tree, and of its paths: enough for 1,000,000 files.
pub(crate) const MAX_TREE_BYTES: u64 = 256 << 20;
/// The limit of gRPC.
pub(crate) const MAX_CALL_BYTES: usize = 4 << 20;
/// More digests than fit into a call.
const MAX_CALL_ENTRIES: u64 = 100_000;

/// The fields of a message that are lists or contain some, by their numbers.
type Shape = &'static [(u64, Field)];

enum Field {
    One(Shape),
    Repeated(Shape),
    /// Numbers, of which each byte can be one.
    Packed,
}

use Field::{One, Packed, Repeated};

const LIST: Field = Repeated(&[]);
/// `Platform` and `NodeProperties`.
const PROPERTIES: Field = One(&[(1, LIST)]);
const SYMLINKS: Field = Repeated(&[(4, PROPERTIES)]);
const DIRECTORY: Shape = &[(1, Repeated(&[(6, PROPERTIES)])), (2, LIST), (3, SYMLINKS), (5, PROPERTIES)];
const RESULT: Shape = &[
    (2, Repeated(&[(7, PROPERTIES)])),
    (3, LIST),
    (9, One(&[(11, LIST)])),
    (10, SYMLINKS),
    (11, SYMLINKS),
    (12, SYMLINKS),
];

/// The limits of one kind of message.
pub(crate) struct Bounds {
    pub(crate) name: &'static str,
    pub(crate) max_bytes: u64,
    max_entries: u64,
    shape: Shape,
}

/// A message that clients store as a blob.
pub(crate) trait Bounded: prost::Message + Default + 'static {
    const BOUNDS: Bounds;

    /// The bytes that the use of this message adds by repeating a part of it.
    fn repeated_bytes(&self) -> usize {
        0
    }
}

impl Bounded for Action {
    const BOUNDS: Bounds =
        Bounds { name: "Action", max_bytes: 1 << 20, max_entries: 1_024, shape: &[(10, PROPERTIES)] };
}

impl Bounded for Command {
    const BOUNDS: Bounds = Bounds {
        name: "Command",
        max_bytes: 4 << 20,
        max_entries: 250_000,
        shape: &[(1, LIST), (2, LIST), (3, LIST), (4, LIST), (5, PROPERTIES), (7, LIST), (8, LIST)],
    };

    /// The path of each output begins with the working directory.
    #[expect(deprecated, reason = "clients of version 2.0 send only these fields")]
    fn repeated_bytes(&self) -> usize {
        let outputs = self.output_paths.len() + self.output_files.len() + self.output_directories.len();
        outputs.saturating_mul(self.working_directory.len())
    }
}

impl Bounded for Directory {
    const BOUNDS: Bounds =
        Bounds { name: "Directory", max_bytes: MAX_TREE_BYTES, max_entries: MAX_FILES, shape: DIRECTORY };
}

impl Bounded for Tree {
    const BOUNDS: Bounds = Bounds {
        name: "Tree",
        max_bytes: MAX_TREE_BYTES,
        max_entries: MAX_ENTRIES,
        shape: &[(1, One(DIRECTORY)), (2, Repeated(DIRECTORY))],
    };
}

impl Bounded for ActionResult {
    const BOUNDS: Bounds = Bounds {
        name: "ActionResult",
        max_bytes: MAX_CALL_BYTES as u64,
        max_entries: MAX_CALL_ENTRIES,
        shape: RESULT,
    };
}

impl Bounds {
    /// The limits for the messages of a method.
    pub(crate) fn of_call(path: &str) -> Bounds {
        let shape: Shape = match path.rsplit('/').next().unwrap_or_default() {
            "Execute" => &[(12, LIST)],
            "GetActionResult" => &[(5, LIST)],
            "UpdateActionResult" => &[(3, One(RESULT))],
            "FindMissingBlobs" | "BatchUpdateBlobs" => &[(2, LIST)],
            "BatchReadBlobs" => &[(2, LIST), (3, Packed)],
            "SpliceBlob" | "RegisterChunkMapping" => &[(3, LIST)],
            _ => &[],
        };
        Bounds { name: "request", max_bytes: MAX_CALL_BYTES as u64, max_entries: MAX_CALL_ENTRIES, shape }
    }

    /// The memory of the entries of an encoded message, if they are within the limit.
    pub(crate) fn entries_bytes(&self, message: &[u8]) -> Result<usize> {
        let (Bounds { name, max_entries, shape, .. }, mut entries) = (self, 0);
        match count(message, shape, *max_entries, &mut entries) {
            Some(()) => Ok(entries as usize * ENTRY_BYTES),
            None if entries > *max_entries => Err(Status::invalid_argument(format!(
                "the {name} has more than {max_entries} entries in its lists; divide it"
            ))),
            None => {
                Err(Status::invalid_argument(format!("the {name} is not a valid Protocol Buffers message")))
            }
        }
    }
}

pub(crate) fn varint(rest: &mut &[u8]) -> Option<u64> {
    let (mut number, mut shift) = (0, 0);
    while let ([byte, after @ ..], ..64) = (*rest, shift) {
        *rest = after;
        number |= u64::from(*byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
    None
}

/// Adds the entries of a message. `None` if it is malformed, or as soon as they are more than `most`.
fn count(mut rest: &[u8], shape: Shape, most: u64, entries: &mut u64) -> Option<()> {
    while !shape.is_empty() && !rest.is_empty() {
        let key = varint(&mut rest)?;
        let length = match key & 7 {
            0 => varint(&mut rest).map(|_| 0)?,
            1 => 8,
            2 => varint(&mut rest)?,
            5 => 4,
            // Version 3 of Protocol Buffers has no groups.
            _ => return None,
        };
        let content = rest.split_off(..usize::try_from(length).ok()?)?;
        let (added, inner): (u64, Shape) = match shape.iter().find(|(number, _)| *number == key >> 3) {
            Some((_, One(inner))) => (0, *inner),
            Some((_, Repeated(inner))) => (1, *inner),
            Some((_, Packed)) => (length.max(1), &[]),
            None => continue,
        };
        *entries += added;
        if *entries > most {
            return None;
        }
        count(content, inner, most, entries)?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use bazel_remote_apis::build::bazel::remote::execution::v2::*;
    use bazel_remote_apis::google::bytestream::{QueryWriteStatusRequest, ReadRequest, WriteRequest};
    use prost::Message;

    use super::{Bounded, Bounds, ENTRY_BYTES};

    /// Finds the lists below a path of fields by asking the decoder: only a list keeps both of 2 equal fields. So a new
    /// list in the API fails this test until it is counted.
    fn compare<T: Message + Default>(bounds: &Bounds, path: &[u8]) {
        let field = |number: u8, content: &[u8]| {
            let mut bytes = Vec::new();
            prost::encode_length_delimiter((usize::from(number) << 3) | 2, &mut bytes).unwrap();
            [&bytes[..], &[content.len() as u8], content].concat()
        };
        let inside =
            |content: Vec<u8>| path.iter().rfold(content, |content, number| field(*number, &content));
        let decoded_bytes = |bytes: &[u8]| T::decode(bytes).ok().map(|message| message.encoded_len());
        for number in 1..32 {
            let [once, twice] = [1, 2].map(|times| inside(field(number, &[]).repeat(times)));
            if decoded_bytes(&twice) > decoded_bytes(&once) {
                let [once, twice] = [&once, &twice].map(|bytes| bounds.entries_bytes(bytes).unwrap());
                assert_eq!(twice - once, ENTRY_BYTES, "{} {path:?} {number}", std::any::type_name::<T>());
            }
            // A text can have a zero, and a message cannot begin with one.
            if decoded_bytes(&once).is_some() && decoded_bytes(&inside(field(number, &[0]))).is_none() {
                compare::<T>(bounds, &[path, &[number]].concat());
            }
        }
    }

    #[test]
    fn every_list_that_the_decoder_knows_is_counted() {
        macro_rules! compare {
            ($($stored:ident)*; $($request:ident)*) => {
                $(compare::<$stored>(&$stored::BOUNDS, &[]);)*
                $(compare::<$request>(&Bounds::of_call(stringify!($request).trim_end_matches("Request")), &[]);)*
            };
        }
        compare! {
            Action Command Directory Tree ActionResult;
            ExecuteRequest WaitExecutionRequest GetActionResultRequest UpdateActionResultRequest GetTreeRequest
            FindMissingBlobsRequest BatchUpdateBlobsRequest BatchReadBlobsRequest SplitBlobRequest SpliceBlobRequest
            GetChunkMappingRequest RegisterChunkMappingRequest GetCapabilitiesRequest ReadRequest WriteRequest
            QueryWriteStatusRequest
        }
    }

    #[test]
    fn count_ends_at_the_limit_and_at_a_malformed_field() {
        let action = |properties| Action::BOUNDS.entries_bytes(&[0x52, 2, 0x0a, 0].repeat(properties));
        assert_eq!(action(1_024).unwrap(), 1_024 * ENTRY_BYTES);
        assert!(action(1_025).unwrap_err().message().contains("more than 1024 entries"));
        for wrong in [&[0x52, 1][..], &[0x52], &[0x0b], &[0xff; 11]] {
            assert!(Action::BOUNDS.entries_bytes(wrong).unwrap_err().message().contains("not a valid"));
        }
    }
}
