//! Inputs from and results to S3, with the server of `moto` on this machine.
//!
//! The tests install it from PyPI once, below the target directory. Without Python or PyPI they say so and pass.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::metrics::ask;
use grey_testkit::python::{installed, python};
use grey_testkit::{Home, Ran, finish, kill};

const PACKAGES: [&str; 3] = ["moto[s3]==5.2.5", "flask==3.1.3", "flask-cors==6.0.5"];

/// Starts a server with a bucket, prints its port, and ends with standard input. `large` needs several requests.
const SERVER: &str = r#"
import sys
import threading
import urllib.request
from moto.moto_server.threaded_moto_server import ThreadedMotoServer
from moto.s3.models import S3Backend

put_object, upload_part = S3Backend.put_object, S3Backend.upload_part

def stalling(self, bucket, key, *rest, **named):
    if key.startswith("stalled/"):
        print("stalled", flush=True)
        threading.Event().wait(60)
    return put_object(self, bucket, key, *rest, **named)

def failing(self, bucket, upload, number, *rest, **named):
    assert bucket != "broken" or number == 1
    return upload_part(self, bucket, upload, number, *rest, **named)

S3Backend.put_object, S3Backend.upload_part = stalling, failing
server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
server.start()
host, port = server.get_host_and_port()
for path, content in [
    ("", b""),
    ("/in/a.csv", b"1,2\n"),
    ("/in/large", b"0123456789abcdef" * 1_100_000),
    ("/odd/a%09b", b""),
    ("/marked/d", b""),
    ("/marked/d.txt", b"1"),
    ("/marked/d/x", b"2"),
    ("/set/", b""),
    ("/set/b", b"b\n"),
    ("/set/empty/", b""),
    ("/set/nothing", b""),
    ("/set/sub/", b""),
    ("/set/sub/c d", b"c\n"),
]:
    url = f"http://127.0.0.1:{port}/data{path}".replace(" ", "%20")
    headers = {"content-type": "application/octet-stream"}
    urllib.request.urlopen(urllib.request.Request(url, content, headers, method="PUT"))
urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/broken", method="PUT"))
print(port, flush=True)
sys.stdin.read()
server.stop()
"#;

/// A server with the bucket `data`, and a user with its credentials.
struct Storage {
    server: Child,
    /// The server prints a line for each request that it leaves without an answer.
    stalled: BufReader<ChildStdout>,
    port: u16,
    home: Home,
}

impl Storage {
    fn start() -> Option<Storage> {
        let packages = installed(&PACKAGES)?;
        let mut server = without_proxy(python(&packages));
        server.env("AWS_EC2_METADATA_DISABLED", "true");
        let server = server.args(["-c", SERVER]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = server.stderr(Stdio::null()).spawn().unwrap();
        let mut line = String::new();
        let mut stalled = BufReader::new(server.stdout.take().unwrap());
        stalled.read_line(&mut line).unwrap();
        Some(Storage { server, stalled, port: line.trim().parse().unwrap(), home: Home::new() })
    }

    fn grey_with(&self, variables: &[(&str, &str)], arguments: &[&str]) -> Ran {
        Ran::of(self.command(arguments).envs(variables.iter().copied()).output().unwrap())
    }
}

impl RunsGrey for Storage {
    fn path(&self, name: &str) -> PathBuf {
        self.home.path(name)
    }

    /// Requests for objects go to the server of this test only.
    fn command_of(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = without_proxy(self.home.command_of(program, arguments));
        command.env("HOME", self.home.path(""));
        command
            .env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port))
            .env("AWS_ALLOW_HTTP", "true");
        command.env("AWS_ACCESS_KEY_ID", "test").env("AWS_SECRET_ACCESS_KEY", "test");
        command
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        drop(self.server.stdin.take());
        drop(self.server.wait());
    }
}

fn without_proxy(mut command: Command) -> Command {
    for name in ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy"] {
        command.env_remove(name);
    }
    for name in
        ["AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL_S3", "AWS_REGION", "AWS_DEFAULT_REGION"]
    {
        command.env_remove(name);
    }
    command
}

