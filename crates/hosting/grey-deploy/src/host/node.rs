//! The files of a node on its host, and the steps that bring it to what the user wants.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use grey_core::NodeRole;
use grey_node::config::{BackupPlace, Configuration, ServerConfig};
use grey_node::credentials::NodeCredentials;
use grey_proof::{Digest, DigestBuilder, RootClass, SigningKey};
use toml::{Table, Value};

use super::account::{self, Account};
use super::error::HostError;
use super::service::Service;
use crate::protocol::{Change, Identity, NodeSpec, Role, Site, Started};
use crate::secrets_keys::{KEY_FILE, keys_in};

pub(super) struct Node<'a> {
    site: &'a Site,
    role: Role,
    /// Its other files lie beside it, with extensions.
    data: PathBuf,
}

fn merge(all: &mut Table, later: Table) {
    for (key, value) in later {
        match (all.get_mut(&key), value) {
            (Some(Value::Table(earlier)), Value::Table(later)) => merge(earlier, later),
            (_, value) => drop(all.insert(key, value)),
        }
    }
}

/// The user's configurations for the nodes of a role. The keys of a later one win.
pub(super) fn merged(configs: &[String], role: Role) -> Result<Table, HostError> {
    let mut all = Table::new();
    for text in configs {
        merge(&mut all, text.parse().map_err(|error: toml::de::Error| HostError::Config(error.to_string()))?);
    }
    all.retain(|key, _| Role::ALL.iter().all(|other| *other == role || other.name() != key));
    Ok(all)
}

pub(super) fn add_to_list(table: &mut Table, key: &str, item: &str) -> Result<(), HostError> {
    let list = table.entry(key).or_insert_with(|| Value::Array(Vec::new())).as_array_mut();
    list.ok_or_else(|| HostError::Config(format!("`{key}` must be a list")))?.push(item.into());
    Ok(())
}

fn size_bytes(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(facts) if facts.is_dir() => {
            path.read_dir().into_iter().flatten().flatten().map(|entry| size_bytes(&entry.path())).sum()
        }
        Ok(facts) => facts.len(),
        // The node has removed it meanwhile.
        Err(_) => 0,
    }
}

pub(super) fn table<'a>(outer: &'a mut Table, key: &str) -> Result<&'a mut Table, HostError> {
    let value = outer.entry(key).or_insert_with(|| Table::new().into());
    value.as_table_mut().ok_or_else(|| HostError::Config(format!("`{key}` must be a table")))
}

impl<'a> Node<'a> {
    pub(super) fn of(site: &'a Site, role: Role) -> Node<'a> {
        Node { site, role, data: Path::new(&site.directory).join(role.name()) }
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.data.with_extension(extension)
    }

    pub(super) fn service(&self) -> Service<'a> {
        Service::of(self.site, self.role, self.data.clone())
    }

    pub(super) fn identity(&self) -> Result<Option<Identity>, HostError> {
        let role = if self.role == Role::Server { NodeRole::Server } else { NodeRole::Worker };
        Ok(NodeCredentials::open(&self.data, role)?.map(|own| Identity {
            role: self.role,
            cluster: own.cluster(),
            node: own.proof_key().verifying_key().id(),
            known_servers: own.servers().len(),
        }))
    }

