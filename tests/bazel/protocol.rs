//! Calls that Bazel makes rarely or never, by the generated client.

mod compression;
mod memory_cap;
mod settings;
mod storage;
mod waiting;

use std::collections::BTreeSet;

use bazel_remote_apis::build::bazel::remote::execution::v2::action_cache_client::ActionCacheClient;
use bazel_remote_apis::build::bazel::remote::execution::v2::content_addressable_storage_client::ContentAddressableStorageClient as Storage;
use bazel_remote_apis::build::bazel::remote::execution::v2::execution_client::ExecutionClient;
use bazel_remote_apis::build::bazel::remote::execution::v2::execution_stage::Value as Stage;
use bazel_remote_apis::build::bazel::remote::execution::v2::*;
use bazel_remote_apis::google::bytestream::byte_stream_client::ByteStreamClient;
use bazel_remote_apis::google::bytestream::{QueryWriteStatusRequest, ReadRequest, WriteRequest};
use bazel_remote_apis::google::longrunning::{Operation, operation};
use grey_testkit::RunsGrey;
use grey_testkit::bazel::Dev;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, wait_until};
use prost::Message;
use tonic::codegen::tokio_stream::{self, StreamExt};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};

fn digest(content: &[u8]) -> Digest {
    Digest { hash: grey_proof::Digest::of(content).to_string(), size_bytes: content.len() as i64 }
}

fn answer<T>(result: Result<Response<T>, Status>) -> Result<T, Code> {
    result
        .map(Response::into_inner)
        .inspect_err(|status| eprintln!("{status}"))
        .map_err(|status| status.code())
}

async fn ending(operations: Streaming<Operation>) -> ExecuteResponse {
    let last = operations.collect::<Result<Vec<_>, _>>().await.unwrap().pop().unwrap();
    let Some(operation::Result::Response(response)) = last.result else { panic!("{last:?}") };
    ExecuteResponse::decode(response.value.as_slice()).unwrap()
}

fn script(text: &str, outputs: &[&str]) -> Command {
    Command {
        arguments: ["/bin/sh", "-c", text].map(str::to_owned).to_vec(),
        output_paths: outputs.iter().map(|path| (*path).to_owned()).collect(),
        ..Default::default()
    }
}

struct Client {
    channel: Channel,
    token: String,
    instance: String,
}

impl Client {
    fn of(dev: &Dev) -> Client {
        let channel = Endpoint::new(format!("http://{}", dev.address)).unwrap().connect_lazy();
        Client { channel, token: dev.token.clone(), instance: String::new() }
    }

    /// A submitter of a new tenant.
    async fn of_tenant(cluster: &TestCluster, tenant: &str) -> Client {
        cluster.ok(&["tenant", "create", tenant]);
        let token =
            cluster.grey(&["token", "create", tenant, "--role", "submitter", "--tenant", tenant]).text;
        let id = cluster.json(&["cluster", "root"])["cluster"].as_str().unwrap().parse().unwrap();
        let channel = grey_testkit::channel::connect((id, &cluster.join()), None).await.unwrap();
        Client { channel, token: token.trim().to_owned(), instance: tenant.to_owned() }
    }

