//! A real S3-compatible store on the loopback interface: SeaweedFS, behind a switch that can delay and cut its traffic.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::switch::{Switch, Weather};
use crate::{conda_program, free_port, require, wait_until};

const VERSION: &str = "4.18";
const KEY_ID: &str = "grey-test";
/// The secret key of the store, which only servers may have.
pub const SECRET_KEY: &str = "secret-of-the-test-bucket";
const ACTIONS: [&str; 4] = ["Admin", "Read", "Write", "List"];
const PORT_FLAGS: [&str; 8] = [
    "s3.port",
    "s3.port.grpc",
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
];

/// A store with the bucket `grey`.
pub struct TestBucket {
    program: String,
    directory: TempDir,
    ports: [u16; 8],
    switch: Switch,
    process: Option<Child>,
}

impl TestBucket {
    /// `None` if this machine cannot run the store.
    pub fn start() -> Option<TestBucket> {
        TestBucket::start_for(&[])
    }

    /// The same with a store that also takes requests without a signature.
    pub fn start_public() -> Option<TestBucket> {
        TestBucket::start_for(&[json!({ "name": "anonymous", "actions": ACTIONS })])
    }

    fn start_for(further_identities: &[Value]) -> Option<TestBucket> {
        let program = conda_program("seaweedfs", VERSION, "weed")?;
        let (directory, ports) = (tempfile::tempdir().unwrap(), PORT_FLAGS.map(|_| free_port()));
        let credentials = [json!({ "accessKey": KEY_ID, "secretKey": SECRET_KEY })];
        let identity = json!({ "name": "grey", "credentials": credentials, "actions": ACTIONS });
        let identities = [&[identity], further_identities].concat();
        std::fs::write(directory.path().join("s3.json"), json!({ "identities": identities }).to_string())
            .unwrap();
        let mut bucket =
            TestBucket { program, directory, ports, switch: Switch::before(&ports[..1]), process: None };
        require("curl").then(|| {
            bucket.restart();
            bucket
        })
    }

    /// Kills the store.
    pub fn kill_9(&mut self) {
        if let Some(mut process) = self.process.take() {
            drop(process.kill());
            drop(process.wait());
            // No option moves these sockets into the store's directory.
            for (flag, port) in PORT_FLAGS.iter().zip(self.ports) {
                if let Some(service) = flag.strip_suffix(".port.grpc") {
                    drop(std::fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock")));
                }
            }
        }
    }

    /// Starts the store with the objects that it had, and waits until it takes new ones.
    pub fn restart(&mut self) {
        self.kill_9();
        let log = File::options().create(true).append(true).open(self.directory.path().join("log")).unwrap();
        let mut command = Command::new(&self.program);
        command.args([
            "-logtostderr",
            "server",
            "-s3",
            "-dir=.",
            "-s3.config=s3.json",
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
        ]);
        command.args([
            "-master.telemetry=false",
            "-s3.port.iceberg=0",
            "-volume.max=64",
            "-master.volumeSizeLimitMB=256",
        ]);
        command.args([
            "-master.electionTimeout=1s",
            "-volume.minFreeSpace=100MiB",
            "-filer.localSocket=filer.sock",
            "-s3.localSocket=s3.sock",
        ]);
        command.args(PORT_FLAGS.iter().zip(self.ports).map(|(flag, port)| format!("-{flag}={port}")));
        command
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.process = Some(command.spawn().unwrap());
        // For its first 15 s, the store holds back all writes after the one that creates its first volume, and fails
        // some of them with status 500. So only a second write shows that it is ready.
        wait_until("the store takes objects", || {
            drop(self.request("", &["-X", "PUT"]));
            (0..2).all(|_| self.write("ready", "yes")) && self.request("/ready", &[]).is_some()
        });
    }

    fn request(&self, path: &str, arguments: &[&str]) -> Option<String> {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--fail",
            "--max-time",
            "20",
            "--noproxy",
            "*",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
        ]);
        curl.args([
            "--user",
            &format!("{KEY_ID}:{SECRET_KEY}"),
            "--header",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]);
        let ran = curl
            .args(arguments)
            .arg(format!("http://127.0.0.1:{}/grey{path}", self.ports[0]))
            .output()
            .unwrap();
        ran.status.success().then(|| String::from_utf8_lossy(&ran.stdout).into_owned())
    }

    /// Writes an object with the store's own key. The content `@PATH` stands for that file.
    pub fn write(&self, key: &str, content: &str) -> bool {
        let put =
            ["-X", "PUT", "--header", "content-type: application/octet-stream", "--data-binary", content];
        self.request(&format!("/{key}"), &put).is_some()
    }

    /// Copies an object to a file.
    pub fn save(&self, key: &str, file: &Path) {
        self.request(&format!("/{key}"), &["--create-dirs", "--output", file.to_str().unwrap()]).unwrap();
    }

    /// The first 1,000 keys that contain a text.
    pub fn keys_with(&self, text: &str) -> Vec<String> {
        let listing = self.request("", &[]).unwrap();
        let keys = listing.split("<Key>").skip(1).filter_map(|rest| rest.split('<').next());
        keys.filter(|key| key.contains(text) && !key.ends_with('/')).map(str::to_owned).collect()
    }

    /// The switch between Grey and the store.
    pub fn switch(&self) -> &Switch {
        &self.switch
    }

    /// Sets the faults of all connections that Grey makes.
    pub fn set(&self, weather: Weather) {
        self.switch.set_all(weather);
    }

    /// The environment of a server that keeps content below a prefix.
    pub fn variables(&self, prefix: &str) -> Vec<(&'static str, String)> {
        vec![
            ("GREY_CONTENT_STORE", format!("s3://grey/{prefix}")),
            ("AWS_ENDPOINT_URL_S3", format!("http://127.0.0.1:{}", self.switch.ports()[0])),
            ("AWS_ALLOW_HTTP", "true".to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ACCESS_KEY_ID", KEY_ID.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned()),
        ]
    }
}

impl Drop for TestBucket {
    fn drop(&mut self) {
        self.kill_9();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            let problems: Vec<_> = log.lines().filter(|line| line.starts_with(['W', 'E', 'F'])).collect();
            eprintln!("== warnings and errors of the store\n{}", problems.join("\n"));
        }
    }
}
