//! Networks of tasks at the isolation level `full`.
//!
//! Every address belongs to the test: it runs the executor in a network namespace, and servers in a second one behind a
//! virtual cable. No packet leaves them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_agent::Executor;
use grey_core::{Ability, Outcome, TaskLimits, TaskSpec};
use grey_testkit::{missing, require};

use crate::Test;
use crate::rig::{Rig, bytes, execution, fresh_attempt, input, script, spec, text};

pub(crate) const TESTS: &[Test] =
    &[("network_of_a_task_leads_where_it_may", network_of_a_task_leads_where_it_may)];

/// Roles of this binary: the executor's side, the servers, and a program inside of a task.
const WORKER: &str = "network-worker";
const SERVERS: &str = "network-servers";
const TASK: &str = "network-task";

/// The machine of the executor and that of the servers.
const HERE: &str = "198.51.100.1";
const THERE: &str = "198.51.100.2";
/// A second address of the servers, which no rule allows.
const FORBIDDEN: &str = "203.0.113.2";
/// An address whose packets the servers drop.
const SILENT: &str = "198.51.100.3";
const ECHO: u16 = 7;
const CLOSED: u16 = 9;
/// A slow reader, which tells the next connection how many bytes it got.
const SINK: u16 = 10;
const RESOLVER: u16 = 53;
const LISTENING: u16 = 8_080;
/// A refusal comes at once. The kernel would repeat an unanswered request after a second.
const AT_ONCE: Duration = Duration::from_millis(900);
const BULK_BYTES: usize = 8 * 1024 * 1024;
const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) fn played(role: &str, rest: &[String]) -> bool {
    match role {
        WORKER => worker(),
        SERVERS => servers(),
        TASK if rest == ["upload"] => upload(),
        TASK if rest == ["hoard"] => hoard(),
        TASK => task(rest),
        _ => return false,
    }
    true
}

fn network_of_a_task_leads_where_it_may() {
    if !require("network-namespaces") {
        return;
    }
    let own = std::env::current_exe().unwrap();
    let status = Command::new("unshare").args(["--net", "--mount"]).arg(own).arg(WORKER).status().unwrap();
    assert!(status.success(), "{status:?}");
}

fn ip(arguments: &str) {
    let ran = Command::new("ip").args(arguments.split(' ')).output().unwrap();
    assert!(ran.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&ran.stderr));
}

/// The servers, which end with their standard input.
struct Neighbour(Child);

impl Neighbour {
    fn start() -> Neighbour {
        let own = std::env::current_exe().unwrap();
        let mut unshared = Command::new("unshare");
        let piped = unshared.arg("--net").arg(own).arg(SERVERS).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = piped.spawn().unwrap();
        let mut said = BufReader::new(child.stdout.take().unwrap());
        let mut hear = |expected: &str| {
            let mut line = String::new();
            said.read_line(&mut line).unwrap();
            assert_eq!(line.trim(), expected);
        };
        hear("begun");
        ip("link set lo up");
        ip(&format!("link add here type veth peer name there netns {}", child.id()));
        ip(&format!("address add {HERE}/24 dev here"));
        ip("link set here up");
        ip(&format!("route add {FORBIDDEN}/32 dev here"));
        ip(&format!("neighbour add {SILENT} lladdr 02:00:00:00:00:03 dev here"));
        child.stdin.as_mut().unwrap().write_all(b"go\n").unwrap();
        hear("ready");
        Neighbour(child)
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

fn servers() {
    println!("begun");
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).unwrap();
    ip("link set lo up");
    ip(&format!("address add {THERE}/24 dev there"));
    ip(&format!("address add {FORBIDDEN}/32 dev there"));
    ip("link set there up");
    let listener = TcpListener::bind(("0.0.0.0", ECHO)).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            std::thread::spawn(move || echo(stream.unwrap()));
        }
    });
    let sink = TcpListener::bind(("0.0.0.0", SINK)).unwrap();
    std::thread::spawn(move || {
        loop {
            let (mut stream, mut buffer, mut total) = (sink.accept().unwrap().0, vec![0; 64 * 1024], 0);
            while let Ok(length @ 1..) = stream.read(&mut buffer) {
                total += length;
                std::thread::sleep(Duration::from_millis(5));
            }
            write!(sink.accept().unwrap().0, "{total}").unwrap();
        }
    });
    for port in [ECHO, RESOLVER] {
        let socket = UdpSocket::bind(("0.0.0.0", port)).unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 65_535];
            while let Ok((length, from)) = socket.recv_from(&mut buffer) {
                let _ = socket.send_to(&buffer[..length], from);
            }
        });
    }
    println!("ready");
    // The test closes its end.
    let _ = std::io::stdin().read_line(&mut line);
}