    /// The user's configuration, with the keys that place the node in its cluster.
    fn config_text(&self, spec: &NodeSpec) -> Result<String, HostError> {
        let mut all = merged(&spec.configs, self.role)?;
        let text = |path: PathBuf| Value::from(path.display().to_string());
        let joining = [("servers", spec.servers.clone().into()), ("token_file", text(self.file("token")))];
        let joining = joining.map(|(key, value): (&str, Value)| (key.to_owned(), value));
        let own = table(&mut all, self.role.name())?;
        own.insert("name".to_owned(), self.site.node_name(self.role).into());
        own.insert("data_dir".to_owned(), text(self.data.clone()));
        if self.role == Role::Worker {
            own.extend(joining);
            // The server's files lie there, and have the same owner.
            add_to_list(own, "hide", &self.site.directory)?;
            table(own, "devices")?.entry("gpu").or_insert("auto".into());
        } else {
            let any = if spec.endpoint.starts_with('[') { "[::]" } else { "0.0.0.0" };
            own.entry("listen").or_insert(format!("{any}:{}", spec.port).into());
            own.insert("advertise".to_owned(), spec.endpoint.clone().into());
            if self.site.is_login_node {
                // The user's end of the tunnel.
                add_to_list(own, "certificate_names", "127.0.0.1")?;
            }
            if self.file("token").exists() && !spec.servers.is_empty() {
                table(own, "join")?.extend(joining);
            }
        }
        Ok(all.to_string())
    }

    /// Writes the configuration. One that is wrong does not replace the last.
    fn configure(
        &self,
        spec: &NodeSpec,
        account: Option<Account>,
    ) -> Result<(String, Configuration), HostError> {
        let text = self.config_text(spec)?;
        let candidate = self.file("next.toml");
        account::write(&candidate, &text, 0o600, account)?;
        let wrong = |error: grey_node::config::ConfigError| HostError::Config(error.to_string());
        let configuration = Configuration::read(&candidate).map_err(wrong)?;
        match self.role {
            Role::Server => configuration.server().map(drop).map_err(wrong)?,
            Role::Worker => configuration.worker().map(drop).map_err(wrong)?,
        }
        fs::rename(&candidate, self.file("toml")).map_err(HostError::io("write", &candidate))?;
        Ok((text, configuration))
    }

