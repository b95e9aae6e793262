//! A worker with a valid certificate asks the leader and a follower for everything that it should not have. The test
//! takes the keys of a real worker, and sends the messages of 0.3.0 itself.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use grey_core::{
    Abilities, Assignment, AttemptId, AttemptResult, BlobReference, Content, DirectoryReference, Finished,
    FromWorker, Heartbeat, OutputFile, OutputsOf, RegisterWorker, Report, Resources, SandboxLevel, SaveState,
    Stage, TaskId, TaskRange, WorkerMessage,
};
use grey_directory::Index;
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::bucket::TestBucket;
use grey_testkit::channel::{connect, credentials};
use grey_testkit::cluster::TestCluster;
use grey_testkit::{patience, wait_until};
use grey_wire::{
    BlobBatch, BlobDigests, BlobPiece, ExecPiece, FetchBlobRequest, GatherRequest, NodePlaneClient,
    PartAddress, ReadPartRequest, ReceiptsRequest, SecretsRequest, SnapshotRequest, WorkReply, WorkRequest,
    WritePartRequest, decode_to_worker, encode_from_worker, encode_stage, hello, work_request,
};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

const OUTPUT_LIMIT_BYTES: usize = 100_000;
const INCARNATION: u64 = u64::MAX / 2;
const SERVERS: [usize; 2] = [0, 1];

/// Content that is too large for a report.
fn content(name: &str) -> Vec<u8> {
    name.bytes().cycle().take(10_000).collect()
}

fn blob(name: &str) -> BlobReference {
    BlobReference::of(&content(name))
}

fn bytes(digest: Digest) -> Bytes {
    Bytes::copy_from_slice(&digest.0)
}

#[track_caller]
fn refused<T>(answer: Result<T, Status>, reason: &str) {
    let Err(status) = answer else { panic!("it is not refused with `{reason}`") };
    assert!(status.message().contains(reason), "{status:?} lacks `{reason}`");
}

struct Session {
    said: UnboundedSender<WorkRequest>,
    told: Streaming<WorkReply>,
}

/// A cluster of 2 servers, and the connections of its only worker to them.
struct Rogue {
    cluster: TestCluster,
    runtime: Runtime,
    id: Digest,
    clients: [NodePlaneClient<Channel>; 2],
    has_bucket: bool,
    sessions: u64,
}

impl Rogue {
    /// The real worker first runs `t1` for the tenant `red`, and `t2` for the tenant whose tasks it gets later.
    fn start(bucket: Option<&TestBucket>) -> Rogue {
        let cluster = TestCluster::new(2);
        cluster.set_variables(bucket.map(|bucket| bucket.variables("content")).unwrap_or_default());
        cluster.init();
        let cluster = cluster.led();
        cluster.start_new_server(2, &cluster.token("server"));
        cluster.start_worker("w1");
        wait_until("all nodes are there", || cluster.workers() == 1 && cluster.states_agree(2));
        for name in ["private", "earlier", "own", "a.item", "b.item"] {
            std::fs::write(cluster.path(name), content(name)).unwrap();
        }
        cluster.ok(&["tenant", "create", "red"]);
        for (tenant, input) in [("red", "private"), ("default", "earlier")] {
            let script = format!("tr a-z A-Z < {input} > out");
            let ran = cluster
                .grey(&["run", "-t", tenant, "--in", input, "--out", "out", "--", "sh", "-c", &script]);
            assert_eq!(ran.status, 0, "{ran:?}");
        }
        cluster.terminate("w1");
        let identity = credentials(&cluster.path("w1"));
        let root: Value = serde_json::from_slice(&cluster.grey(&["cluster", "root"]).stdout).unwrap();
        let id = root["cluster"].as_str().unwrap().parse().unwrap();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let clients = SERVERS.map(|server| {
            let address = cluster.address(server + 1).replace("https://", "");
            NodePlaneClient::new(runtime.block_on(connect((id, &address), Some(&identity))).unwrap())
        });
        Rogue { cluster, runtime, id, clients, has_bucket: bucket.is_some(), sessions: 0 }
    }

    fn wait<T>(&self, call: impl Future<Output = T>) -> T {
        self.runtime.block_on(async { tokio::time::timeout(patience(), call).await }).unwrap()
    }

    fn to(&self, server: usize) -> NodePlaneClient<Channel> {
        self.clients[server].clone()
    }

    fn leader(&self) -> usize {
        usize::from(self.cluster.node("s1").unwrap()["leads"] != true)
    }