/// Returns everything, and ends its half after the other one.
fn echo(mut stream: TcpStream) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(length @ 1..) = stream.read(&mut buffer) {
        if stream.write_all(&buffer[..length]).is_err() {
            return;
        }
    }
}

fn connected(network: &str) -> TaskSpec {
    let mut spec = spec(&["./test", TASK, network]);
    spec.options.limits = Some(TaskLimits::default());
    spec.options.full_isolation = Some(());
    spec.options.internet = (network == "internet").then_some(());
    spec.options.host_network = (network == "host").then_some(());
    spec.inputs = vec![input("test", &std::env::current_exe().unwrap(), true)];
    spec.timeout_ms = 60_000;
    spec
}

fn worker() {
    let _neighbour = Neighbour::start();
    let directory = tempfile::tempdir().unwrap();
    let resolvers = directory.path().join("resolv.conf");
    std::fs::write(&resolvers, format!("search test.example\nnameserver {THERE}\n")).unwrap();
    let mounted =
        Command::new("mount").arg("--bind").arg(&resolvers).arg("/etc/resolv.conf").status().unwrap();
    assert!(mounted.success());
    let _listener = TcpListener::bind((HERE, LISTENING)).unwrap();
    let rig = Rig::allowing(&["198.51.100.0/24"]);
    let capabilities = rig.executor.capabilities();
    if !capabilities.abilities.has(Ability::Internet) {
        return missing("full-isolation", capabilities.notes.last().map_or("", String::as_str));
    }
    for network in ["internet", "host"] {
        let mut wanted = execution(fresh_attempt(), connected(network));
        wanted.inputs = vec![std::env::current_exe().unwrap()];
        let begun = Instant::now();
        let executed = rig.run_execution(wanted);
        let said = text(&executed.stdout) + &String::from_utf8_lossy(&bytes(&executed.stderr));
        println!("{network}, {:?}: {said}", begun.elapsed());
        assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
        rig.executor.release(executed.attempt);
    }
    let run = |role: &str, memory_bytes: Option<u64>| {
        let mut wanted = connected("internet");
        wanted.command = ["./test", TASK, role].map(str::to_owned).to_vec();
        wanted.options.limits = Some(TaskLimits { memory_bytes, ..TaskLimits::default() });
        let mut wanted = execution(fresh_attempt(), wanted);
        wanted.inputs = vec![std::env::current_exe().unwrap()];
        rig.run_execution(wanted)
    };
    // The data of a task that exits at once arrives, and a process that it leaves behind does not delay its end.
    let executed = run("upload", None);
    assert!(
        executed.outcome == Outcome::Exited(0) && executed.usage.duration_us < 50_000_000,
        "{executed:?}"
    );
    let delivered = || std::io::read_to_string(TcpStream::connect((THERE, SINK)).unwrap()).unwrap();
    assert_eq!(delivered(), BULK_BYTES.to_string());
    // So does the data that a task sends in the grace time of its stop.
    let mut stopped = spec(&[
        "bash",
        "-c",
        &format!(
            "trap 'head -c {BULK_BYTES} /dev/zero >/dev/tcp/{THERE}/{SINK}; exit' TERM; sleep 100 & wait"
        ),
    ]);
    (stopped.options, stopped.timeout_ms) = (connected("internet").options, 6_000);
    stopped.options.stop_grace_ms = Some(30_000);
    assert_eq!(rig.run(stopped).outcome, Outcome::TimedOut);
    assert_eq!(delivered(), BULK_BYTES.to_string());
    // A task ends with its gateway, and not at its timeout.
    let executed = run("hoard", Some(32 << 20));
    assert!(
        executed.outcome == Outcome::OutOfMemory && executed.usage.duration_us < 50_000_000,
        "{executed:?}"
    );
    // Nothing of these networks is left to a task without one.
    let mut plain = script("cat /proc/net/route; ls /etc/resolv.conf");
    plain.options = connected("none").options;
    let executed = rig.run(plain);
    assert!(text(&executed.stdout).lines().all(|line| line.starts_with("Iface")), "{executed:?}");
    assert_eq!(executed.outcome, Outcome::Exited(2), "{executed:?}");
}

/// The error of a connection, and that the first request gets it. Without an answer to that request, every try takes
/// more than a second. A busy machine delays only some of them.
fn refused(address: &str, port: u16) -> std::io::ErrorKind {
    let address = SocketAddr::new(address.parse().unwrap(), port);
    let (first_try, mut kind) = (Instant::now(), None);
    loop {
        let begun = Instant::now();
        let error = TcpStream::connect_timeout(&address, PATIENCE).expect_err("it is refused");
        assert_eq!(*kind.get_or_insert(error.kind()), error.kind(), "{address}");
        if begun.elapsed() < AT_ONCE {
            return error.kind();
        }
        assert!(first_try.elapsed() < PATIENCE, "{address}: {error} never came at once");
    }
}

