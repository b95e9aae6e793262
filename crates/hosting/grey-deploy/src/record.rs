//! The things that the user's machine remembers of a cluster: its hosts, and its root key.

use std::fs::File;
use std::net::IpAddr;
use std::path::PathBuf;

use grey_autoscale::site::SiteWish;
use grey_client::connection::contexts::{self, Context, Contexts, check_name, write_private};
use grey_client::error::Error;
use grey_client::system::create_private_directory;
use serde::{Deserialize, Serialize};

use crate::protocol::{NodeSpec, Role, Site};
use crate::ssh::{Forward, Machine, Ssh};

const DEFAULT_NAME: &str = "cluster";
const DEFAULT_PORT: u16 = 7654;
const RECORD_FILE: &str = "cluster.toml";
const MAX_RECORD_BYTES: u64 = 16 << 20;
const MAX_NAME_BYTES: usize = 64;
const SYSTEM_BINARY: &str = "/usr/local/bin/grey";

/// The choices for a host. Each stays once it is made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostOptions {
    /// The user's own configuration of its nodes, as TOML.
    pub config: Option<String>,
    /// The directory below which its nodes keep their data.
    pub directory: Option<String>,
    pub uses_sudo: bool,
    pub has_root_worker: bool,
    pub is_for_all_users: bool,
}

/// The place where environments are built.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Builds {
    /// On compute nodes if they reach the package index, and otherwise on the login node.
    #[default]
    Auto,
    Login,
    Compute,
}

/// The choices for a cluster on Slurm. Each stays until it is made again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlurmOptions {
    pub site: SiteWish,
    pub max_allocations: Option<u32>,
    pub idle_ms: Option<u64>,
    pub builds: Option<Builds>,
    /// The directory of compute nodes below which workers keep their files.
    pub work_dir: Option<String>,
}

/// The facts of a cluster whose only host is a login node of Slurm.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LoginNode {
    pub(crate) options: SlurmOptions,
    /// The port of the server, if the user has chosen it.
    pub(crate) port: Option<u16>,
    /// The address that the user has given, with the host that the login had led to. Another host has another one.
    pub(crate) address: Option<[String; 2]>,
    pub(crate) tunnel: Option<Forward>,
    pub(crate) builds_here: bool,
    /// Whether a task has run in an allocation since the last change of the pools.
    pub(crate) is_checked: bool,
    /// Whether allocations may exist that were requested with other options.
    pub(crate) has_outdated_allocations: bool,
}

impl SlurmOptions {
    fn add(&mut self, given: &SlurmOptions) {
        let SlurmOptions {
            site: SiteWish { account, partitions, time_ms, options },
            max_allocations,
            idle_ms,
            builds,
            work_dir,
        } = given.clone();
        // An empty value takes an earlier choice back.
        for (kept, mut list) in [(&mut self.site.partitions, partitions), (&mut self.site.options, options)] {
            if !list.is_empty() {
                list.retain(|word| !word.is_empty());
                *kept = list;
            }
        }
        for (kept, text) in [(&mut self.site.account, account), (&mut self.work_dir, work_dir)] {
            *kept = text.or(kept.take()).filter(|text| !text.is_empty());
        }
        self.site.time_ms = time_ms.or(self.site.time_ms);
        self.max_allocations = max_allocations.or(self.max_allocations);
        self.idle_ms = idle_ms.or(self.idle_ms);
        self.builds = builds.or(self.builds);
    }
}

/// The arguments of `grey cluster up`.
#[derive(Debug, Default)]
pub struct Wish {
    pub name: Option<String>,
    pub hosts: Vec<String>,
    pub servers: Option<usize>,
    pub port: Option<u16>,
    /// Hosts, each with the address at which others reach it.
    pub addresses: Vec<(String, String)>,
    /// The hosts that get no worker.
    pub without_worker: Vec<String>,
    pub binaries: Vec<PathBuf>,
    pub options: HostOptions,
    pub restore: Option<RestoreWish>,
    /// Whether the host is a login node of Slurm.
    pub uses_slurm: bool,
    pub slurm: SlurmOptions,
    /// The login node on which the server ran last, if the user declares it off.
    pub off: Option<String>,
}

