//! Large files between nodes. `tests/hosts/transfers.rs` counts their bytes on real links.

use std::os::unix::fs::FileExt;

use bytes::Bytes;
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

const MIB: usize = 1 << 20;

/// Content in which a shifted range shows.
fn content(mib: usize) -> Vec<u8> {
    b"a period of 17 b.".repeat(mib * MIB / 17)
}

/// Sends content through a task without retries, which adds a line to it.
fn pass_through_a_task(cluster: &TestCluster, content: &[u8]) {
    std::fs::write(cluster.path("input"), content).unwrap();
    let flags = "run --infrastructure-retries 0 --output-limit 20MiB --in input --out o --results r -- sh -c";
    let ran = cluster.grey(&[flags.split(' ').collect(), vec!["(cat input; echo) >$GREY_OUT/o"]].concat());
    assert_eq!(ran.status, 0, "{}", ran.errors);
    assert!(std::fs::read(cluster.path("r/o")).unwrap() == [content, b"\n"].concat());
}

#[test]
fn inputs_outputs_and_snapshots_arrive_although_every_connection_breaks() {
    let cluster = TestCluster::founded_behind_a_switch(2);
    cluster.start_worker("w1");
    cluster.switch().break_after(3);
    pass_through_a_task(&cluster, &content(8));
    assert!(cluster.switch().take_breaks() >= 4);
    cluster.fill_state(4);
    cluster.start_new_server(2, &cluster.token("server"));
    wait_until("the new server has both files, and the time of the input", || {
        cluster.voters() == 2 && cluster.blobs("s2") == 3
    });
    let log = cluster.said("s2");
    assert!(log.contains("initial sync from another server is complete"), "{log}");
}

#[test]
fn upload_is_forwarded_while_it_arrives_and_a_damaged_stripe_is_replaced() {
    let cluster = TestCluster::founded(2);
    cluster.start_new_server(2, &cluster.token("server"));
    wait_until("two servers vote", || cluster.voters() == 2);
    let (runtime, content) = (tokio::runtime::Runtime::new().unwrap(), Bytes::from(content(6)));
    let have_parts = || {
        ["s1", "s2"].map(|server| {
            let mut files = std::fs::read_dir(cluster.path(server).join("blobs/incoming")).unwrap();
            files.any(|file| file.unwrap().metadata().is_ok_and(|facts| facts.len() >= 4 * MIB as u64))
        })
    };
    for is_whole in [false, true] {
        let ((sender, pieces), client) = (tokio::sync::mpsc::channel(2), cluster.client(1));
        let upload = runtime.spawn(async move {
            client.post_pieces("/v1/blobs", "application/octet-stream", pieces, None).await.is_ok()
        });
        sender.try_send(Ok(content.slice(..5 * MIB))).unwrap();
        wait_until("both servers have the start", || have_parts() == [true; 2]);
        let rest =
            is_whole.then(|| content.slice(5 * MIB..)).ok_or(std::io::Error::other("the client gives up"));
        sender.try_send(rest).unwrap();
        drop(sender);
        assert_eq!(runtime.block_on(upload).unwrap(), is_whole);
        wait_until("no start is left", || have_parts() == [false; 2]);
    }
    let name = Digest::of(&content).to_string();
    let copy = cluster.path(&format!("s2/blobs/{}/{name}", &name[..2]));
    // The file's time keeps it from a sweep, and either half may be this server's stripe.
    let damaged = cluster.path("damaged");
    std::fs::copy(&copy, &damaged).unwrap();
    let file = std::fs::File::options().write(true).open(&damaged).unwrap();
    for offset in [MIB, 5 * MIB] {
        file.write_all_at(b"damage", offset as u64).unwrap();
    }
    file.set_modified(copy.metadata().unwrap().modified().unwrap()).unwrap();
    std::fs::rename(damaged, &copy).unwrap();
    cluster.start_worker("w1");
    pass_through_a_task(&cluster, &content);
    assert!(std::fs::read(copy).unwrap() == content, "{}", cluster.said("w1"));
}