    fn call<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", format!("Bearer {}", self.token).parse().unwrap());
        request
    }

    async fn put_as(&self, digest: Digest, data: &[u8]) -> Code {
        let requests = vec![batch_update_blobs_request::Request {
            digest: Some(digest),
            data: data.to_vec(),
            compressor: 0,
        }];
        let request = self.call(BatchUpdateBlobsRequest { requests, ..Default::default() });
        let mut batch = answer(Storage::new(self.channel.clone()).batch_update_blobs(request).await).unwrap();
        batch.responses.remove(0).status.unwrap().code.into()
    }

    async fn put(&self, data: &[u8]) -> Option<Digest> {
        assert_eq!(self.put_as(digest(data), data).await, Code::Ok);
        Some(digest(data))
    }

    async fn get(&self, digest: &Option<Digest>) -> Result<Vec<u8>, Code> {
        let request =
            self.call(BatchReadBlobsRequest { digests: digest.as_slice().to_vec(), ..Default::default() });
        let read =
            answer(Storage::new(self.channel.clone()).batch_read_blobs(request).await)?.responses.remove(0);
        match read.status.unwrap().code.into() {
            Code::Ok => Ok(read.data),
            code => Err(code),
        }
    }

    async fn has(&self, data: &[u8]) -> bool {
        let request =
            self.call(FindMissingBlobsRequest { blob_digests: vec![digest(data)], ..Default::default() });
        answer(Storage::new(self.channel.clone()).find_missing_blobs(request).await)
            .unwrap()
            .missing_blob_digests
            .is_empty()
    }

    async fn action(
        &self,
        command: &Command,
        root: &Directory,
        property: Option<(&str, &str)>,
    ) -> ExecuteRequest {
        let property = property
            .map(|(name, value)| platform::Property { name: name.to_owned(), value: value.to_owned() });
        let action = Action {
            command_digest: self.put(&command.encode_to_vec()).await,
            input_root_digest: self.put(&root.encode_to_vec()).await,
            platform: Some(Platform { properties: property.into_iter().collect() }),
            ..Default::default()
        };
        let action_digest = self.put(&action.encode_to_vec()).await;
        ExecuteRequest { instance_name: self.instance.clone(), action_digest, ..Default::default() }
    }

    async fn plain(&self, text: &str, outputs: &[&str]) -> ExecuteRequest {
        self.action(&script(text, outputs), &Directory::default(), None).await
    }

    async fn start(&self, action: &ExecuteRequest) -> Result<Streaming<Operation>, Code> {
        answer(ExecutionClient::new(self.channel.clone()).execute(self.call(action.clone())).await)
    }

    async fn wait(&self, name: String) -> Streaming<Operation> {
        let request = self.call(WaitExecutionRequest { name });
        answer(ExecutionClient::new(self.channel.clone()).wait_execution(request).await).unwrap()
    }

    async fn run(&self, action: &ExecuteRequest) -> ExecuteResponse {
        ending(self.start(action).await.unwrap()).await
    }

    async fn cached(&self, action: &ExecuteRequest) -> Result<ActionResult, Code> {
        let ExecuteRequest { instance_name, action_digest, .. } = action.clone();
        let request =
            self.call(GetActionResultRequest { instance_name, action_digest, ..Default::default() });
        answer(ActionCacheClient::new(self.channel.clone()).get_action_result(request).await)
    }

    async fn claim(&self, action: &ExecuteRequest, stdout: &[u8]) -> Result<ActionResult, Code> {
        let ExecuteRequest { instance_name, action_digest, .. } = action.clone();
        let action_result = Some(ActionResult { stdout_digest: Some(digest(stdout)), ..Default::default() });
        let request = self.call(UpdateActionResultRequest {
            instance_name,
            action_digest,
            action_result,
            ..Default::default()
        });
        answer(ActionCacheClient::new(self.channel.clone()).update_action_result(request).await)
    }
}