    fn create_directory(&self) -> Result<(), HostError> {
        let created = fs::create_dir_all(&self.site.directory);
        created
            .and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(&self.data))
            .map_err(HostError::io("create", &self.data))
    }

    /// Writes the configuration of a server, and returns it.
    pub(super) fn server_config(&self, spec: &NodeSpec) -> Result<ServerConfig, HostError> {
        fs::create_dir_all(&self.site.directory).map_err(HostError::io("create", &self.data))?;
        // An earlier server must still be able to read the file, if the restore fails.
        let (_, configuration) = self.configure(spec, Account::of_node(false)?)?;
        configuration.server().map_err(|error| HostError::Config(error.to_string()))
    }

    pub(super) fn size_bytes(&self) -> u64 {
        size_bytes(&self.data)
    }

    /// Lets the next start that may restart the node do so.
    pub(super) fn outdate(&self) {
        // It may never have started.
        drop(fs::remove_file(self.file("started")));
    }

    pub(super) fn secrets_keys(&self) -> BTreeSet<Digest> {
        keys_in(&self.data)
    }

    /// Gives a server a key of secrets, unless it has one.
    fn offer_secrets_key(&self, key: Digest, account: Option<Account>) -> Result<(), HostError> {
        let file = self.data.join(KEY_FILE);
        if file.exists() {
            return Ok(());
        }
        let offered = self.data.join("offered.key");
        account::write(&offered, &format!("{key}\n"), 0o600, account)?;
        // Unlike a renaming, this fails if the server has just made a key. A server without one also makes its own.
        drop(fs::hard_link(&offered, &file));
        fs::remove_file(&offered).map_err(HostError::io("remove", &offered))
    }

    /// Moves the data of a stopped node out of the way. Returns its new place, unless there was none.
    fn put_aside(&self) -> Result<Option<PathBuf>, HostError> {
        let aside = self.file(&format!("removed-{}", grey_client::clock::wall_ms()));
        // This removes only an empty directory.
        drop(fs::remove_dir(&self.data));
        match fs::rename(&self.data, &aside) {
            Ok(()) => Ok(Some(aside)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(HostError::io("move", &self.data)(error)),
        }
    }

    /// Stops the node for good. Returns the new place of its data.
    pub(super) fn retire(&self) -> Result<Option<PathBuf>, HostError> {
        self.remove()?;
        // A first server has no token.
        drop(fs::remove_file(self.file("token")));
        self.put_aside()
    }

    /// Retires the node, and gives its place to another directory. Returns the new place of the earlier data.
    pub(super) fn replace_data(&self, directory: &Path) -> Result<Option<PathBuf>, HostError> {
        let aside = self.retire()?;
        fs::rename(directory, &self.data).map_err(HostError::io("move", directory))?;
        grey_node::files::sync_directory(Path::new(&self.site.directory))?;
        Ok(aside)
    }

    /// Founds a cluster, unless that was done, and returns its root certificate.
    pub(super) fn found(&self, spec: &NodeSpec, root_key: &Digest) -> Result<String, HostError> {
        self.create_directory()?;
        let config = self.server_config(spec)?;
        let founded = grey_node::found::found_with(
            &config,
            RootClass::Production,
            Some(SigningKey::from_seed(root_key.0)),
        )?;
        // The user makes a token with the root key. Tasks on this host could read this one.
        drop(fs::remove_file(&founded.token_file));
        fs::read_to_string(&founded.ca_file).map_err(HostError::io("read", &founded.ca_file))
    }

    pub(super) fn start(
        &self,
        spec: &NodeSpec,
        join_token: Option<&str>,
        may_restart: bool,
        secrets_key: Option<Digest>,
    ) -> Result<Started, HostError> {
        let account = Account::of_node(spec.keeps_root)?;
        let service = self.service();
        if join_token.is_some() {
            service.stop()?;
            if self.identity()?.is_some() {
                // The cluster has removed that node, and never takes it back.
                self.put_aside()?;
            }
        }
        self.create_directory()?;
        join_token.iter().try_for_each(|token| account::write(&self.file("token"), token, 0o600, account))?;
        let (text, configuration) = self.configure(spec, account)?;
        let server = if self.role == Role::Server { configuration.server().ok() } else { None };
        // An operator with a key file of their own wants no key in the data directory.
        if let Some(key) = secrets_key
            && server.as_ref().is_some_and(|server| server.secrets_key_file.is_none())
        {
            self.offer_secrets_key(key, account)?;
        }
        let backups = server.and_then(|server| server.backup).map(|backup| {
            let BackupPlace::Directory(directory) = backup.to;
            directory
        });
        // After a reboot, a unit would start the server although another login node has taken it over.
        let has_systemd = !self.site.is_login_node && service.can_use_systemd();
        let started =
            |change| Started { change, has_systemd, unit: has_systemd.then(|| service.unit.clone()) };
        let mut stamp = DigestBuilder::domain("grey/deployed-node/v1");
        stamp.field(&super::digest_of(Path::new(&self.site.binary))?.0);
        stamp.field(format!("{text}{account:?}{has_systemd}").as_bytes());
        // A unit can write only to a directory that existed at its start.
        stamp.number(u64::from(backups.as_ref().is_some_and(|directory| directory.exists())));
        let stamp = stamp.finish().to_string();
        let is_current = fs::read_to_string(self.file("started")).is_ok_and(|earlier| earlier == stamp);
        let change = match (service.is_running(), is_current) {
            (false, _) => Change::Started,
            (true, false) if may_restart => Change::Restarted,
            (true, false) => return Ok(started(Change::Outdated)),
            (true, true) => return Ok(started(Change::Unchanged)),
        };
        service.stop()?;
        if let Some(account) = account.filter(|account| !account.owns(&self.data)) {
            account.take(&self.data).map_err(HostError::io("change the owner of", &self.data))?;
        }
        if self.role == Role::Worker {
            account.iter().try_for_each(|account| account.allow_gpus())?;
        }
        service.start(account, has_systemd, backups.as_deref())?;
        account::write(&self.file("started"), &stamp, 0o600, None)?;
        Ok(started(change))
    }

    pub(super) fn remove(&self) -> Result<(), HostError> {
        let service = self.service();
        service.stop()?;
        service.remove_unit()
    }
}
