//! Brings each host to the state that the record describes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_api::{Client, JoinTokenRequest, NodeStatus, calls};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Progress, Reporter};
use grey_proof::Digest;
use serde::Serialize;

use crate::binary::Binary;
use crate::keys::{Access, cluster_of, root_key_of};
use crate::protocol::{Action, Change, Identity, Inspection, Role, Site, Started};
use crate::record::{Host, Record, Wish};
use crate::ssh::Ssh;

/// After a new issuing key, a node may need a minute for its certificate.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
const JOIN_TOKEN_MS: u64 = 3_600_000;

/// The outcome of `grey cluster up`.
#[derive(Debug, Serialize)]
pub struct Summary {
    /// The name of the cluster and of its context.
    pub name: String,
    pub nodes: Vec<NodeSummary>,
    /// The hosts that are not as they should be.
    pub failed: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct NodeSummary {
    pub host: String,
    pub role: &'static str,
    pub name: String,
    pub change: Change,
    pub systemd: bool,
}

/// A host that has answered.
struct Reached<'a> {
    ssh: Ssh,
    site: Site,
    /// The binary that it should have, unless there is none for its architecture.
    wanted: Option<&'a Binary>,
    /// The digest of the one that it has.
    present: Option<Digest>,
    nodes: Vec<Identity>,
}

struct Run<'a> {
    record: Record,
    reporter: &'a dyn Reporter,
    reached: BTreeMap<String, Reached<'a>>,
    summary: Summary,
    /// After a fault, a further restart could cost the majority, or spread a broken binary.
    may_restart: bool,
}

/// Reports the failure of one host, after which the others go on.
pub(crate) fn report(reporter: &dyn Reporter, host: &str, error: &Error) {
    let hint = error.hint.as_ref().map(|hint| format!("\n  {hint}")).unwrap_or_default();
    reporter.notify(NoticeKind::Failure, &format!("{host}: {}{hint}", error.message));
}

/// Repeats a check until it passes. Otherwise, it returns the last objection.
async fn until<T>(check: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let begun = Instant::now();
    loop {
        match check().await {
            Err(_) if begun.elapsed() < READY_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            last => return last,
        }
    }
}

/// The reason why a node does not take part yet.
fn objection(node: Option<&NodeStatus>) -> Option<String> {
    let Some(node) = node else { return Some("it has not joined".to_owned()) };
    match (&node.replication, node.presence.as_deref(), &node.closure) {
        (Some(copy), ..) if copy.votes && ["leads", "in_step"].contains(&copy.state.as_str()) => None,
        (_, Some("present"), None) => None,
        (_, Some("present"), Some(closure)) => Some(format!("it takes no tasks: {closure}")),
        _ => Some("it is not in contact with the leader".to_owned()),
    }
}

impl Reached<'_> {
    fn ask<T: serde::de::DeserializeOwned>(&self, action: Action) -> Result<T, Error> {
        self.ssh.ask(&self.site.binary, &self.site, action)
    }

    fn identity(&self, role: Role) -> Option<&Identity> {
        self.nodes.iter().find(|node| node.role == role)
    }

    /// Copies the binary, unless the host has it. The earlier one stays in place until the new one has run.
    fn install(&mut self, feature_level: Option<u16>, reporter: &dyn Reporter) -> Result<(), Error> {
        let Some(binary) = self.wanted.filter(|binary| Some(binary.digest) != self.present) else {
            return Ok(());
        };
        let place = format!("{}.new", self.site.binary);
        let copying = format!("copying the binary to {}", self.site.host);
        let copied = reporter.during_blocking(&copying, || self.ssh.upload(&binary.path, &place));
        copied.map_err(|error| {
            Error::failed(format!("cannot copy the binary to {place}: {}", error.message))
        })?;
        let installed =
            self.ssh.ask(&place, &self.site, Action::Install { digest: binary.digest, feature_level });
        let Inspection { binary, nodes } = installed.map_err(|error| {
            // The first error matters more.
            drop(self.ssh.remove(&place));
            let error = Error::failed(format!("the binary does not work there: {}", error.message));
            error.hint("give --binary a full build of this version for that host, such as a static one")
        })?;
        self.present = Some(binary);
        self.nodes = nodes;
        Ok(())
    }

    /// Adds the end of a node's log to an error.
    fn with_log(&self, role: Role, error: Error) -> Error {
        let log: Vec<String> = self.ask(Action::Log(role)).unwrap_or_default();
        let lines =
            String::from_iter(log.iter().map(|line| format!("\n    {}", grey_client::harmless(line))));
        Error { message: format!("its {} is not ready: {}{lines}", role.name(), error.message), ..error }
    }
}

