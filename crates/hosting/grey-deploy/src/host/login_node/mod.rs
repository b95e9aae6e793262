//! The requests to a login node of Slurm. All login nodes and compute nodes share the directory of the cluster.

mod attendant;
mod claim;
mod pools;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use grey_proof::Digest;
use serde_json::Value;

pub use self::attendant::attend_login_node;
use self::claim::{Claim, host_name};
use super::error::HostError;
use super::node::Node;
use super::{account, answer};
use crate::protocol::{ARGUMENT, Change, Holder, LoginAction, NodeSpec, Role, Site, Woken};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The ports from which the server's is drawn. Linux gives later ones to outgoing connections.
const PORTS: Range<u16> = 20_000..32_768;
const PORT_TRIES: usize = 100;

/// The files that a cluster on Slurm has beside those of its server.
struct Files(PathBuf);

impl Files {
    fn of(site_directory: &Path) -> Files {
        Files(site_directory.join("slurm"))
    }

    fn claim(&self) -> Claim {
        Claim(self.0.join("host.json"))
    }

    /// The server's HOST:PORT, which workers follow.
    fn address(&self) -> PathBuf {
        self.0.join("address")
    }

    fn token(&self) -> PathBuf {
        self.0.join("autoscaler.token")
    }

    fn pools(&self) -> PathBuf {
        self.0.join("pools.toml")
    }

    fn worker_config(&self) -> PathBuf {
        self.0.join("worker.toml")
    }

    fn endpoint(&self) -> Option<String> {
        Some(fs::read_to_string(self.address()).ok()?.trim().to_owned())
    }

    fn port(&self) -> Option<u16> {
        self.endpoint()?.rsplit(':').next()?.parse().ok()
    }
}

/// Serves the request in a login shell if Slurm's commands are missing. Many sites add them to `PATH` only there.
pub(super) fn find_slurm() {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if !std::env::split_paths(&path).any(|directory| directory.join("sbatch").is_file())
        && let Ok(program) = std::env::current_exe()
    {
        // Without bash, the request goes on here, and says what it lacks.
        drop(
            Command::new("bash").args(["-l", "-c", &format!(r#"exec "$0" {ARGUMENT}"#)]).arg(program).exec(),
        );
    }
}

pub(super) fn reaches(endpoint: &str) -> bool {
    let mut addresses = endpoint.to_socket_addrs().into_iter().flatten().take(4);
    addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
}

/// The address from which this host reaches the compute nodes. Its name often stands for an interface that they lack.
fn address_towards_nodes() -> Option<IpAddr> {
    let node = grey_autoscale::site::address_of_a_node()?;
    let node = (node.as_str(), 9).to_socket_addrs().ok()?.find(std::net::SocketAddr::is_ipv4)?;
    // This sends nothing.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(node).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
}

pub(super) struct LoginNode<'a> {
    site: &'a Site,
    files: Files,
}

impl<'a> LoginNode<'a> {
    pub(super) fn of(site: &'a Site) -> LoginNode<'a> {
        LoginNode { site, files: Files::of(Path::new(&site.directory)) }
    }

    fn server(&self) -> Node<'a> {
        Node::of(self.site, Role::Server)
    }

    fn claim(&self, off: Option<&str>) -> Result<Option<Holder>, HostError> {
        // The upload of the binary has made the directory, and a scratch file system shows it to all users.
        let directory = Path::new(&self.site.directory);
        let closed = fs::set_permissions(directory, fs::Permissions::from_mode(0o700));
        closed.and_then(|()| fs::create_dir_all(&self.files.0)).map_err(HostError::io("use", directory))?;
        let holder = self.files.claim().take(off)?;
        Ok(holder.map(|holder| Holder { endpoint: self.files.endpoint(), ..holder }))
    }

    fn release(&self) -> Result<(), HostError> {
        self.files.claim().must_be_own()?;
        self.server().service().stop()?;
        self.files.claim().give_up()
    }

    /// The last port if it is still to be had, so that the tunnel and the workers find the server at once.
    fn choose_port(&self, is_running: bool) -> Result<u16, HostError> {
        if let Some(last) = self.files.port().filter(|port| is_running || is_free(*port)) {
            return Ok(last);
        }
        let span = u32::from(PORTS.end - PORTS.start);
        let drawn = (0..PORT_TRIES).filter_map(|_| u16::try_from(getrandom::u32().ok()? % span).ok());
        drawn.map(|offset| PORTS.start + offset).find(|port| is_free(*port)).ok_or(HostError::NoPort)
    }

    fn wake(
        &self,
        mut node: NodeSpec,
        given: Option<[String; 2]>,
        may_restart: bool,
        secrets_key: Option<Digest>,
    ) -> Result<Woken, HostError> {
        self.files.claim().must_be_own()?;
        let host = host_name();
        let is_running = self.server().service().is_running();
        if node.port == 0 {
            node.port = self.choose_port(is_running)?;
        }
        let given = given.and_then(|[name, address]| (name == host).then_some(address));
        let address =
            given.or_else(|| Some(address_towards_nodes()?.to_string())).unwrap_or_else(|| host.clone());
        node.endpoint = format!("{address}:{}", node.port);
        let started = self.server().start(&node, None, may_restart, secrets_key)?;
        // A server that has not restarted keeps its address.
        if started.change != Change::Outdated && self.files.endpoint().as_ref() != Some(&node.endpoint) {
            account::write(&self.files.address(), &format!("{}\n", node.endpoint), 0o600, None)?;
        }
        Ok(Woken { started, host, port: self.files.port().unwrap_or(node.port) })
    }

    /// Gives back all allocations of a server that has stopped, and then the claim.
    pub(super) fn shut_down(&self) -> Result<(), HostError> {
        pools::stop_machines(&self.files)?;
        self.files.claim().give_up()
    }

    pub(super) fn serve(&self, action: LoginAction) -> Result<Value, HostError> {
        match action {
            LoginAction::Claim { off } => answer(self.claim(off.as_deref())),
            LoginAction::Release => answer(self.release()),
            LoginAction::Plan(spec) => {
                let planned = pools::write(self.site, &self.files, spec)?;
                if planned.has_changed {
                    self.server().outdate();
                }
                answer(Ok(planned))
            }
            LoginAction::Wake { node, address, may_restart, secrets_key } => {
                answer(self.wake(node, address, may_restart, secrets_key))
            }
            LoginAction::Name => answer(Ok(host_name())),
            LoginAction::Token(token) => answer(account::write(&self.files.token(), &token, 0o600, None)),
            LoginAction::Reaches(endpoint) => answer(Ok(reaches(&endpoint))),
        }
    }
}