#[tokio::test]
async fn storage_checks_content_and_resumes_a_write() {
    let dev = Dev::start();
    let client = Client::of(&dev);
    assert!(client.has(b"").await && !client.has(b"abc").await);
    assert_eq!(client.put_as(digest(b"abc"), b"abd").await, Code::InvalidArgument);
    assert_eq!(client.get(&Some(digest(b"abc"))).await, Err(Code::NotFound));
    let blob_digests =
        vec![Digest { size_bytes: 4, ..client.put(b"abc").await.unwrap() }, digest(b""), digest(b"abc")];
    let request =
        client.call(FindMissingBlobsRequest { blob_digests: blob_digests.clone(), ..Default::default() });
    let found = answer(Storage::new(client.channel.clone()).find_missing_blobs(request).await).unwrap();
    assert_eq!(found.missing_blob_digests, blob_digests[..1]);
    let stranger = Client { token: "wrong".to_owned(), ..Client::of(&dev) };
    assert_eq!(stranger.get(&client.put(b"abc").await).await, Err(Code::Unauthenticated));

    let content: Vec<u8> = (0..1_000_000u32).flat_map(u32::to_le_bytes).collect();
    let blob = format!("blobs/{}/{}", digest(&content).hash, content.len());
    let (mut bytes, resource_name) =
        (ByteStreamClient::new(client.channel.clone()), format!("uploads/u/{blob}"));
    for (part, finish_write) in [(0..1_500_000, false), (1_500_000..4_000_000, true)] {
        let (write_offset, data) = (part.start as i64, content[part.clone()].to_vec());
        let write = WriteRequest { resource_name: resource_name.clone(), write_offset, finish_write, data };
        bytes.write(client.call(tokio_stream::once(write))).await.unwrap();
        let query = client.call(QueryWriteStatusRequest { resource_name: resource_name.clone() });
        let status = answer(bytes.query_write_status(query).await).unwrap();
        assert_eq!((status.committed_size, status.complete), (part.end as i64, finish_write));
    }
    let read = |read_offset| {
        client.call(ReadRequest { resource_name: blob.clone(), read_offset, read_limit: 2_000_000 })
    };
    let pieces = answer(bytes.read(read(1_400_001)).await).unwrap().map(|piece| piece.unwrap().data);
    assert!(pieces.collect::<Vec<_>>().await.concat() == content[1_400_001..3_400_001]);
    assert_eq!(answer(bytes.read(read(4_000_001)).await).err(), Some(Code::OutOfRange));
}

#[tokio::test]
async fn execute_names_missing_inputs_and_returns_each_kind_of_output() {
    let dev = Dev::start();
    let client = Client::of(&dev);
    let input = FileNode { name: "in".to_owned(), digest: Some(digest(b"text")), ..Default::default() };
    let directories = vec![DirectoryNode { name: "work".to_owned(), digest: Some(digest(b"")) }];
    let root = Directory { files: vec![input], directories, ..Default::default() };
    let text = "cp ../in 'new/[a]*'; ln -s ../in link; mkdir -p tree/a/empty; seq 2000 | split -l1 -a3 - tree/a/; echo said >&2";
    let command = Command {
        working_directory: "work".to_owned(),
        output_directory_format: command::OutputDirectoryFormat::TreeAndDirectory.into(),
        ..script(text, &["absent", "link", "new/[a]*", "tree"])
    };
    let action = client.action(&command, &root, None).await;
    let status = client.run(&action).await.status.unwrap();
    let details = String::from_utf8_lossy(&status.details[0].value);
    assert_eq!(status.code, Code::FailedPrecondition as i32);
    assert!(details.contains("MISSING") && details.contains(&format!("blobs/{}/4", digest(b"text").hash)));

    client.put(b"text").await;
    let result = client.run(&action).await.result.unwrap();
    assert_eq!(client.get(&result.stderr_digest).await.unwrap(), b"said\n");
    let [file] = result.output_files.as_slice() else { panic!("{result:?}") };
    assert_eq!((file.path.as_str(), &file.digest), ("new/[a]*", &Some(digest(b"text"))));
    assert_eq!(result.output_symlinks[0].target, "../in");
    let tree = Tree::decode(client.get(&result.output_directories[0].tree_digest).await.unwrap().as_slice())
        .unwrap();
    assert_eq!(tree.children[0].directories[0].name, "empty");
    assert_eq!(client.get(&tree.children[0].files[1_999].digest).await.unwrap(), b"2000\n");

    let root_digest = result.output_directories[0].root_directory_digest.clone();
    let request = client.call(GetTreeRequest { root_digest, page_size: 2, ..Default::default() });
    let pages = answer(Storage::new(client.channel.clone()).get_tree(request).await).unwrap();
    assert_eq!(pages.map(|page| page.unwrap().directories.len()).collect::<Vec<_>>().await, [2, 1]);
    assert_eq!(client.cached(&action).await, Ok(result));
}