    fn submit(&self, task: Value) {
        let job = json!({ "version": 1, "task": [task] });
        std::fs::write(self.cluster.path("job.json"), job.to_string()).unwrap();
        let ran = self.cluster.grey(&["submit", "-q", "job.json"]);
        assert_eq!(ran.status, 0, "{ran:?}");
    }

    /// The next message of the leader that is wanted, or the end of the stream.
    fn told<T>(
        &self,
        session: &mut Session,
        wanted: impl Fn(WorkerMessage) -> Option<T>,
    ) -> Result<T, Status> {
        self.wait(async {
            loop {
                let reply = session.told.message().await?.unwrap();
                if let Some(found) = wanted(decode_to_worker(&reply).unwrap().message) {
                    return Ok(found);
                }
            }
        })
    }

    /// Registers with 1 slot, and waits for an attempt.
    fn register(&mut self) -> (Session, Box<Assignment>) {
        self.sessions += 1;
        let file: Value =
            serde_json::from_slice(&std::fs::read(self.cluster.path("w1/node.json")).unwrap()).unwrap();
        let envelope: grey_proof::Envelope = serde_json::from_str(&file["certificate"].to_string()).unwrap();
        let certificate = grey_proof::Certificate::decode(&envelope.payload).unwrap();
        let registration = RegisterWorker {
            node: certificate.public_key.id(),
            name: "w1".to_owned(),
            incarnation: INCARNATION,
            session: self.sessions,
            capacity: Resources { cpu_millicores: 4_000, memory_bytes: 1 << 40, disk_bytes: 1 << 40 },
            slots: 1,
            sandbox: SandboxLevel::PidNamespace,
            labels: Vec::new(),
            devices: Vec::new(),
            certificate: certificate.id().unwrap(),
            holding: Vec::new(),
            abilities: Abilities::for_all_options(),
        };
        let (said, mut sent) = unbounded_channel();
        let message = Some(work_request::Message::Hello(hello(&self.id, None)));
        said.send(WorkRequest { message, ..WorkRequest::default() }).unwrap();
        said.send(encode_from_worker(&FromWorker::Register(registration))).unwrap();
        let told =
            self.wait(self.to(self.leader()).work(stream::poll_fn(move |context| sent.poll_recv(context))));
        let mut opened = Session { said: said.clone(), told: told.unwrap().into_inner() };
        let registered =
            |told| if let WorkerMessage::Registered { worker, .. } = told { Some(worker) } else { None };
        let (worker, session) = (self.told(&mut opened, registered).unwrap(), self.sessions);
        self.runtime.spawn(async move {
            let mut heartbeat = Heartbeat { worker, incarnation: INCARNATION, session, number: 1 };
            while said.send(encode_from_worker(&FromWorker::Heartbeat(heartbeat))).is_ok() {
                heartbeat.number += 1;
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
        });
        let assigned =
            |told| if let WorkerMessage::Assign(assignment) = told { Some(assignment) } else { None };
        let assignment = self.told(&mut opened, assigned).unwrap();
        wait_until("both servers know the attempt", || {
            SERVERS.iter().all(|server| {
                let answer = self.secrets(*server, attempt_of(&assignment));
                !answer.is_err_and(|status| status.message().contains("does not hold"))
            })
        });
        (opened, assignment)
    }

    fn secrets(&self, server: usize, attempt: AttemptId) -> Result<(), Status> {
        self.wait(self.to(server).secrets(SecretsRequest { task: attempt.task.0, epoch: attempt.epoch.0 }))
            .map(drop)
    }

    fn fetch(&self, server: usize, digest: Digest, anywhere: bool) -> Result<Vec<u8>, Status> {
        let pieces = self.wait(self.to(server).fetch_blob(FetchBlobRequest {
            digest: bytes(digest),
            anywhere,
            ..FetchBlobRequest::default()
        }))?;
        self.wait(pieces.into_inner().map_ok(|piece| piece.data.to_vec()).try_concat())
    }

    fn read_part(&self, server: usize, digest: Digest, copy: &str) -> Result<PartAddress, Status> {
        let request =
            ReadPartRequest { digest: bytes(digest), copy: copy.to_owned(), ..ReadPartRequest::default() };
        Ok(self.wait(self.to(server).read_part(request))?.into_inner())
    }

    /// The answer is the same whether the blob exists or not.
    fn cannot_read(&self, name: &str) {
        let digest = blob(name).digest;
        let reason = format!("blob {digest} is no input of an attempt that this worker holds");
        for server in SERVERS {
            for (anywhere, copy) in [(true, ""), (false, "operator.10000")] {
                refused(self.fetch(server, digest, anywhere), &reason);
                refused(self.read_part(server, digest, copy), &reason);
            }
        }
    }

    fn store(&self, server: usize, digest: Digest, data: &[u8]) -> Result<(), Status> {
        let piece = BlobPiece {
            digest: bytes(digest),
            data: Bytes::copy_from_slice(data),
            replicate: true,
            ..BlobPiece::default()
        };
        self.wait(self.to(server).store_blob(stream::iter([piece]))).map(drop)
    }

    fn write_part(
        &self,
        server: usize,
        task: TaskId,
        blob: BlobReference,
        part: u64,
    ) -> Result<PartAddress, Status> {
        let (digest, size_bytes) = (bytes(blob.digest), blob.size_bytes);
        let request = WritePartRequest { digest, size_bytes, task: task.0, part, probe: false };
        Ok(self.wait(self.to(server).write_part(request))?.into_inner())
    }

    /// Uploads to the bucket, or else through the follower. Returns whether the upload counts.
    fn upload(&self, task: TaskId, blob: BlobReference, data: &[u8]) -> bool {
        let follower = 1 - self.leader();
        if !self.has_bucket {
            return self.store(follower, blob.digest, data).is_ok();
        }
        let url = self.write_part(follower, task, blob, 0).unwrap().url;
        let client = grey_api::PartClient::new(patience(), patience()).unwrap();
        self.wait(client.write(&url, Bytes::copy_from_slice(data))).unwrap();
        self.write_part(follower, task, blob, 1).unwrap().failure.is_empty()
    }

    /// Uploads the index of a directory with 1 file.
    fn directory(&self, task: TaskId, file: BlobReference) -> DirectoryReference {
        let lines = Index { packs: Vec::new(), files: [file].into() }.encode();
        let index = BlobReference::of(&lines);
        assert!(self.upload(task, index, &lines));
        DirectoryReference { digest: file.digest, files: 1, size_bytes: file.size_bytes, index }
    }

    /// Sends a report or a checkpoint, and waits for the answer.
    fn say(&self, session: &mut Session, message: &FromWorker) -> Result<(), Status> {
        session.said.send(encode_from_worker(message)).unwrap();
        self.told(session, |told| {
            matches!(told, WorkerMessage::Saved(..) | WorkerMessage::Reported(..)).then_some(())
        })
    }
}

fn attempt_of(assignment: &Assignment) -> AttemptId {
    AttemptId { task: assignment.placement.tasks.first, epoch: assignment.placement.epoch }
}

fn checkpoint(held: &Assignment, content: DirectoryReference) -> FromWorker {
    FromWorker::Save(SaveState {
        worker: held.placement.worker,
        attempt: attempt_of(held),
        content,
        age_ms: 0,
    })
}

fn report(held: &Assignment, session: u64, stdout: Content, file: Content) -> FromWorker {
    let files = vec![OutputFile { path: OutputFile::WHOLE.to_vec(), executable: false, content: file }];
    let result = AttemptResult { stdout, files, ..grey_fixtures::attempt_result() };
    let (tasks, epoch) = (held.placement.tasks, held.placement.epoch);
    FromWorker::Report(Report {
        worker: held.placement.worker,
        incarnation: INCARNATION,
        session,
        sequence: 1,
        slots: 1,
        started: Vec::new(),
        finished: vec![Finished {
            tasks,
            epoch,
            result,
            usage: vec![Default::default()],
            manifests: Vec::new(),
        }],
        signed: None,
    })
}

fn reads_only_its_inputs(rogue: &Rogue, held: &Assignment) {
    let stage = held.stage.as_deref().unwrap();
    for server in SERVERS {
        for name in ["own", "a.item", "EARLIER"] {
            assert!(rogue.fetch(server, blob(name).digest, true).unwrap() == content(name), "{name}");
            assert_eq!(
                rogue.read_part(server, blob(name).digest, "").unwrap().copy.is_empty(),
                !rogue.has_bucket
            );
        }
        rogue.fetch(server, stage.items.unwrap().list().unwrap().digest, true).unwrap();
        let gather = |stage: &Stage| {
            let request =
                GatherRequest { stage: encode_stage(stage), index: held.index, ..GatherRequest::default() };
            rogue.wait(rogue.to(server).gather(request))
        };
        assert_eq!(gather(stage).unwrap().get_ref().files[0].digest, bytes(blob("EARLIER").digest));
        let foreign = OutputsOf { path: "in".to_owned(), tasks: vec![TaskRange::single(TaskId(1))] };
        refused(gather(&Stage { inputs: vec![foreign], ..stage.clone() }), "holds no attempt that gets");
        for task in [TaskId(1), TaskId(4)] {
            refused(rogue.secrets(server, AttemptId { task, ..attempt_of(held) }), "does not hold");
        }
        let mut client = rogue.to(server);
        let digests = ["own", "private"].iter().flat_map(|name| blob(name).digest.0).collect();
        refused(rogue.wait(client.fetch_batch(BlobDigests { digests })), "is no input of an attempt");
        refused(rogue.wait(client.snapshot(SnapshotRequest::default())), "only servers");
        refused(rogue.wait(client.receipts(ReceiptsRequest::default())), "only servers");
        refused(
            rogue.wait(client.exec(stream::iter([ExecPiece { number: 1, data: Bytes::new() }]))),
            "nobody waits",
        );
    }
    for name in ["private", "PRIVATE", "earlier", "b.item", "absent"] {
        rogue.cannot_read(name);
    }
}

/// Leaves the start of an upload behind, which must not take the room of later ones.
fn continues_only_the_blob_that_it_has_begun(rogue: &Rogue, server: usize, content: &[u8]) {
    let (digest, size_bytes) = (bytes(Digest::of(content)), Some(content.len() as u64));
    let send = |transfer, digest: &Bytes, offset: usize, data: &[u8]| {
        let (digest, offset, data) = (digest.clone(), offset as u64, Bytes::copy_from_slice(data));
        let piece = BlobPiece { digest, data, replicate: true, transfer, offset, size_bytes };
        let reply = rogue.wait(rogue.to(server).store_blob(stream::iter([piece])));
        reply.map(|reply| reply.get_ref().received_bytes as usize)
    };
    let (start, rest) = content.split_at(content.len() - 1);
    let begin = |transfer| assert_eq!(send(transfer, &digest, 0, start).unwrap(), start.len());
    refused(send(1, &Bytes::new(), 0, start), "the same digest");
    begin(1);
    assert_eq!(send(1, &digest, 5, rest).unwrap(), start.len(), "data at another offset is ignored");
    refused(send(1, &bytes(Digest::ZERO), start.len(), rest), "the same digest");
    begin(1);
    refused(send(1, &digest, start.len(), b"x"), "with digest");
    begin(1);
    begin(2);
    assert_eq!(send(1, &digest, start.len(), rest).unwrap(), 0, "2 starts exceed the limit");
}

fn writes_only_within_its_limit(rogue: &Rogue, task: TaskId) {
    let [first, second] = [1, 2].map(|byte| vec![byte; OUTPUT_LIMIT_BYTES * 2 / 3]);
    for server in SERVERS {
        continues_only_the_blob_that_it_has_begun(rogue, server, &second);
        refused(rogue.store(server, blob("private").digest, &second), "with digest");
        for _retry in 0..2 {
            rogue.store(server, Digest::of(&first), &first).unwrap();
            rogue.write_part(server, task, BlobReference::of(&first), 0).unwrap();
        }
        refused(rogue.store(server, Digest::of(&second), &second), "exceed the 100000 bytes");
        refused(rogue.write_part(server, task, BlobReference::of(&second), 0), "exceed the 100000 bytes");
        refused(rogue.write_part(server, TaskId(1), blob("small"), 0), "does not hold");
        let batch = BlobBatch { blobs: grey_api::batch::encode(&[second.clone().into()]) };
        let reason = if rogue.has_bucket { "takes no batches" } else { "exceed the 100000 bytes" };
        refused(rogue.wait(rogue.to(server).store_batch(batch)), reason);
        let name = Digest::of(&second).to_string();
        assert!(!rogue.cluster.path(&format!("s{}/blobs/{}/{name}", server + 1, &name[..2])).exists());
        refused(rogue.store(server, Digest::ZERO, &vec![0; 600_000]), "the limit is 524288");
        refused(rogue.read_part(server, Digest::ZERO, &"x".repeat(5_000)), "the limit is 4096");
    }
}

/// Each refusal takes the attempt from the worker, which then gets the next one.
fn names_only_its_uploads(rogue: &mut Rogue) {
    let (private, mut epochs) = (blob("private"), Vec::new());
    for way in 0..6 {
        let (mut session, held) = rogue.register();
        // A refusal ends the session, so a check before the next one could outlast the lease.
        rogue.cannot_read("private");
        let (task, empty) = (attempt_of(&held).task, Content::EMPTY);
        assert!(
            !rogue.upload(task, private, &content("guess"))
                && rogue.upload(task, blob("mine"), &content("mine"))
        );
        let (forged, own) = (rogue.directory(task, private), rogue.directory(task, blob("mine")));
        let report = |stdout, file| report(&held, rogue.sessions, stdout, file);
        let disguised = Content::Directory(Box::new(DirectoryReference { digest: private.digest, ..own }));
        let (message, reason) = match way {
            0 => (checkpoint(&held, forged), "has not uploaded"),
            1 => (report(Content::Blob(private), empty), "has not uploaded"),
            2 => (report(empty, Content::Blob(private)), "has not uploaded"),
            3 => (report(empty, Content::Directory(Box::new(forged))), "has not uploaded"),
            4 => (
                report(empty, Content::Blob(BlobReference { size_bytes: 1, ..blob("mine") })),
                "has not uploaded",
            ),
            _ => (report(disguised, empty), "in the place of a file"),
        };
        refused(rogue.say(&mut session, &message), reason);
        epochs.push(held.placement.epoch);
    }
    assert!(epochs.is_sorted_by(|earlier, later| earlier < later), "{epochs:?}");
}

fn asks_for_everything(bucket: Option<&TestBucket>) {
    let mut rogue = Rogue::start(bucket);
    wait_until("its past attempts give the worker no right", || {
        SERVERS.iter().all(|server| {
            let is_idle =
                rogue.store(*server, Digest::ZERO, b"x").unwrap_err().message().contains("holds no attempt");
            is_idle && rogue.fetch(*server, blob("earlier").digest, true).is_err()
        })
    });
    rogue.submit(json!({
        "name": "array", "command": ["true"], "each": { "files": "*.item" },
        // It keeps no files, which would get room for their names.
        "reproducible": true,
        "output_limit": format!("{OUTPUT_LIMIT_BYTES}B"),
        "inputs": ["own", { "from": "j2", "to": "in" }],
    }));
    let (_session, held) = rogue.register();
    reads_only_its_inputs(&rogue, &held);
    writes_only_within_its_limit(&rogue, attempt_of(&held).task);
    rogue.cluster.ok(&["job", "cancel", "j3"]);
    rogue.submit(json!({ "name": "long", "command": ["true"], "resume": true }));
    names_only_its_uploads(&mut rogue);

    // An honest checkpoint passes, also at a leader that has missed its upload.
    let (mut session, held) = rogue.register();
    let own = rogue.directory(attempt_of(&held).task, blob("mine"));
    rogue.cannot_read("mine");
    rogue.cannot_read("private");
    let receipts = rogue.cluster.path(&format!("s{}/receipts", rogue.leader() + 1));
    std::fs::remove_dir_all(receipts).unwrap();
    rogue.say(&mut session, &checkpoint(&held, own)).unwrap();
    let reads = |server: &usize| rogue.fetch(*server, blob("mine").digest, true);
    wait_until("the worker may read its checkpoint", || SERVERS.iter().all(|server| reads(server).is_ok()));

    rogue.cluster.ok(&["node", "block", "w1"]);
    assert!(rogue.told(&mut session, |_| None::<()>).is_err());
    wait_until("its open connections are of no use", || {
        SERVERS.iter().all(|server| reads(server).is_err_and(|status| status.message().contains("blocked")))
    });
}

#[test]
fn worker_gets_only_what_its_attempts_need_from_disks() {
    asks_for_everything(None);
}

#[test]
fn worker_gets_only_what_its_attempts_need_from_a_bucket() {
    let Some(bucket) = TestBucket::start() else { return };
    asks_for_everything(Some(&bucket));
}

#[test]
fn relay_leads_only_to_servers_and_ends_when_its_worker_is_blocked() {
    let rogue = Rogue::start(None);
    let relay = |tls_key| {
        let opening = stream::iter([grey_wire::RelayPiece { tls_key, data: Bytes::new() }]);
        rogue.wait(rogue.clients[1].clone().relay(futures_util::StreamExt::chain(opening, stream::pending())))
    };
    refused(relay(bytes(rogue.id)), "no server of the cluster has this key");
    let listed = rogue.wait(rogue.clients[1].clone().servers(grey_wire::ServersRequest {})).unwrap();
    let key = listed.into_inner().servers.remove(0).tls_key;
    let mut open = relay(key.clone()).unwrap().into_inner();
    rogue.cluster.ok(&["node", "block", "w1"]);
    assert!(!matches!(rogue.wait(open.message()), Ok(Some(_))));
    refused(relay(key), "the node is blocked");
}
