//! Clients that know only the address of a TCP load balancer.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use grey_testkit::cluster::TestCluster;
use grey_testkit::forwarding::ECHO_SERVER;
use grey_testkit::{RunsGrey, finish, free_port, patience, require, wait_until};

use super::leader;

/// Passes connections to the servers in turn. Its host is `localhost`, which no server advertises.
struct Balancer<'a> {
    cluster: &'a TestCluster,
    url: String,
    servers: Arc<Mutex<Vec<String>>>,
    connections: Arc<AtomicUsize>,
}

fn carry(from: &TcpStream, to: &TcpStream) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    std::thread::spawn(move || {
        drop(to.set_nodelay(true).and_then(|()| std::io::copy(&mut from, &mut to)));
        drop(to.shutdown(Shutdown::Write));
    });
}

impl<'a> Balancer<'a> {
    fn before(cluster: &'a TestCluster, numbers: &[usize]) -> Balancer<'a> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let balancer = Balancer { cluster, url, servers: Arc::default(), connections: Arc::default() };
        balancer.choose(numbers);
        let (servers, connections) = (balancer.servers.clone(), balancer.connections.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let mut servers = servers.lock().unwrap();
                servers.rotate_left(1);
                if let Some(server) = servers.iter().find_map(|server| TcpStream::connect(server).ok()) {
                    connections.fetch_add(1, Ordering::Relaxed);
                    carry(&client, &server);
                    carry(&server, &client);
                }
            }
        });
        balancer
    }

    /// Sets the servers of new connections.
    fn choose(&self, numbers: &[usize]) {
        let address = |number: &usize| self.cluster.address(*number).replace("https://", "");
        *self.servers.lock().unwrap() = numbers.iter().map(address).collect();
    }
}

impl RunsGrey for Balancer<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.cluster.path(name)
    }

    fn command_of(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = self.cluster.command_of(program, arguments);
        command.env("GREY_ADDR", &self.url).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

fn echo(port: u16, bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let (mut stream, mut answer) = (TcpStream::connect(("127.0.0.1", port))?, vec![0; bytes.len()]);
    stream.set_read_timeout(Some(patience()))?;
    stream.write_all(bytes)?;
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

/// Three servers, of which the first one gets the balancer's name only by a restart.
fn named_after_its_founding() -> TestCluster {
    let cluster = TestCluster::founded(3);
    let refused = Balancer::before(&cluster, &[1]).grey(&["node", "list"]);
    assert!(refused.status != 0 && refused.errors.contains("GREY_CERTIFICATE_NAMES"), "{refused:?}");
    cluster.terminate("s1");
    cluster.set_variables(vec![("GREY_CERTIFICATE_NAMES", "grey.example.com,,localhost,".to_owned())]);
    cluster.led().grown()
}

#[test]
fn one_address_serves_through_a_rekey_and_the_loss_of_servers() {
    if !require("python3") {
        return;
    }
    // Given: a new issuing key, and a balancer that leads only to followers.
    let cluster = named_after_its_founding();
    let balancer = Balancer::before(&cluster, &[1, 2, 3]);
    let keys = || ["s1", "s2", "s3"].map(|name| std::fs::read(cluster.path(name).join("authority.key")).ok());
    let first_key = keys()[0].clone();
    balancer.ok(&["cluster", "rekey", "--root-key", "root.key"]);
    wait_until("all servers have the next key", || !keys().contains(&first_key));
    cluster.start_worker("w1");
    let leads = leader(&cluster).unwrap();
    let followers: Vec<usize> = (1..=3).filter(|number| format!("s{number}") != leads).collect();
    balancer.choose(&followers);

    // Then: a task gets its input, and its output, its port and a terminal in it can be reached.
    let (input, port) = (vec![7; 300_000], free_port().to_string());
    std::fs::write(cluster.path("input"), &input).unwrap();
    let script =
        r#"mkfifo go; python3 -c "$0" "$1" & echo before; cat go; kill $!; cp input "$GREY_OUT/copy""#;
    let mut run = balancer.command(&["run", "--in", "input", "--out", "copy", "--results", "results"]);
    run.args(["--disconnect", "1h", "--", "sh", "-c", script, ECHO_SERVER, &port]);
    let mut run = run.spawn().unwrap();
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().as_deref(), Some("before"), "{:?}", finish(run));
    let local = free_port();
    let forwarding = balancer.command(&["task", "port", "t1", &format!("{local}:{port}")]).spawn().unwrap();
    wait_until("the task's port answers", || echo(local, b"hello").is_ok_and(|answer| answer == b"hello"));
    balancer.ok(&["task", "exec", "--tty", "t1", "--", "test", "-t", "1"]);

    // When: the leader fails. Then: the output goes on, and the result arrives.
    cluster.kill_9(&leads);
    wait_until("the next leader reaches the task", || {
        balancer.grey(&["task", "exec", "t1", "--", "true"]).status == 0
    });
    // The task may exit before this program does, which changes its status.
    balancer.grey(&["task", "exec", "t1", "--", "sh", "-c", "echo after >go"]);
    let ran = finish(run);
    assert_eq!((ran.status, lines.collect::<Vec<_>>()), (0, vec!["after".to_owned()]), "{}", ran.errors);
    assert!(std::fs::read(cluster.path("results/copy")).unwrap() == input);
    assert_eq!(finish(forwarding).status, 0);

    // When: a client's server has no leader. Then: its retries take new connections, which can lead elsewhere.
    cluster.kill_9(&format!("s{}", followers[0]));
    balancer.connections.store(0, Ordering::Relaxed);
    let list = balancer.command(&["job", "list"]).spawn().unwrap();
    wait_until("the client connects again", || balancer.connections.load(Ordering::Relaxed) >= 3);
    cluster.start_server(&leads);
    assert_eq!(finish(list).status, 0);
}