/// The backup from which the first host brings the cluster back.
#[derive(Debug)]
pub struct RestoreWish {
    /// A file of this machine, or else of that host.
    pub backup: PathBuf,
    /// The root key, if this machine has not set up the cluster.
    pub root_key: Option<PathBuf>,
    pub extends_retention: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Host {
    /// As `ssh` takes it.
    pub(crate) destination: String,
    pub(crate) name: String,
    pub(crate) address: Option<String>,
    pub(crate) is_server: bool,
    pub(crate) is_worker: bool,
    /// Its directory and its binary, once it has answered.
    pub(crate) places: Option<[String; 2]>,
    pub(crate) options: HostOptions,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    #[serde(skip)]
    pub(crate) name: String,
    pub(crate) port: u16,
    /// The root certificate, once the cluster is founded.
    pub(crate) ca: Option<String>,
    /// Whether the root key is older than this record. Its cluster has been founded already.
    pub(crate) has_earlier_key: bool,
    pub(crate) feature_level: Option<u16>,
    pub(crate) token_expires_at_ms: u64,
    /// The time from which a command has to look at the keys.
    pub(crate) renew_at_ms: Option<u64>,
    /// The options of commands for all hosts. New hosts begin with them, and its configuration lies below each host's own.
    pub(crate) common: HostOptions,
    pub(crate) hosts: Vec<Host>,
    pub(crate) login_node: Option<LoginNode>,
}

/// The name of a host's worker: its destination without the user and the domain.
fn short_name(destination: &str) -> Result<String, Error> {
    let host = destination.rsplit('@').next().unwrap_or_default();
    let name = if host.parse::<IpAddr>().is_ok() { host } else { host.split('.').next().unwrap_or_default() };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte);
    if destination.starts_with('-')
        || !destination.bytes().all(is_plain)
        || !(1..=MAX_NAME_BYTES).contains(&name.len())
        || destination.contains(':') && host.parse::<IpAddr>().is_err()
    {
        let error = Error::usage(format!("`{}` is not a host", destination.escape_debug()));
        return Err(error.hint("write HOST or USER@HOST; set a port or anything else in ~/.ssh/config"));
    }
    Ok(name.replace(':', "-"))
}

impl HostOptions {
    fn add(&mut self, given: &HostOptions) {
        self.config = given.config.clone().or(self.config.take());
        self.directory = given.directory.clone().or(self.directory.take());
        self.uses_sudo |= given.uses_sudo;
        self.has_root_worker |= given.has_root_worker;
        self.is_for_all_users |= given.is_for_all_users;
    }
}

impl Host {
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.destination == name || self.name == name
    }

    /// Chooses its directory and the place of its binary, unless it has them.
    pub(crate) fn settle(&mut self, cluster: &str, machine: &Machine) {
        let usual =
            if machine.is_root { "/var/lib".to_owned() } else { format!("{}/.local/state", machine.home) };
        let top = self.options.directory.clone().unwrap_or(usual);
        let directory = format!("{}/grey-{cluster}/{}", top.trim_end_matches('/'), self.name);
        let binary = if machine.is_root { SYSTEM_BINARY.to_owned() } else { format!("{directory}/grey") };
        self.places.get_or_insert([directory, binary]);
    }
}

impl Record {
    pub(crate) fn site(&self, host: &Host) -> Option<Site> {
        let [directory, binary] = host.places.clone()?;
        let is_login_node = self.login_node.is_some();
        Some(Site { cluster: self.name.clone(), host: host.name.clone(), directory, binary, is_login_node })
    }

    pub(crate) fn ssh_to(&self, host: &Host) -> Result<Ssh, Error> {
        match self.login_node {
            Some(_) => Ssh::to_login_node(&host.destination, &self.name),
            None => Ssh::to(&host.destination, host.options.uses_sudo),
        }
    }

    pub(crate) fn directory(name: &str) -> Result<PathBuf, Error> {
        Ok(contexts::file()?.with_file_name("clusters").join(name))
    }

    pub(crate) fn root_key_file(&self) -> Result<PathBuf, Error> {
        Ok(Record::directory(&self.name)?.join("root.key"))
    }

    /// Whether the cluster may have data, because somebody has had a token for it.
    pub(crate) fn has_run(&self) -> bool {
        self.has_earlier_key || self.token_expires_at_ms > 0
    }

    /// Moves the record and the keys out of the user's clusters, and returns their new place. Backups need the keys.
    pub(crate) fn put_aside(&self) -> Result<PathBuf, Error> {
        let directory = Record::directory(&self.name)?;
        let removed = contexts::file()?.with_file_name("removed-clusters");
        let aside = removed.join(format!("{}-{}", self.name, grey_client::clock::wall_ms()));
        let moved = create_private_directory(&removed).and_then(|()| std::fs::rename(&directory, &aside));
        moved.map_err(|error| Error::io("move", directory.display(), &error))?;
        Ok(aside)
    }