#[tokio::test]
async fn operation_shows_its_stages_and_outlives_its_stream() {
    let dev = Dev::start();
    let (client, go) = (Client::of(&dev), dev.home.path("go"));
    let action = client.plain(&format!("until [ -e {go:?} ]; do sleep 0.05; done; exit 3"), &[]).await;
    let (mut operations, mut names) = (client.start(&action).await.unwrap(), BTreeSet::new());
    for stage in [Stage::Queued, Stage::Executing] {
        let operation = operations.message().await.unwrap().unwrap();
        assert_eq!(
            ExecuteOperationMetadata::decode(operation.metadata.unwrap().value.as_slice()).unwrap().stage(),
            stage
        );
        names.insert(operation.name);
    }
    drop(operations);
    std::fs::write(go, "").unwrap();
    let response = ending(client.wait(names.into_iter().collect()).await).await;
    assert_eq!((response.status.unwrap().code, response.result.unwrap().exit_code), (0, 3));
    assert_eq!(client.cached(&action).await, Err(Code::NotFound));
}

#[tokio::test]
async fn platform_properties_are_options_of_the_task() {
    let dev = Dev::start();
    let (client, root) = (Client::of(&dev), Directory::default());
    let action = async |text, property| client.action(&script(text, &[]), &root, Some(property)).await;
    let response = client.run(&action("echo $GREY_MEMORY_BYTES", ("memory", "64MiB")).await).await;
    assert_eq!(response.result.unwrap().stdout_digest, Some(digest(b"67108864\n")));
    let response = client.run(&action("sleep 60", ("timeout", "1s")).await).await;
    assert_eq!(response.status.unwrap().code, Code::DeadlineExceeded as i32);
    for too_much in [("gpu", "8"), ("cpu", "6400"), ("label-pool", "nowhere")] {
        assert_eq!(client.start(&action("true", too_much).await).await.err(), Some(Code::FailedPrecondition));
    }
    for wrong in [("colour", "red"), ("cpu", "many"), ("sandbox", "tight"), ("image", "gcc:14")] {
        assert_eq!(
            client.start(&action("true", wrong).await).await.err(),
            Some(Code::InvalidArgument),
            "{wrong:?}"
        );
    }
}

#[tokio::test]
async fn cache_has_the_last_run_until_its_job_is_deleted() {
    let dev = Dev::start();
    let client = Client::of(&dev);
    let action = client.plain("head -c 100000 /dev/urandom >out", &["out"]).await;
    let (first, second) = (client.run(&action).await, client.run(&action).await);
    assert!(!first.cached_result && second.cached_result && first.result == second.result);
    let third =
        client.run(&ExecuteRequest { skip_cache_lookup: true, ..action.clone() }).await.result.unwrap();
    assert_ne!(first.result.unwrap().output_files, third.output_files);
    assert_eq!(client.cached(&action).await, Ok(third));
    for job in ["j1", "j2"] {
        dev.home.json(&["job", "delete", job]);
    }
    assert_eq!(client.cached(&action).await, Err(Code::NotFound));
    assert!(!client.run(&action).await.cached_result);
}

#[tokio::test]
async fn result_of_a_client_needs_consent_and_yields_to_a_proved_one() {
    let dev = Dev::start();
    let (client, allow) =
        (Client::of(&dev), |yes| dev.home.json(&["tenant", "cache", "default", "--unproved", yes]));
    let (action, forged) = (client.plain("echo real", &[]).await, client.put(b"forged").await);
    assert_eq!(client.claim(&action, b"forged").await, Err(Code::PermissionDenied));
    allow("true");
    assert_eq!(client.claim(&action, b"not stored").await, Err(Code::FailedPrecondition));
    client.claim(&action, b"forged").await.unwrap();
    let hit = client.cached(&action).await.unwrap();
    assert!(hit.stdout_digest == forged && hit.execution_metadata.unwrap().worker.starts_with("unproved"));
    allow("false");
    assert_eq!(client.cached(&action).await, Err(Code::NotFound));
    allow("true");
    assert!(!client.run(&action).await.cached_result);
    client.claim(&action, b"forged").await.unwrap();
    assert_eq!(client.cached(&action).await.unwrap().stdout_digest, Some(digest(b"real\n")));
    assert!(dev.home.grey(&["audit", "list"]).text.contains("tenant.cache"));
}

