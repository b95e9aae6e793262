//! Small files that travel in batches.

use bytes::Bytes;
use grey_api::{ErrorCode, batch, calls};
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{code, wait_until};
use tokio::runtime::Runtime;

use super::uploads::{client, inputs_bytes, limited_tenant};

const FILES: usize = batch::MAX_FILES + 12;

/// Some files are equal, and the first ones fit into a report.
fn text(letter: char, number: usize) -> String {
    format!("{letter}{}", number.min(FILES - 3)).repeat(number.min(FILES - 3) * 10)
}

#[test]
fn batches_reach_a_majority_survive_damage_and_obey_quota_and_deletion() {
    let (cluster, runtime) = (TestCluster::of_three(), Runtime::new().unwrap());
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    std::fs::create_dir(cluster.path("in")).unwrap();
    for number in 0..FILES {
        std::fs::write(cluster.path(&format!("in/{number:03}")), text('a', number)).unwrap();
    }
    let ran = cluster.grey(&[
        "run",
        "--in",
        "in",
        "--out",
        "*",
        "--results",
        "r",
        "--",
        "sh",
        "-c",
        "sed -i y/a/b/ in/*; chmod +x in/100; mv in/* $GREY_OUT; rmdir in",
    ]);
    assert_eq!(ran.status, 0);
    for number in 0..FILES {
        assert!(
            std::fs::read_to_string(cluster.path(&format!("r/{number:03}"))).unwrap() == text('b', number)
        );
    }
    assert!(rustix::fs::access(cluster.path("r/100"), rustix::fs::Access::EXEC_OK).is_ok());
    let place = |server: &str, content: &str| {
        let name = Digest::of(content.as_bytes()).to_string();
        cluster.path(&format!("{server}/blobs/{}/{name}", &name[..2]))
    };
    let copies =
        |content: &str| ["s1", "s2", "s3"].iter().filter(|server| place(server, content).exists()).count();
    wait_until("each server has the outputs", || (100..FILES).all(|number| copies(&text('b', number)) == 3));
    std::fs::write(place(&super::leader(&cluster).unwrap(), &text('b', 120)), text('c', 120)).unwrap();
    let fetch = |numbers: &str| {
        let answer =
            runtime.block_on(cluster.client(2).call(calls::get_task_output_batch("t1").numbers(numbers)));
        answer.map(|body| batch::decode(body).unwrap()).map_err(|error| code(&error))
    };
    assert!(fetch("120,0,1,130,120").unwrap() == [120, 0, 1, 130, 120].map(|number| text('b', number)));
    assert_eq!(fetch("0,999"), Err(ErrorCode::NotFound));
    assert_eq!(fetch(&["0"; FILES].join(",")), Err(ErrorCode::TooLarge));
    runtime.block_on(cluster.client(1).call(calls::delete_job_content("j1"))).unwrap();
    assert_eq!(fetch("1"), Err(ErrorCode::NotRetained));

    let red = client(&cluster, 3, &limited_tenant(&cluster));
    let post = |body: Bytes| {
        let answer = runtime.block_on(red.call(calls::upload_blob_batch().with_bytes(body)));
        answer.map(|stored| stored.digests.len()).map_err(|error| code(&error))
    };
    let [first, second, third] = ["x", "y", "z"].map(|letter| letter.repeat(400 << 10));
    assert_eq!(post(batch::encode(&[first.clone().into(), first.clone().into()])), Ok(2));
    assert!(copies(&first) >= 2);
    assert_eq!(inputs_bytes(&cluster), first.len());
    let start = calls::upload_blob().digest(Digest::ZERO.to_string().as_str()).size_bytes(9 << 20).offset(0);
    runtime.block_on(red.call(start.with_bytes("this reserves most of the quota".into()))).unwrap();
    assert_eq!(post(batch::encode(&[second.clone().into(), third.into()])), Err(ErrorCode::QuotaInUse));
    assert_eq!(copies(&second), 0);
    assert_eq!(post("no batch".into()), Err(ErrorCode::InvalidRequest));
}
