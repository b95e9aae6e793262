//! Blobs that travel as zstd.

use ruzstd::decoding::FrameDecoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::*;

/// A frame with a window of 2 GiB, and so many blocks of 128 KiB of `a`.
fn repeated(blocks: usize) -> Vec<u8> {
    [&[0x28, 0xb5, 0x2f, 0xfd, 0, 21 << 3][..], &[2, 0, 0x10, b'a'].repeat(blocks), &[1, 0, 0]].concat()
}

fn resource(digest: &Digest) -> String {
    format!("compressed-blobs/zstd/{}/{}", digest.hash, digest.size_bytes)
}

async fn write(client: &Client, digest: &Digest, packed: &[u8]) -> Result<i64, Code> {
    let messages =
        Vec::from_iter((0..).step_by(7_001).zip(packed.chunks(7_001)).map(|(offset, data)| WriteRequest {
            resource_name: format!("a/b/uploads/u/{}", resource(digest)),
            write_offset: offset as i64,
            finish_write: offset + data.len() == packed.len(),
            data: data.to_vec(),
        }));
    let written =
        ByteStreamClient::new(client.channel.clone()).write(client.call(tokio_stream::iter(messages))).await;
    answer(written).map(|written| written.committed_size)
}

#[tokio::test]
async fn compressed_blobs_arrive_whole_and_never_exceed_their_digests() {
    let dev = Dev::start();
    let client = Client::of(&dev);
    let text: Vec<u8> = (0..75_000u32).flat_map(u32::to_le_bytes).collect();
    let skippable = vec![0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 9];
    let packed =
        [repeated(8), skippable, compress_to_vec(&text[..], CompressionLevel::Uncompressed)].concat();
    let content = [vec![b'a'; 1 << 20], text].concat();
    let (whole, huge) = (digest(&content), Digest { size_bytes: 1 << 31, ..digest(b"a") });
    for (digest, wrong) in [
        (&whole, &packed[..packed.len() - 9]),
        (&whole, b"plain"),
        (&whole, &repeated(8)),
        (&digest(b"a"), &repeated(30_000)),
        (&huge, &repeated(1)),
    ] {
        assert_eq!(write(&client, digest, wrong).await, Err(Code::InvalidArgument));
    }
    assert_eq!(write(&client, &whole, &packed).await, Ok(packed.len() as i64));
    assert_eq!(write(&client, &whole, &packed).await, Ok(-1));
    for offset in [0, 1_300_000] {
        let read = client.call(ReadRequest {
            resource_name: resource(&whole),
            read_offset: offset as i64,
            read_limit: 0,
        });
        let pieces = answer(ByteStreamClient::new(client.channel.clone()).read(read).await).unwrap();
        let (frames, mut tail) = (
            pieces.map(|piece| piece.unwrap().data).collect::<Vec<_>>().await.concat(),
            Vec::with_capacity(2 << 20),
        );
        FrameDecoder::new().decode_all_to_vec(&frames, &mut tail).unwrap();
        assert!(tail == content[offset..]);
    }

    for (digest, expected) in [(digest(&content[..128 << 10]), Ok(0)), (huge, Err(Code::InvalidArgument))] {
        let requests = vec![batch_update_blobs_request::Request {
            digest: Some(digest),
            data: repeated(1),
            compressor: compressor::Value::Zstd.into(),
        }];
        let request = client.call(BatchUpdateBlobsRequest { requests, ..Default::default() });
        let batch = answer(Storage::new(client.channel.clone()).batch_update_blobs(request).await);
        assert_eq!(batch.map(|mut batch| batch.responses.remove(0).status.unwrap().code), expected);
    }
}
