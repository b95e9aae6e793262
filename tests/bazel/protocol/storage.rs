//! Builds under a storage quota, and the files of deleted actions.

use super::*;
use grey_testkit::RunsGrey;

/// A submitter of the new tenant `bio`.
fn limited(dev: &Dev, quota: &str) -> Client {
    dev.home.json(&["tenant", "create", "bio", "--max-storage", quota]);
    let token = dev.home.grey(&["token", "create", "bio", "--role", "submitter", "-t", "bio"]).text;
    Client { token: token.trim().to_owned(), ..Client::of(dev) }
}

fn stored(dev: &Dev, kind: &str) -> u64 {
    dev.home.json(&["tenant", "show", "bio"])["stored"][kind].as_u64().unwrap()
}

fn resource(digest: &Digest) -> String {
    format!("blobs/{}/{}", digest.hash, digest.size_bytes)
}

fn root_with(digest: Option<Digest>) -> Directory {
    Directory {
        files: vec![FileNode { name: "in".to_owned(), digest, ..Default::default() }],
        ..Default::default()
    }
}

#[tokio::test]
async fn writes_and_batches_stay_within_the_quota() {
    let dev = Dev::start();
    let client = limited(&dev, "3MiB");
    for (byte, expected) in [(1, Ok(())), (2, Err(Code::ResourceExhausted)), (1, Ok(()))] {
        let data = vec![byte; 2 << 20];
        let resource_name = format!("uploads/u/{}", resource(&digest(&data)));
        let write =
            tokio_stream::once(WriteRequest { resource_name, write_offset: 0, finish_write: true, data });
        assert_eq!(
            answer(ByteStreamClient::new(client.channel.clone()).write(client.call(write)).await).map(drop),
            expected
        );
    }
    client.put(&vec![3; 1 << 20]).await;
    // A blob that the tenant has needs no room.
    client.put(&vec![1; 2 << 20]).await;
    assert_eq!(client.put_as(digest(b"1"), b"1").await, Code::ResourceExhausted);
    assert_eq!((stored(&dev, "inputs_bytes"), stored(&dev, "unused_uploads_bytes")), (3 << 20, 3 << 20));
}

#[tokio::test]
async fn actions_share_a_small_quota_and_a_large_output_counts_once() {
    let dev = Dev::start();
    let (client, started) = (limited(&dev, "1GiB"), dev.home.path("started"));
    let mut running = Vec::new();
    for number in 0..6 {
        let text = format!(
            "echo >>{started:?}; until [ $(wc -l <{started:?}) = 6 ]; do sleep 0.1; done; echo {number} >o"
        );
        let action = client.action(&script(&text, &["o"]), &Directory::default(), Some(("cpu", "10m"))).await;
        running.push(client.start(&action).await.unwrap());
    }
    wait_until("all run at once", || std::fs::read(&started).is_ok_and(|lines| lines.len() == 6));
    for operations in running {
        assert_eq!(ending(operations).await.result.unwrap().output_files.len(), 1);
    }
    // This output exceeds the first limit of 2 MiB. A client that connects again gets the same second run.
    let large = script("head -c 3000000 /dev/urandom >o", &["o"]);
    let mut operations =
        client.start(&client.action(&large, &Directory::default(), None).await).await.unwrap();
    let name = operations.message().await.unwrap().unwrap().name;
    let files = ending(operations).await.result.unwrap().output_files;
    assert_eq!(ending(client.wait(name).await).await.result.unwrap().output_files, files);
    let reading = client.action(&script("wc -c <in", &[]), &root_with(files[0].digest.clone()), None).await;
    assert_eq!(client.run(&reading).await.result.unwrap().stdout_digest, Some(digest(b"3000000\n")));
    assert!(stored(&dev, "results_bytes") == 3_000_000 && stored(&dev, "inputs_bytes") < 10_000);
    // A limit that the action names does not grow.
    let fixed = client.action(&large, &Directory::default(), Some(("output_limit", "1MiB"))).await;
    assert_eq!(client.run(&fixed).await.status.unwrap().code, Code::FailedPrecondition as i32);
}

#[tokio::test]
async fn no_call_returns_the_files_of_a_deleted_action() {
    let dev = Dev::start();
    for (client, job) in [(limited(&dev, "1GiB"), "j1"), (Client::of(&dev), "j2")] {
        let input = client.put(b"secret").await;
        let command =
            script("tr a-z A-Z <in; seq 3000 >&2; seq 4000 >large; seq 3 >small", &["large", "small"]);
        let action = client.action(&command, &root_with(input.clone()), None).await;
        let ActionResult { stdout_digest, stderr_digest, output_files, .. } =
            client.run(&action).await.result.unwrap();
        let mut files = Vec::new();
        for digest in
            [&input, &stdout_digest, &stderr_digest, &output_files[0].digest, &output_files[1].digest]
        {
            files.push(client.get(digest).await.unwrap());
        }
        dev.home.json(&["job", "delete", job]);
        assert_eq!(client.cached(&action).await, Err(Code::NotFound));
        for file in &files {
            let read =
                client.call(ReadRequest { resource_name: resource(&digest(file)), ..Default::default() });
            assert_eq!(
                answer(ByteStreamClient::new(client.channel.clone()).read(read).await).err(),
                Some(Code::NotFound)
            );
            assert_eq!(
                (client.get(&Some(digest(file))).await, client.has(file).await),
                (Err(Code::NotFound), false)
            );
        }
    }
}
