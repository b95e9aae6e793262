//! An executor and its events.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grey_agent::{Captured, EventSink, Executed, Execution, Executor, ExecutorEvent, Surroundings};
use grey_core::{
    AttemptId, BlobReference, Epoch, InputFile, Resources, SandboxLevel, TaskId, TaskLimits, TaskSpec,
};
use grey_exec::{NetworkOptions, ProcessExecutor, ProcessOptions};
use grey_proof::Digest;

/// Longer than anything a test waits for.
const PATIENCE: Duration = Duration::from_secs(60);

/// Both levels that a process can have; most rules hold at each.
pub(crate) const LEVELS: [SandboxLevel; 2] = [SandboxLevel::PidNamespace, SandboxLevel::ProcessGroup];

/// A task that runs `command`, for at most 50 s and with at most 1 MiB of output.
pub(crate) fn spec(command: &[&str]) -> TaskSpec {
    TaskSpec {
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        priority: 0,
        timeout_ms: 50_000,
        ..grey_fixtures::task_spec()
    }
}

/// A task that runs a shell script.
pub(crate) fn script(text: &str) -> TaskSpec {
    spec(&["sh", "-c", text])
}

/// An input file with the content of `source`.
pub(crate) fn input(path: &str, source: &Path, executable: bool) -> InputFile {
    let blob = BlobReference::of(&std::fs::read(source).unwrap());
    InputFile { path: path.to_owned(), blob, executable }
}

/// An attempt of a task that no other test uses.
pub(crate) fn fresh_attempt() -> AttemptId {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    AttemptId { task: TaskId(NEXT.fetch_add(1, Ordering::SeqCst)), epoch: Epoch(3) }
}

/// The execution of a task without files.
pub(crate) fn execution(attempt: AttemptId, spec: TaskSpec) -> Execution {
    Execution {
        attempt,
        tenant: "t".into(),
        job: "j9".to_owned(),
        index: 4,
        spec: Arc::new(spec),
        stdin: None,
        inputs: Vec::new(),
        blobs: Default::default(),
        store: None,
        secrets: Default::default(),
        surroundings: Surroundings::default(),
        held: Vec::new(),
        record: Vec::new(),
    }
}

/// Whether an executor reaches the level that the rig assumes. Otherwise, so many tests do not run.
pub(crate) fn has_pid_namespaces(tests: usize) -> bool {
    let root = tempfile::tempdir().unwrap();
    let (options, level) = (options(root.path(), 1), SandboxLevel::PidNamespace);
    let executor = ProcessExecutor::with_highest_level(options, sink().0, level).unwrap();
    let capabilities = executor.capabilities();
    if capabilities.sandbox != level {
        let notes = capabilities.notes.join("; ");
        grey_testkit::missing(
            "user-namespaces",
            &format!("{tests} tests of the executor need them: {notes}"),
        );
    }
    capabilities.sandbox == level
}

/// An executor on a directory of its own.
pub(crate) struct Rig {
    pub(crate) executor: ProcessExecutor,
    pub(crate) root: tempfile::TempDir,
    events: Mutex<Receiver<ExecutorEvent>>,
}

impl Rig {
    pub(crate) fn new() -> Rig {
        Rig::with(SandboxLevel::PidNamespace, 4)
    }

    /// An executor whose tasks may reach these private addresses.
    pub(crate) fn allowing(ranges: &[&str]) -> Rig {
        let root = tempfile::tempdir().unwrap();
        let allow = ranges.iter().map(|range| range.parse().unwrap()).collect();
        let network = NetworkOptions { allow, ..NetworkOptions::default() };
        let options = ProcessOptions { network, ..options(&root.path().join("work"), 4) };
        Rig::of(root, options, SandboxLevel::PidNamespace)
    }

    pub(crate) fn with(level: SandboxLevel, max_running: usize) -> Rig {
        let root = tempfile::tempdir().unwrap();
        let options = options(&root.path().join("work"), max_running);
        Rig::of(root, options, level)
    }