impl<'a> Run<'a> {
    fn fail(&mut self, host: &Host, error: &Error) {
        report(self.reporter, &host.destination, error);
        self.summary.failed.push(host.destination.clone());
        let ran_before = self.reached.remove(&host.name).is_some_and(|reached| !reached.nodes.is_empty());
        self.may_restart &= !host.is_server && !ran_before;
    }

    fn reach(
        &mut self,
        host: &mut Host,
        binaries: &'a [Binary],
        machines: &mut BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let ssh = Ssh::to(&host.destination, host.options.uses_sudo)?;
        let machine =
            self.reporter.during_blocking(&format!("connecting to {}", host.name), || ssh.probe())?;
        if machine.system != "Linux" {
            return Err(Error::failed(format!(
                "it runs {}, and nodes need Linux",
                grey_client::harmless(&machine.system)
            )));
        } else if let Some(other) = machines.insert(machine.identity.clone(), host.destination.clone()) {
            return Err(Error::failed(format!("it is the same machine as {other}")));
        } else if !machine.is_root && (host.options.has_root_worker || host.options.is_for_all_users) {
            return Err(Error::failed("--root-workers and --all-users need root")
                .hint("log in as root, or add --sudo"));
        }
        let mut settled = host.clone();
        settled.settle(&self.record.name, &machine);
        settled.address.get_or_insert_with(|| ssh.host_name().to_owned());
        let site = settled.site(&self.record.name).ok_or_else(|| Error::failed("it has no directory"))?;
        let wanted = binaries.iter().find(|binary| binary.architecture == machine.architecture);
        // A host without a working binary gets one.
        let found = ssh.ask::<Inspection>(&site.binary, &site, Action::Inspect).ok();
        if wanted.is_none() {
            let architecture = grey_client::harmless(&machine.architecture);
            if found.is_none() {
                let error = Error::failed(format!("it needs a binary for Linux on {architecture}"));
                return Err(error.hint("name one with --binary"));
            }
            self.reporter
                .note(&format!("{} keeps its binary, because no --binary is for {architecture}", host.name));
        }
        let present = found.as_ref().map(|found| found.binary);
        let mut reached =
            Reached { ssh, site, wanted, present, nodes: found.map(|found| found.nodes).unwrap_or_default() };
        if present.is_none() {
            reached.install(self.record.feature_level, self.reporter)?;
        }
        let own = self.record.root_key_file()?.exists().then(|| root_key_of(&self.record)).transpose()?;
        if reached.nodes.iter().any(|node| Some(node.cluster) != own.as_ref().map(cluster_of)) {
            let error = Error::failed(format!("{} has a node of another cluster", reached.site.directory));
            return Err(error.hint("use the machine that has set it up, or choose another --name and --port"));
        }
        self.reached.insert(host.name.clone(), reached);
        *host = settled;
        Ok(())
    }

    /// Connects to all hosts. A new one that fails is forgotten, because its name may be a mistake.
    fn reach_all(&mut self, binaries: &'a [Binary], earlier: &Record) -> Result<(), Error> {
        let mut machines = BTreeMap::new();
        let mut hosts = self.record.hosts.clone();
        for host in &mut hosts {
            if let Err(error) = self.reach(host, binaries, &mut machines) {
                self.fail(host, &error);
            }
        }
        if let Some(server) = hosts.iter().find(|host| host.is_server && host.places.is_none()) {
            let error = Error::failed(format!(
                "no node was started, because {} was to be a server",
                server.destination
            ));
            return Err(error.hint("repair that host, or name others first"));
        }
        hosts.retain(|host| host.places.is_some());
        let unreached =
            hosts.iter().map(|host| host.name.clone()).filter(|name| !self.reached.contains_key(name));
        let unreached = Vec::from_iter(unreached);
        self.record.hosts = hosts;
        unreached.iter().for_each(|name| self.record.take_back(name, earlier));
        self.record.write()
    }

