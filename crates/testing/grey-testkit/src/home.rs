//! A data directory of its own for every test, and the real binary on it.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use grey_api::{Address, Client, ClientError, ErrorCode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::poll::{self, wait_until};
use crate::runs_grey::RunsGrey;

/// The tested binary. Cargo names it, and a test that runs without Cargo finds it above its own folder.
pub fn grey_binary() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        std::env::var("CARGO_BIN_EXE_grey").unwrap_or_else(|_| {
            let test = std::env::current_exe().unwrap();
            test.parent().unwrap().with_file_name("grey").to_str().unwrap().to_owned()
        })
    });
    &PATH
}

/// Cargo's target directory.
pub fn target_directory() -> &'static Path {
    Path::new(grey_binary()).ancestors().nth(2).unwrap()
}

/// By how many MiB the state grows before the first fault (`cargo xtask chaos --state-mib 1024`).
pub const STATE_MIB: &str = "GREY_CHAOS_STATE_MIB";
/// Number of tasks that wait during the whole test (`cargo xtask chaos --waiting 1000000`).
pub const WAITING: &str = "GREY_CHAOS_WAITING";
/// Executable of an earlier version, from which the cluster is upgraded (`cargo xtask chaos --from REVISION`).
pub const EARLIER_VERSION: &str = "GREY_CHAOS_EARLIER_VERSION";

/// Longer than anything takes on a slow machine. A large state is read and written for minutes in an unoptimised build.
pub fn patience() -> Duration {
    let has_large_state = [STATE_MIB, WAITING].into_iter().any(|name| std::env::var_os(name).is_some());
    Duration::from_secs(if has_large_state { 600 } else { 60 })
}

/// The environment of one user.
pub struct Home {
    directory: tempfile::TempDir,
    data: PathBuf,
    queues_unplaceable: bool,
}

impl Home {
    pub fn new() -> Home {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        Home { directory, data, queues_unplaceable: false }
    }

    /// With a local cluster that accepts tasks which it cannot run, for tests that need waiting tasks.
    pub fn queueing() -> Home {
        let mut home = Home::new();
        home.queues_unplaceable = true;
        home
    }

    /// With the data at another place below the directory.
    pub fn with_data(name: &str) -> Home {
        let mut home = Home::new();
        home.data = home.path(name);
        home
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Process id of the background process.
    pub fn process_id(&self) -> i32 {
        std::fs::read_to_string(self.data.join("lock")).unwrap().trim().parse().unwrap()
    }

    /// Kills the background process with SIGKILL, and waits until it is gone.
    pub fn kill_9(&self) {
        let process_id = self.process_id();
        kill(process_id, "KILL");
        wait_until("the process is gone", || !is_alive(process_id));
    }

    fn client(&self) -> Client {
        // No retries, because some tests check refusals.
        Client::new(Address::Unix(self.data.join("grey.sock")), None).with_retries(None)
    }

    /// Sends bytes to the API, under a key where one is given.
    pub fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        media_type: &str,
        body: impl Into<Vec<u8>>,
        key: Option<&str>,
    ) -> Result<T, ClientError> {
        let body: Vec<u8> = body.into();
        runtime().block_on(self.client().post_bytes(path, media_type, body.into(), key))
    }

    /// Sends bytes and takes the answer line by line.
    pub fn lines(
        &self,
        path: &str,
        media_type: &str,
        body: &str,
        key: Option<&str>,
    ) -> Result<Vec<String>, ClientError> {
        runtime().block_on(async {
            let (sender, pieces) = tokio::sync::mpsc::channel(1);
            let body = body.to_owned();
            tokio::spawn(async move { drop(sender.send(Ok(body.into())).await) });
            let mut answer = self.client().post_pieces(path, media_type, pieces, key).await?;
            let mut text = Vec::new();
            while let Some(piece) = answer.next().await? {
                text.extend_from_slice(&piece);
            }
            Ok(String::from_utf8(text).unwrap().lines().map(str::to_owned).collect())
        })
    }

    /// Fetches a document of the API.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        runtime().block_on(self.client().get(path))
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.data.join("grey.log")).unwrap_or_default()
    }
}