    fn of(root: tempfile::TempDir, options: ProcessOptions, level: SandboxLevel) -> Rig {
        let (sink, events) = sink();
        let executor = ProcessExecutor::with_highest_level(options, sink, level).unwrap();
        assert_eq!(executor.capabilities().sandbox, level, "{:?}", executor.capabilities().notes);
        Rig { executor, root, events: Mutex::new(events) }
    }

    /// A file outside of every attempt.
    pub(crate) fn file(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.root.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    pub(crate) fn directory(&self, attempt: AttemptId) -> PathBuf {
        let root = self.root.path().canonicalize().unwrap();
        root.join("work").join(format!("{}-{}", attempt.task, attempt.epoch))
    }

    pub(crate) fn event(&self) -> ExecutorEvent {
        self.events.lock().unwrap().recv_timeout(PATIENCE).expect("the executor said nothing")
    }

    /// Whether no event is pending.
    pub(crate) fn is_silent(&self) -> bool {
        self.events.lock().unwrap().try_recv().is_err()
    }

    pub(crate) fn expect_started(&self, attempt: AttemptId) {
        assert_eq!(self.event(), ExecutorEvent::Started(attempt));
    }

    pub(crate) fn expect_finished(&self) -> Executed {
        match self.event() {
            ExecutorEvent::Finished(executed) => *executed,
            other => panic!("{other:?} instead of an end"),
        }
    }

    /// The end of an attempt. Skips the events of starts.
    pub(crate) fn next_end(&self) -> Executed {
        loop {
            if let ExecutorEvent::Finished(executed) = self.event() {
                return *executed;
            }
        }
    }

    /// Starts an attempt and waits for its end.
    pub(crate) fn run(&self, spec: TaskSpec) -> Executed {
        self.run_execution(execution(fresh_attempt(), spec))
    }

    pub(crate) fn run_execution(&self, execution: Execution) -> Executed {
        self.executor.start(execution);
        match self.event() {
            ExecutorEvent::Finished(executed) => *executed,
            _ => self.expect_finished(),
        }
    }
}

pub(crate) fn sink() -> (EventSink, Receiver<ExecutorEvent>) {
    let (sender, receiver) = channel();
    // The receiver of a test that has failed is gone.
    // Samples come at any time.
    let send = move |event| drop((!matches!(event, ExecutorEvent::Sampled(_))).then(|| sender.send(event)));
    (Arc::new(send), receiver)
}

pub(crate) fn options(work_dir: &Path, max_running: usize) -> ProcessOptions {
    ProcessOptions {
        confines: false,
        separation: Default::default(),
        work_dir: work_dir.to_path_buf(),
        launcher: "/proc/self/exe".into(),
        shim_socket: None,
        max_running,
        descriptors: None,
        resources: Resources { cpu_millicores: 2_000, memory_bytes: 1 << 30, disk_bytes: 1 << 30 },
        default_limits: TaskLimits::default(),
        network: NetworkOptions::default(),
        least_isolation: SandboxLevel::None,
        download_cache_bytes: 1 << 20,
    }
}

/// Reads captured output back and checks its digest.
pub(crate) fn bytes(captured: &Captured) -> Vec<u8> {
    match captured {
        Captured::Inline(bytes) => bytes.clone(),
        Captured::Directory(..) => panic!("{captured:?}"),
        Captured::File { path, size_bytes, digest } => {
            let bytes = std::fs::read(path).unwrap();
            assert_eq!(bytes.len() as u64, *size_bytes);
            assert_eq!(Digest::of(&bytes), *digest);
            bytes
        }
    }
}

pub(crate) fn text(captured: &Captured) -> String {
    String::from_utf8(bytes(captured)).unwrap()
}

/// Whether a process of this machine has `mark` among its arguments.
pub(crate) fn lives(mark: &str) -> bool {
    std::fs::read_dir("/proc").unwrap().any(|entry| {
        let path = entry.unwrap().path().join("cmdline");
        let Ok(arguments) = std::fs::read(path) else { return false };
        arguments.split(|byte| *byte == 0).any(|argument| argument == mark.as_bytes())
    })
}

/// A run time for `sleep` that marks its process: no other test sleeps as long.
pub(crate) fn mark() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{}.{}", 100_000 + u64::from(std::process::id()), NEXT.fetch_add(1, Ordering::SeqCst))
}