    /// Founds the cluster, or starts those of its servers that are down, so that there is a majority to ask.
    fn wake_servers(&mut self) -> Result<(), Error> {
        let servers = Vec::from_iter(self.record.servers().cloned());
        if self.record.ca.is_none()
            && let Some(first) = servers.first()
            && let Some(reached) = self.reached.get_mut(&first.name)
        {
            reached.install(None, self.reporter)?;
            let node = self.record.spec(first, Role::Server);
            let founded = reached.ask(Action::Found { node, root_key: root_key_of(&self.record)? });
            self.record.ca = Some(
                founded
                    .map_err(|error| Error::failed(format!("{}: {}", first.destination, error.message)))?,
            );
            self.record.write()?;
            reached.nodes = reached.ask::<Inspection>(Action::Inspect)?.nodes;
            let file = self.record.root_key_file()?;
            self.reporter.note(&format!(
                "founded the cluster `{}`; keep a copy of its root key, {}",
                self.record.name,
                file.display()
            ));
        }
        let mut is_awake = false;
        for host in &servers {
            let Some(reached) =
                self.reached.get(&host.name).filter(|reached| reached.identity(Role::Server).is_some())
            else {
                continue;
            };
            let node = self.record.spec(host, Role::Server);
            match reached.ask::<Started>(Action::Start { node, join_token: None, may_restart: false }) {
                Ok(started) => {
                    is_awake = true;
                    self.note(host, Role::Server, &started);
                }
                Err(error) => self.fail(host, &error),
            }
        }
        // One that SSH does not reach may still run.
        match is_awake || servers.iter().any(|host| host.places.is_some() && self.is_unreached(host)) {
            true => Ok(()),
            false => Err(Error::failed("no server of the cluster runs")
                .hint(format!(
                "to begin again, for example with another --port, run `grey cluster down --name {} --delete-data`",
                self.record.name
            ))),
        }
    }

    fn is_unreached(&self, host: &Host) -> bool {
        self.record.renew_at_ms.is_some() && !self.reached.contains_key(&host.name)
    }

    fn note(&mut self, host: &Host, role: Role, started: &Started) {
        let Some(name) = host.site(&self.record.name).map(|site| site.node_name(role)) else { return };
        let nodes = &mut self.summary.nodes;
        match nodes.iter_mut().find(|node| node.name == name) {
            Some(_) if started.change == Change::Unchanged => {}
            Some(node) => node.change = started.change,
            None => nodes.push(NodeSummary {
                host: host.destination.clone(),
                role: role.name(),
                name,
                change: started.change,
                systemd: started.has_systemd,
            }),
        }
    }

    /// A token for a node that is no member. An earlier node of its name has lost its data, so it is removed.
    async fn invitation(client: &Client, reached: &Reached<'_>, role: Role) -> Result<Option<String>, Error> {
        let nodes = client.call(calls::list_nodes()).await?.nodes;
        let own = reached.identity(role).map(|identity| identity.node.to_string());
        if nodes.iter().any(|node| Some(&node.id) == own.as_ref()) {
            return Ok(None);
        }
        let name = reached.site.node_name(role);
        for earlier in nodes.iter().filter(|node| node.name == name && node.role == role.name()) {
            client.call(calls::remove_node(&earlier.id)).await?;
        }
        let request = JoinTokenRequest { role: role.name().to_owned(), valid_ms: JOIN_TOKEN_MS, owner: None };
        Ok(Some(client.call(calls::create_join_token(&request)).await?.token))
    }