#[tokio::test]
async fn tenant_sees_nothing_of_another_one() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker has joined", || cluster.workers() == 1);
    let (astro, bio) = (Client::of_tenant(&cluster, "astro").await, Client::of_tenant(&cluster, "bio").await);
    let action = astro.plain("printf output >out", &["out"]).await;
    let mut operations = astro.start(&action).await.unwrap();
    let name = operations.message().await.unwrap().unwrap().name;
    assert_eq!(ending(operations).await.result.unwrap().output_files.len(), 1);
    astro.put(b"input").await;
    for content in [b"input".as_slice(), b"output"] {
        assert!(astro.has(content).await && !bio.has(content).await);
        assert_eq!(bio.get(&Some(digest(content))).await, Err(Code::NotFound));
    }
    let equal = bio.plain("printf output >out", &["out"]).await;
    assert_eq!(bio.cached(&equal).await, Err(Code::NotFound));
    // The name of the other tenant is an instance name like any other.
    assert_eq!(bio.cached(&action).await, Err(Code::NotFound));
    let foreign = ExecuteRequest { instance_name: "astro".to_owned(), ..bio.plain("true", &[]).await };
    assert!(!bio.run(&foreign).await.cached_result);
    assert_eq!(cluster.json(&["job", "status", "j2"])["tenant"], "bio");
    assert_eq!(bio.wait(name).await.message().await.unwrap_err().code(), Code::NotFound);
    std::fs::write(cluster.path("out"), "output").unwrap();
    let finds = |client: &Client| {
        cluster
            .command(&["task", "proof", "--of", "out"])
            .env("GREY_TOKEN", &client.token)
            .output()
            .unwrap()
            .status
            .success()
    };
    assert!(finds(&astro) && !finds(&bio));
}

#[tokio::test]
async fn action_runs_in_an_uploaded_image() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker has joined", || cluster.workers() == 1);
    if !cluster.isolates_fully() {
        return;
    }
    let client = Client::of_tenant(&cluster, "astro").await;
    let (command, root) = (script("/bin/cat /app/note; echo $VERSION", &[]), Directory::default());
    let named = client.action(&command, &root, Some(("container-image", "docker://team/app:1"))).await;
    let refusal =
        ExecutionClient::new(client.channel.clone()).execute(client.call(named.clone())).await.unwrap_err();
    assert!(refusal.message().contains("`grey image upload docker.io/team/app:1`"), "{refusal}");
    // The tag moves, and the cache follows it.
    for version in 1..=2 {
        let config = serde_json::json!({ "WorkingDir": "/app", "Env": [format!("VERSION={version}")] });
        std::fs::write(cluster.path("app.tar"), grey_testkit::image::image(&config)).unwrap();
        let upload = cluster
            .command(&["image", "upload", "app.tar", "--name", "team/app:1"])
            .env("GREY_TOKEN", &client.token)
            .output();
        let printed =
            client.action(&command, &root, Some(("image", Ran::of(upload.unwrap()).text.trim()))).await;
        for action in [&printed, &named] {
            let expected = digest(format!("from the image\n{version}\n").as_bytes());
            assert_eq!(client.run(action).await.result.unwrap().stdout_digest, Some(expected));
        }
    }
    let other = Client::of_tenant(&cluster, "bio").await;
    let named = other.action(&command, &root, Some(("container-image", "docker://team/app:1"))).await;
    assert_eq!(other.start(&named).await.err(), Some(Code::FailedPrecondition));
}