impl RunsGrey for Home {
    fn polled(&self, arguments: &[&str]) -> Option<Value> {
        poll::instead_of(arguments, |path| poll::look(self.client().into(), path)?.ok())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn command_of(&self, binary: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary);
        command
            .args(arguments)
            .current_dir(self.directory.path())
            .env("GREY_DATA", &self.data)
            .env("NO_COLOR", "1")
            // Tests wait for the steps of a run, and a failed one should show them.
            .env("GREY_VERBOSE", "1")
            // Tests share files with their tasks, and must pass without root or user namespaces.
            .env("GREY_TRUSTED_SUBMITTERS", "1")
            .envs(self.queues_unplaceable.then_some(("GREY_QUEUE_UNPLACEABLE", "1")))
            .env_remove("GREY_ADDR")
            .env_remove("GREY_TOKEN")
            .env_remove("GREY_CONTEXT")
            .env_remove("GREY_TASK_CONTEXT")
            .env("GREY_MACHINE_CONTEXT", "")
            .env_remove("GREY_CA")
            .env_remove("GREY_TENANT")
            .env_remove("OTEL_EXPORTER_OTLP_ENDPOINT")
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env("XDG_CACHE_HOME", self.path(".cache"))
            .env("GIT_CONFIG_GLOBAL", self.path("config/git/config"))
            .env("GIT_CONFIG_NOSYSTEM", "1")
            // No test reads the logins of this machine, or asks a public registry.
            .env("DOCKER_CONFIG", self.path("docker"))
            .env("GREY_REGISTRY_MIRROR", "127.0.0.1:9")
            .env("GREY_REGISTRY_FALLBACK", "none")
            .env_remove("GREY_LOG")
            .env_remove("XDG_DATA_HOME")
            .env_remove("GREY_ENV_FILE")
            .stdin(Stdio::null());
        // The settings of the tester's shell would be named as not sent.
        for (name, _) in std::env::vars_os() {
            let starts =
                ["LANG", "LC_", "TZ", "PYTHON", "CC", "CXX", "CFLAGS", "LDFLAGS", "NODE_ENV", "SOURCE_DATE"];
            if starts.iter().any(|start| name.as_encoded_bytes().starts_with(start.as_bytes())) {
                command.env_remove(name);
            }
        }
        crate::node_starts::prepare(&mut command, self.directory.path(), arguments);
        command
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let Ok(lock) = std::fs::read_to_string(self.data.join("lock")) else { return };
        drop(self.command(&["down", "--quiet"]).output());
        if let Ok(process_id) = lock.trim().parse::<i32>()
            && is_grey(process_id, &self.data)
        {
            kill(process_id, "KILL");
        }
    }
}

/// The result of a run of the binary.
#[derive(Debug)]
pub struct Ran {
    pub status: i32,
    pub stdout: Vec<u8>,
    pub text: String,
    pub errors: String,
}

impl Ran {
    pub fn of(output: Output) -> Ran {
        Ran {
            // A signal is shown as a shell shows it.
            status: output.status.code().unwrap_or_else(|| {
                128 + std::os::unix::process::ExitStatusExt::signal(&output.status).unwrap_or(0)
            }),
            text: String::from_utf8_lossy(&output.stdout).into_owned(),
            stdout: output.stdout,
            errors: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Lets a program that uses OpenSSL verify the signatures that browsers verify, without Ed25519. The configuration goes
/// to `directory`.
pub fn without_ed25519(command: &mut Command, directory: &Path) {
    let file = directory.join("openssl.cnf");
    let content = "openssl_conf = all\n[all]\nssl_conf = ssl\n[ssl]\nsystem_default = tls\n[tls]\n\
                   SignatureAlgorithms = ECDSA+SHA256:ECDSA+SHA384:RSA-PSS+SHA256:RSA+SHA256\n";
    std::fs::write(&file, content).unwrap();
    command.env("OPENSSL_CONF", file);
}

pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

pub fn kill(process_id: i32, signal: &str) {
    let status = Command::new("kill").args(["-s", signal, "--", &process_id.to_string()]).status();
    // Ignore errors: a process that has ended needs no signal.
    drop(status);
}

/// Whether a process runs. A zombie does not.
pub fn is_alive(process_id: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{process_id}/stat"))
        .is_ok_and(|stat| !stat.rsplit(')').next().unwrap_or_default().trim_start().starts_with('Z'))
}

fn is_grey(process_id: i32, data: &Path) -> bool {
    std::fs::read(format!("/proc/{process_id}/cmdline")).is_ok_and(|line| {
        let line = String::from_utf8_lossy(&line).into_owned();
        line.contains("__local") && line.contains(&*data.to_string_lossy())
    })
}

/// Processes whose command line or environment has a text.
pub fn processes_with(text: &str) -> Vec<i32> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        let Ok(process_id) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        if String::from_utf8_lossy(&line).contains(text) && is_alive(process_id) {
            found.push(process_id);
        }
    }
    found
}

/// A process that has the socket with this inode open.
pub(crate) fn owner_of_socket(inode: &str) -> Option<i32> {
    let socket = PathBuf::from(format!("socket:[{inode}]"));
    std::fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
        let process: i32 = entry.file_name().to_str()?.parse().ok()?;
        let mut open = std::fs::read_dir(entry.path().join("fd")).ok()?.flatten();
        let has = open.any(|open| std::fs::read_link(open.path()).is_ok_and(|to| to == socket));
        has.then_some(process)
    })
}

/// Waits for a child to end, and returns its result.
pub fn finish(mut child: Child) -> Ran {
    let begun = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if begun.elapsed() > patience() {
            drop(child.kill());
            panic!("it does not end");
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ran::of(child.wait_with_output().unwrap())
}

/// The media type of one JSON object per line.
pub const NDJSON: &str = "application/x-ndjson";

/// The code of a refusal.
pub fn code(refusal: &ClientError) -> ErrorCode {
    refusal.problem().unwrap_or_else(|| panic!("{refusal}")).code
}

/// A batch of tasks that each leave a line.
pub fn batch(tasks: u32, script: &str) -> String {
    (0..tasks)
        .map(|number| {
            format!(
                "{{\"command\":[\"sh\",\"-c\",\"{script}\"],\"cpu_millicores\":250,\"name\":\"n{number}\"}}\n"
            )
        })
        .collect()
}
