//! The format and the limits of batches.

use bytes::Bytes;
use grey_api::batch::{BatchError, MAX_BYTES, MAX_FILES, SMALL_BYTES, decode, encode, group};

#[test]
fn groups_have_all_small_files_and_decode_to_them() {
    let sizes = [vec![0; 200], vec![SMALL_BYTES; 9], vec![7, SMALL_BYTES + 1]].concat();
    let files: Vec<Bytes> = sizes.iter().map(|size| vec![1; *size as usize].into()).collect();
    let batches = group(&files, |file| file.len() as u64);
    assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), [128, 76, 4, 2]);
    let decoded: Vec<Bytes> = batches.into_iter().flat_map(|batch| decode(encode(batch)).unwrap()).collect();
    assert!(decoded == files[..210]);
}

#[test]
fn decode_refuses_incomplete_and_large_batches() {
    let batch = encode(&["a".into(), "bc".into()]);
    assert_eq!(batch, "\0\0\0\x01a\0\0\0\x02bc");
    for end in 6..batch.len() {
        assert_eq!(decode(batch.slice(..end)), Err(BatchError::Incomplete(1)));
    }
    for files in [vec![Bytes::new(); MAX_FILES + 1], vec![vec![0; MAX_BYTES as usize].into(), "a".into()]] {
        assert_eq!(decode(encode(&files)), Err(BatchError::TooLarge));
    }
}