#[test]
fn run_reads_objects_and_writes_results_to_prefix() {
    let Some(storage) = Storage::start() else { return };
    let script = "cat a.csv; find set -type f | sort; wc -c; head -c 17000000 /dev/zero >$GREY_OUT/large; echo r >$GREY_OUT/r";
    let ran = storage.grey(&[
        "run",
        "-q",
        "--in",
        "s3://data/in/a.csv",
        "--in",
        "s3://data/set/",
        "--stdin",
        "s3://data/in/large",
        "--out",
        "*",
        "--results",
        "s3://data/out",
        "--proof",
        "proof.json",
        "--",
        "sh",
        "-c",
        script,
    ]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    assert_eq!(ran.text, "1,2\nset/b\nset/nothing\nset/sub/c d\n17600000\n");
    let verified = storage.grey(&["verify", "proof.json"]);
    assert_eq!(verified.status, 0, "{}", verified.errors);
    let read = storage.grey(&[
        "run",
        "-q",
        "--in",
        "s3://data/out/",
        "--",
        "sh",
        "-c",
        "cat out/r; wc -c <out/large",
    ]);
    assert_eq!((read.status, read.text.as_str()), (0, "r\n17000000\n"), "{}", read.errors);
}

#[test]
fn task_file_names_objects_and_submit_writes_results_to_prefix() {
    let Some(storage) = Storage::start() else { return };
    let file = r#"
        version = 1
        [[task]]
        inputs = ["s3://data/in/a.csv", { path = "s3://data/set/", to = "in" }]
        stdin = "s3://data/set/b"
        command = ["sh", "-c", 'cat a.csv in/sub/* - >"$GREY_OUT/all"; echo done']
        outputs = ["all"]
    "#;
    std::fs::write(storage.home.path("job.toml"), file).unwrap();
    let checked = storage.grey(&["submit", "job.toml", "--check"]);
    assert_eq!(checked.status, 0, "{}", checked.errors);
    let ran = storage.grey(&["submit", "job.toml", "--wait", "--results", "s3://data/results/"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let script = "cd t1; cat out/all stdout; ls";
    let read = storage.grey(&["run", "-q", "--in", "s3://data/results/t1/", "--", "sh", "-c", script]);
    assert_eq!(
        read.text, "1,2\nc\nb\ndone\nout\nproof.json\nresult.json\nstderr\nstdout\n",
        "{}",
        read.errors
    );
    let scheduled = storage.grey(&["schedule", "create", "s", "job.toml", "--cron", "@yearly"]);
    assert_eq!(scheduled.status, 0, "{}", scheduled.errors);
    let marked =
        storage.grey(&["run", "-q", "--in", "s3://data/marked/", "--", "cat", "marked/d.txt", "marked/d/x"]);
    assert_eq!(marked.text, "12", "{}", marked.errors);
    std::fs::write(storage.home.path("wrong.toml"), file.replace("in/a.csv", "in/b.csv")).unwrap();
    let checked = storage.grey(&["submit", "wrong.toml", "--check"]);
    assert_eq!(checked.status, 1);
    assert!(checked.errors.contains("there is no such object"), "{}", checked.errors);
}

#[test]
fn unusable_location_is_refused_with_its_cause() {
    let Some(storage) = Storage::start() else { return };
    // A server that closes each connection at once.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let closing = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || listener.incoming().for_each(drop));
    for (variables, location, cause) in [
        (&[][..], "s3://absent/a", "there is no bucket `absent`"),
        (&[], "s3://absent/", "there is no bucket `absent`"),
        (&[], "s3://data/in/b.csv", "there is no such object"),
        (&[], "s3://data/set", "for all objects below this prefix, write s3://data/set/"),
        (&[], "s3://data/none/", "there are no objects below s3://data/none/"),
        (&[], "s3://data/odd/", "rename that object"),
        (&[], "S3://data/in/a.csv", "in lower case"),
        (&[("AWS_SKIP_SIGNATURE", "true")], "s3://data/in/a.csv", "the server refuses access"),
        (&[("AWS_ENDPOINT_URL", &*closing)], "s3://data/in/a.csv", "no server answers there"),
        (&[("AWS_ALLOW_HTTP", "false")], "s3://data/in/a.csv", "AWS_ALLOW_HTTP=true"),
    ] {
        let ran = storage.grey_with(variables, &["run", "--in", location, "--", "true"]);
        assert!(ran.status == 2 || ran.status == 125, "{location}: {}", ran.errors);
        assert!(ran.errors.contains(cause), "{location}: `{cause}` is missing in {}", ran.errors);
    }
    let ran = storage.grey(&["run", "--stdin", "s3://data/set/", "--", "true"]);
    assert!(ran.errors.contains("is a prefix, and this place takes a single object"), "{}", ran.errors);
    let ran = storage.grey(&["run", "--proof", "s3://data/proof.json", "--", "true"]);
    assert!(ran.errors.contains("this place takes a local file"), "{}", ran.errors);
    // A missing bucket is found before the task runs.
    let ran = storage.grey(&["run", "--out", "*", "--results", "s3://absent/out", "--", "true"]);
    assert!(ran.errors.contains("there is no bucket `absent`"), "{}", ran.errors);
    assert!(!ran.errors.contains("task t1"), "{}", ran.errors);
}

#[test]
fn output_name_that_is_no_key_fails_with_a_way_to_the_results() {
    let Some(storage) = Storage::start() else { return };
    let script = "echo 1 >\"$GREY_OUT/a\tb\"";
    let ran = storage.grey(&["run", "--out", "*", "--results", "s3://data/out", "--", "sh", "-c", script]);
    assert_eq!(ran.status, 125, "{}", ran.errors);
    assert!(ran.errors.contains("--results DIRECTORY"), "{}", ran.errors);
}

#[test]
fn failed_upload_leaves_no_parts_and_costs_no_proof() {
    let Some(storage) = Storage::start() else { return };
    let (script, proof) = ("head -c 9000000 /dev/zero >$GREY_OUT/large", storage.home.path("proof.json"));
    let options = ["run", "--out", "*", "--results", "s3://broken/out", "--proof", proof.to_str().unwrap()];
    let ran = storage.grey(&[&options[..], &["--", "sh", "-c", script]].concat());
    assert!(ran.errors.contains("try again later; the cluster keeps the results"), "{}", ran.errors);
    assert!(ran.status == 125 && proof.exists());
    let (status, uploads) = ask(storage.port, "GET /broken?uploads HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n");
    assert!(
        uploads.contains("ListMultipartUploadsResult") && !uploads.contains("out/large"),
        "{status} {uploads}"
    );
}

#[test]
fn interrupt_ends_a_command_that_writes_results() {
    let Some(mut storage) = Storage::start() else { return };
    let file = storage.home.path("job.toml");
    std::fs::write(&file, "version = 1\n[[task]]\ncommand = ['echo']\n").unwrap();
    for arguments in [
        &["run", "--out", "*", "--results", "s3://data/stalled", "--", "sh", "-c", "date >$GREY_OUT/a"][..],
        &["submit", file.to_str().unwrap(), "--wait", "--results", "s3://data/stalled"],
    ] {
        let child = storage.command(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        storage.stalled.read_line(&mut String::new()).unwrap();
        kill(i32::try_from(child.id()).unwrap(), "INT");
        let ran = finish(child);
        assert!(ran.status == 130 && ran.errors.contains("has its results"), "{}", ran.errors);
    }
    let mut result = storage.command(&["job", "result", "j2", "--results", "s3://data/stalled"]);
    let child = result.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    storage.stalled.read_line(&mut String::new()).unwrap();
    kill(i32::try_from(child.id()).unwrap(), "INT");
    assert_eq!(finish(child).status, 130);
}