    /// Joins or updates a node, and waits until it takes part.
    async fn bring(&mut self, host: &Host, role: Role, access: &Access) -> Result<(), Error> {
        let client = access.client(&self.record.urls())?;
        let Some(reached) = self.reached.get_mut(&host.name) else { return Ok(()) };
        if self.may_restart || reached.nodes.is_empty() {
            reached.install(self.record.feature_level, self.reporter)?;
        }
        let is_current = reached.wanted.is_none_or(|binary| Some(binary.digest) == reached.present);
        let join_token = Run::invitation(&client, reached, role).await?;
        let node = self.record.spec(host, role);
        let own_url = [format!("https://{}", node.endpoint)];
        let mut started: Started =
            reached.ask(Action::Start { node, join_token, may_restart: self.may_restart })?;
        if !is_current {
            started.change = Change::Outdated;
        }
        let name = reached.site.node_name(role);
        let is_ready = async || {
            let nodes = client.call(calls::list_nodes()).await?.nodes;
            let node = nodes
                .iter()
                .filter(|node| node.name == name && node.role == role.name())
                .max_by_key(|node| node.admitted_at_ms);
            if let Some(objection) = objection(node) {
                return Err(Error::failed(objection));
            } else if role == Role::Server {
                access.client(&own_url)?.with_retries(None).call(calls::check_ready()).await?;
            }
            Ok(())
        };
        let ready = self.reporter.during(&format!("waiting for {name}"), until(is_ready)).await;
        ready.map_err(|error| reached.with_log(role, error))?;
        self.note(host, role, &started);
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), Error> {
        let mut access = Access::of(&self.record)?;
        let renewal = access.renew(&mut self.record, true, self.reporter);
        self.reporter.during("waiting for the servers", renewal).await.map_err(|error| {
            error.hint(format!(
                "this machine and all hosts must reach the servers at port {}; --address HOST=ADDRESS names another address",
                self.record.port
            ))
        })?;
        let client = access.client(&self.record.urls())?;
        self.reporter
            .during("waiting for the servers", until(async || Ok(client.call(calls::get_cluster()).await?)))
            .await?;
        let hosts = self.record.hosts.clone();
        let servers = hosts.iter().filter(|host| host.is_server).map(|host| (host, Role::Server));
        for (host, role) in
            servers.chain(hosts.iter().filter(|host| host.is_worker).map(|host| (host, Role::Worker)))
        {
            if let Err(error) = self.bring(host, role, &access).await {
                self.fail(host, &error);
            }
        }
        for host in hosts.iter().filter(|host| host.options.is_for_all_users) {
            let Some(reached) = self.reached.get_mut(&host.name) else { continue };
            let action = Action::Share {
                addresses: self.record.urls(),
                ca: self.record.ca.clone().unwrap_or_default(),
            };
            let installed = if self.may_restart {
                reached.install(self.record.feature_level, self.reporter)
            } else {
                Ok(())
            };
            if let Err(error) = installed.and_then(|()| reached.ask::<()>(action)) {
                self.fail(host, &error);
            }
        }
        self.advise();
        Ok(())
    }

    fn advise(&self) {
        let mut plain = Vec::from_iter(
            self.summary.nodes.iter().filter(|node| !node.systemd).map(|node| node.host.as_str()),
        );
        plain.sort_unstable();
        plain.dedup();
        if !plain.is_empty() {
            let text = format!(
                "warning: on {}, systemd does not run the nodes, so they will not survive a reboot, nor a logout that ends \
                 your processes. `grey cluster up` starts them again; for an ordinary user, `loginctl enable-linger` helps",
                plain.join(", ")
            );
            self.reporter.notify(NoticeKind::UnexpectedCluster, &text);
        }
        if self.summary.nodes.iter().any(|node| node.change == Change::Outdated) {
            self.reporter
                .note("after that fault, no further node was restarted; repair it, and run this again");
        } else if self.record.feature_level < Some(grey_request::NEWEST_FEATURE_LEVEL) {
            self.reporter.note("the feature level is unchanged; when you are content with this version, run `grey cluster upgrade`");
        }
    }
}

/// Sets up, extends, repairs or upgrades a cluster.
pub fn up(wish: &Wish, reporter: &dyn Reporter) -> Result<Summary, Error> {
    let name = Record::name_of(wish.name.as_deref(), false)?;
    let binaries = Binary::all(&wish.binaries)?;
    let _lock = Record::lock(&name)?;
    let mut record =
        Record::read(&name)?.unwrap_or_else(|| Record { name: name.clone(), ..Record::default() });
    record.context()?;
    let earlier = record.clone();
    record.add(wish)?;
    let summary = Summary { name, nodes: Vec::new(), failed: Vec::new() };
    let mut run = Run { record, reporter, reached: BTreeMap::new(), summary, may_restart: true };
    run.reach_all(&binaries, &earlier)?;
    run.wake_servers()?;
    block_on(run.finish())?;
    Ok(run.summary)
}