/// Sends a datagram, and returns the answer.
fn asked(address: IpAddr, port: u16, length: usize) -> std::io::Result<usize> {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.connect((address, port)).unwrap();
    socket.send(&vec![7; length])?;
    let mut buffer = vec![0; 65_535];
    let received = socket.recv(&mut buffer)?;
    assert!(buffer[..received].iter().all(|byte| *byte == 7));
    Ok(received)
}

/// Sends much data through a connection, ends that half, and reads the same data back.
fn exchange(bytes: usize) {
    let stream = Arc::new(TcpStream::connect((THERE, ECHO)).unwrap());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let data: Vec<u8> = (0..bytes).map(|place| (place / 251 + place) as u8).collect();
    let (sending, sent) = (stream.clone(), data.clone());
    let sender = std::thread::spawn(move || {
        (&*sending).write_all(&sent).unwrap();
        sending.shutdown(Shutdown::Write).unwrap();
    });
    let mut received = Vec::with_capacity(bytes);
    (&*stream).read_to_end(&mut received).unwrap();
    sender.join().unwrap();
    assert!(received == data, "{} of {bytes} bytes came back, or others", received.len());
}

fn upload() {
    let left_open = std::os::fd::OwnedFd::from(TcpStream::connect((THERE, ECHO)).unwrap());
    drop(Command::new("sleep").arg("100").stdin(left_open).spawn().unwrap());
    TcpStream::connect((THERE, SINK)).unwrap().write_all(&vec![1; BULK_BYTES]).unwrap();
}

/// Fills the buffers of many connections in the gateway.
fn hoard() {
    let mut streams: Vec<TcpStream> = (0..400).map(|_| TcpStream::connect((THERE, ECHO)).unwrap()).collect();
    let mut data = vec![1; 64 * 1024];
    for stream in &mut streams {
        for _ in 0..4 {
            stream.write_all(&data).and_then(|()| stream.read_exact(&mut data)).unwrap();
        }
    }
}

fn task(arguments: &[String]) {
    use std::io::ErrorKind::{ConnectionRefused, HostUnreachable};
    let is_host = arguments == ["host"];
    let begun = Instant::now();
    exchange(BULK_BYTES);
    println!("{BULK_BYTES} bytes in both directions in {:?}", begun.elapsed());
    let many: Vec<_> = (0..100).map(|_| std::thread::spawn(|| exchange(20_000))).collect();
    many.into_iter().for_each(|one| one.join().unwrap());
    assert_eq!(refused(THERE, CLOSED), ConnectionRefused);
    let there: IpAddr = THERE.parse().unwrap();
    for length in [0, 1, 1_400, 60_000] {
        assert_eq!(asked(there, ECHO, length).unwrap(), length);
    }
    assert_eq!(asked(there, CLOSED, 1).unwrap_err().kind(), ConnectionRefused);
    // The resolver of the machine answers.
    let file = std::fs::read_to_string("/etc/resolv.conf").unwrap();
    assert!(file.contains("search test.example"), "{file}");
    let resolver = file.lines().find_map(|line| line.strip_prefix("nameserver ")).unwrap();
    assert_eq!(asked(resolver.parse().unwrap(), RESOLVER, 30).unwrap(), 30);
    let local = TcpListener::bind("127.0.0.1:0").unwrap();
    TcpStream::connect(local.local_addr().unwrap()).unwrap();
    if is_host {
        assert_eq!(resolver, THERE);
        TcpStream::connect((HERE, LISTENING)).unwrap();
        return;
    }
    // The gateway refuses the machine itself, and addresses without a rule.
    assert_eq!(refused(HERE, LISTENING), HostUnreachable);
    assert_eq!(refused(FORBIDDEN, ECHO), HostUnreachable);
    assert_eq!(refused(resolver, ECHO), HostUnreachable);
    assert_eq!(asked(FORBIDDEN.parse().unwrap(), ECHO, 1).unwrap_err().kind(), HostUnreachable);
    assert_eq!(refused("127.0.0.1", LISTENING), ConnectionRefused);
    // Requests that the task has given up leave room for others.
    let silent = SocketAddr::new(SILENT.parse().unwrap(), ECHO);
    for _ in 0..1_100 {
        TcpStream::connect_timeout(&silent, Duration::from_micros(500)).unwrap_err();
    }
    exchange(1);
    // The gateway has the task's user, and the task cannot see it.
    let is_process = |name: &str| name.bytes().all(|byte| byte.is_ascii_digit());
    let names =
        std::fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let processes: Vec<String> = names.filter(|name| is_process(name)).collect();
    assert_eq!(processes, [std::process::id().to_string()]);
}