    /// The given name, or else that of the only cluster. Among several, the default context chooses, unless `must_be_sure`.
    pub(crate) fn name_of(given: Option<&str>, must_be_sure: bool) -> Result<String, Error> {
        if let Some(name) = given {
            check_name(name)?;
            return match name.starts_with('.') {
                true => Err(Error::usage("the name of a cluster cannot begin with a dot")),
                false => Ok(name.to_owned()),
            };
        }
        let entries = Record::directory("")?.read_dir().into_iter().flatten().flatten();
        let entries = entries.filter(|entry| entry.path().join(RECORD_FILE).exists());
        let mut names = Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()));
        if names.len() < 2 {
            return Ok(names.pop().unwrap_or_else(|| DEFAULT_NAME.to_owned()));
        }
        Contexts::read()?.current.filter(|current| names.contains(current) && !must_be_sure).ok_or_else(
            || {
                Error::usage(format!("you have the clusters {}", names.join(", ")))
                    .hint("choose one with --name")
            },
        )
    }

    pub(crate) fn read(name: &str) -> Result<Option<Record>, Error> {
        let path = Record::directory(name)?.join(RECORD_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let text = String::from_utf8_lossy(&grey_inputs::read_bounded(&path, MAX_RECORD_BYTES)?).into_owned();
        let record: Record = grey_document::typed_toml(&text)
            .map_err(|error| Error::usage(format!("{}: {error}", path.display())))?;
        Ok(Some(Record { name: name.to_owned(), ..record }))
    }

    pub(crate) fn write(&self) -> Result<(), Error> {
        let text = toml::to_string(self).map_err(|error| Error::failed(error.to_string()))?;
        write_private(&Record::directory(&self.name)?.join(RECORD_FILE), &text)
    }

    /// Keeps other commands from changing the cluster while the returned file is open.
    pub(crate) fn lock(name: &str) -> Result<File, Error> {
        let file = Record::lock_file(name)?;
        match file.try_lock() {
            Err(std::fs::TryLockError::WouldBlock) => {
                Err(Error::failed(format!("another command is changing the cluster `{name}`")))
            }
            // Some file systems have no locks.
            _ => Ok(file),
        }
    }

    /// Like [`Record::lock`], but it waits for another command.
    pub(crate) fn wait_for_lock(name: &str) -> Result<File, Error> {
        let file = Record::lock_file(name)?;
        // Some file systems have no locks.
        drop(file.lock());
        Ok(file)
    }

    fn lock_file(name: &str) -> Result<File, Error> {
        let directory = Record::directory(name)?;
        let opened = create_private_directory(&directory).and_then(|()| File::create(directory.join("lock")));
        opened.map_err(|error| Error::io("write", directory.display(), &error))
    }

    /// Adds the options of a command that concern Slurm, and refuses those that do not go with the kind of the cluster.
    fn add_slurm(&mut self, wish: &Wish) -> Result<(), Error> {
        if self.login_node.is_none() && wish.uses_slurm && self.hosts.is_empty() {
            self.login_node = Some(LoginNode::default());
        }
        let Some(login_node) = &mut self.login_node else {
            if wish.uses_slurm {
                let error = Error::usage(format!("your cluster `{}` does not run on Slurm", self.name));
                return Err(error.hint("choose another name with --name"));
            } else if wish.slurm != SlurmOptions::default() || wish.off.is_some() {
                return Err(Error::usage("these options are for a cluster on Slurm").hint("add --slurm"));
            }
            return Ok(());
        };
        let HostOptions { uses_sudo, has_root_worker, is_for_all_users, .. } = wish.options;
        if uses_sudo
            || has_root_worker
            || is_for_all_users
            || wish.servers > Some(1)
            || !wish.without_worker.is_empty()
        {
            let error = Error::usage("a cluster on Slurm has 1 server and no other node, and runs as you");
            return Err(
                error.hint("leave out --sudo, --root-workers, --all-users, --servers and --no-worker")
            );
        }
        let new_hosts = wish.hosts.iter().filter(|name| !self.hosts.iter().any(|host| host.is_called(name)));
        if self.hosts.len() + new_hosts.count() != 1 {
            return Err(Error::usage(format!("the cluster `{}` needs exactly 1 login node", self.name)).hint(
                "write `grey cluster up LOGIN --slurm`, and give a further cluster another name with --name",
            ));
        }
        let earlier = login_node.options.clone();
        login_node.options.add(&wish.slurm);
        login_node.has_outdated_allocations |=
            earlier.site != login_node.options.site || earlier.work_dir != login_node.options.work_dir;
        login_node.port = wish.port.or(login_node.port);
        Ok(())
    }

    /// Adds the hosts and the options of a command.
    pub(crate) fn add(&mut self, wish: &Wish) -> Result<(), Error> {
        self.add_slurm(wish)?;
        if self.ca.is_some() && self.login_node.is_none() && wish.port.is_some_and(|port| port != self.port) {
            return Err(
                Error::usage(format!("the servers keep their port, {}", self.port)).hint("leave out --port")
            );
        }
        self.port = wish.port.or(Some(self.port).filter(|port| *port > 0)).unwrap_or(DEFAULT_PORT);
        for destination in &wish.hosts {
            let name = short_name(destination)?;
            if let Some(other) =
                self.hosts.iter().find(|host| host.name == name && !host.is_called(destination))
            {
                let error = Error::usage(format!(
                    "{destination} and {} would both be called `{name}`",
                    other.destination
                ));
                return Err(error.hint("give one of them another name in ~/.ssh/config"));
            } else if self.hosts.iter().all(|host| host.name != name) {
                let options = HostOptions { config: None, ..self.common.clone() };
                self.hosts.push(Host {
                    destination: destination.clone(),
                    name,
                    is_worker: self.login_node.is_none(),
                    options,
                    ..Host::default()
                });
            }
        }
        let is_named =
            |host: &Host| wish.hosts.is_empty() || wish.hosts.iter().any(|name| host.is_called(name));
        let mut own = wish.options.clone();
        if self.hosts.iter().all(is_named) {
            self.common.add(&wish.options);
            own.config = None;
        }
        for host in self.hosts.iter_mut().filter(|host| is_named(host)) {
            if host.places.is_some()
                && wish.options.directory.is_some()
                && wish.options.directory != host.options.directory
            {
                return Err(Error::usage(format!("{} keeps the directory that it has", host.name))
                    .hint("leave out --dir"));
            }
            host.options.add(&own);
        }
        for (name, address) in &wish.addresses {
            self.host(name)?.address = Some(address.clone());
        }
        for name in &wish.without_worker {
            let host = self.host(name)?;
            if host.is_worker && host.places.is_some() {
                return Err(Error::usage(format!("{name} has a worker already"))
                    .hint(format!("`grey node cordon {}` keeps tasks from it", host.name)));
            }
            host.is_worker = false;
        }
        // A restore chooses the servers once it has succeeded.
        let servers = if wish.restore.is_some() { None } else { wish.servers };
        self.choose_servers(servers)
    }

    /// Takes back the options of a command for a host that has not accepted them, so that they block no later command.
    pub(crate) fn take_back(&mut self, name: &str, earlier: &Record) {
        self.common = HostOptions { config: self.common.config.take(), ..earlier.common.clone() };
        let before = earlier.hosts.iter().find(|host| host.name == name);
        if let Some((host, before)) = self.hosts.iter_mut().find(|host| host.name == name).zip(before) {
            host.options = before.options.clone();
        }
    }

    fn choose_servers(&mut self, wanted: Option<usize>) -> Result<(), Error> {
        let present = self.servers().count();
        let wanted = wanted.unwrap_or(present.max(1));
        if wanted > self.hosts.len() {
            let error = Error::usage(format!(
                "{wanted} server(s) need as many hosts, and there are {}",
                self.hosts.len()
            ));
            return Err(error.hint("name them, as in `grey cluster up HOST...`"));
        } else if wanted < present {
            let error = Error::usage(format!("the cluster has {present} servers"));
            return Err(error.hint("`grey cluster down HOST` removes one"));
        }
        self.hosts
            .iter_mut()
            .filter(|host| !host.is_server)
            .take(wanted - present)
            .for_each(|host| host.is_server = true);
        Ok(())
    }

    pub(crate) fn host(&mut self, name: &str) -> Result<&mut Host, Error> {
        let names = Vec::from_iter(self.hosts.iter().map(|host| host.name.as_str())).join(", ");
        self.hosts.iter_mut().find(|host| host.is_called(name)).ok_or_else(|| {
            Error::usage(format!("the cluster has no host `{}`", name.escape_debug()))
                .hint(format!("its hosts are {names}"))
        })
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = &Host> {
        self.hosts.iter().filter(|host| host.is_server)
    }

    /// The address and the port of a server.
    pub(crate) fn endpoint(&self, host: &Host) -> Option<String> {
        let address = host.address.as_ref().filter(|_| host.places.is_some())?;
        Some(if address.contains(':') {
            format!("[{address}]:{}", self.port)
        } else {
            format!("{address}:{}", self.port)
        })
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        if let Some(login_node) = &self.login_node {
            return Vec::from_iter(
                login_node.tunnel.iter().map(|tunnel| format!("https://127.0.0.1:{}", tunnel.port)),
            );
        }
        self.servers().filter_map(|host| Some(format!("https://{}", self.endpoint(host)?))).collect()
    }

    pub(crate) fn spec(&self, host: &Host, role: Role) -> NodeSpec {
        let others = self.servers().filter(|other| role == Role::Worker || other.name != host.name);
        NodeSpec {
            role,
            configs: [&self.common.config, &host.options.config].into_iter().flatten().cloned().collect(),
            endpoint: self.endpoint(host).unwrap_or_default(),
            port: self.port,
            servers: others.filter_map(|other| self.endpoint(other)).collect(),
            keeps_root: role == Role::Worker && host.options.has_root_worker,
        }
    }

    /// The user's context of this name, if it leads to this cluster.
    pub(crate) fn context(&self) -> Result<Option<Context>, Error> {
        match Contexts::read()?.named.remove(&self.name) {
            Some(context) if context.ca.is_none() || context.ca != self.ca => {
                let error = Error::usage(format!("your context `{}` leads to another cluster", self.name));
                Err(error.hint("choose another name with --name"))
            }
            found => Ok(found),
        }
    }

    /// Saves the context with the present servers. A new one becomes the default.
    pub(crate) fn save_context(&self, token: &str) -> Result<(), Error> {
        let _lock = Contexts::lock()?;
        let mut contexts = Contexts::read()?;
        if !contexts.named.contains_key(&self.name) {
            contexts.current = Some(self.name.clone());
        }
        let context = contexts.named.entry(self.name.clone()).or_default();
        context.addresses = self.urls();
        context.ca.clone_from(&self.ca);
        context.token = Some(token.to_owned());
        contexts.write()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wish(hosts: &str) -> Wish {
        Wish { hosts: hosts.split_whitespace().map(str::to_owned).collect(), ..Wish::default() }
    }

    #[test]
    fn host_names_are_plain_and_lose_their_user_and_domain() {
        for (destination, name) in
            [("ada@n1.lab.example", "n1"), ("10.0.0.1", "10.0.0.1"), ("fd00::1", "fd00--1")]
        {
            assert_eq!(short_name(destination).unwrap(), name);
        }
        for wrong in ["", "-oProxyCommand=x", "a b", "a;b", "$(a)", "a/b", "n1:22", "ada@", ".."] {
            assert!(short_name(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn later_commands_add_hosts_and_servers_and_keep_the_options() {
        let mut record = Record::default();
        assert!(record.add(&wish("")).is_err());
        let options = HostOptions { has_root_worker: true, ..HostOptions::default() };
        record.add(&Wish { options, ..wish("a b") }).unwrap();
        assert!(record.add(&Wish { servers: Some(3), ..wish("") }).is_err());
        record.add(&Wish { servers: Some(3), ..wish("b c d") }).unwrap();
        record.add(&wish("e")).unwrap();
        assert_eq!(Vec::from_iter(record.servers().map(|host| host.name.as_str())), ["a", "b", "c"]);
        assert!(record.hosts.len() == 5 && record.hosts.iter().all(|host| host.options.has_root_worker));
        assert!(record.add(&wish("root@a")).is_err());
    }

    #[test]
    fn configuration_of_some_hosts_lies_above_the_common_one_and_reaches_no_new_host() {
        let mut record = Record::default();
        for (hosts, config) in [("a b", Some("old")), ("b", Some("own")), ("c", None), ("", Some("common"))] {
            let options = HostOptions { config: config.map(str::to_owned), ..HostOptions::default() };
            record.add(&Wish { options, ..wish(hosts) }).unwrap();
        }
        let configs = record.hosts.iter().map(|host| record.spec(host, Role::Worker).configs.join(" "));
        assert_eq!(Vec::from_iter(configs), ["common", "common own", "common"]);
    }
}
