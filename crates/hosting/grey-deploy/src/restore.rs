//! `grey cluster up --restore`: makes one host the cluster's only server, with the data of a backup. The other nodes then
//! join it as they would join any cluster that does not know them.

use std::io::{self, BufWriter, PipeWriter, Write};
use std::path::{Path, PathBuf};

use grey_client::connection::contexts::write_private;
use grey_client::error::Error;
use grey_client::{NoticeKind, Progress, harmless};
use grey_proof::Digest;

use crate::keys::root_key_in;
use crate::protocol::{Action, RECEIVED_BACKUP, Restored, Role};
use crate::record::{Host, Record, RestoreWish, Wish};
use crate::secrets_keys;
use crate::up::{Reached, Run, answering_server, report};

/// A restore that may begin.
pub(crate) struct Restore<'a> {
    wish: &'a RestoreWish,
    /// The host that gets the backup, as the user has named it.
    host: &'a str,
    /// The number of servers that the user has asked for.
    servers: Option<usize>,
    pub(crate) root_key: Digest,
}

/// Refuses a cluster of which a server runs. Both would accept jobs, and that one may have the only copy of newer ones.
fn must_be_down(record: &Record) -> Result<(), Error> {
    let Some(url) = answering_server(record)? else { return Ok(()) };
    let error =
        Error::failed(format!("a server of the cluster still runs at {url}, so nothing was restored"));
    Err(error.hint(
        "`grey cluster up` repairs a cluster that runs, and finishes an interrupted restore. To go back to the backup \
         all the same, first stop the cluster with `grey cluster down`",
    ))
}

impl<'a> Restore<'a> {
    /// `None` unless the user has asked for a restore.
    pub(crate) fn prepare(wish: &'a Wish, record: &Record) -> Result<Option<Restore<'a>>, Error> {
        let Some(own) = &wish.restore else { return Ok(None) };
        let host = wish.hosts.first().ok_or_else(|| {
            Error::usage("--restore needs the host that becomes the server")
                .hint("write `grey cluster up --restore BACKUP HOST`")
        })?;
        // A path that begins with a slash may be one of that host.
        if !own.backup.is_file() && (own.backup.exists() || !own.backup.has_root()) {
            let error = Error::usage(format!("{} is not a file", own.backup.display()));
            return Err(error.hint("name a backup on this machine, or by its absolute path on the host"));
        }
        let kept = record.root_key_file()?;
        if own.root_key.is_none() && !kept.exists() {
            let error = Error::usage(format!("a restore needs the cluster's root key, {}", kept.display()));
            return Err(error.hint("put back your copy of that folder, or name the key with --root-key"));
        }
        let root_key = root_key_in(own.root_key.as_ref().unwrap_or(&kept))?;
        if kept.exists() && root_key_in(&kept)? != root_key {
            let error = Error::usage(format!("your cluster `{}` has another root key", record.name));
            return Err(error.hint("leave out --root-key, or choose another name with --name"));
        }
        must_be_down(record)?;
        if let Some(beside) = own.root_key.as_deref().and_then(Path::parent) {
            // The parent of a bare name is empty.
            let keys = secrets_keys::keys_in(&Path::new(".").join(beside));
            secrets_keys::keep(&Record::directory(&record.name)?, &keys)?;
        }
        Ok(Some(Restore { wish: own, host, servers: wish.servers, root_key }))
    }

    /// Whether the restore can do without this host: it was a server, and may be the reason for the restore.
    pub(crate) fn gives_up(&self, host: &Host) -> bool {
        host.is_server && host.places.is_some() && !host.is_called(self.host)
    }
}

/// Writes a file or a directory as an archive, in which it has this name.
fn pack(path: &Path, name: &Path, to: PipeWriter) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::new(to));
    if path.is_dir() {
        archive.append_dir_all(name, path)?;
    } else {
        archive.append_path_with_name(path, name)?;
    }
    archive.into_inner()?.flush()
}

/// Copies a part of a backup to a host. Returns the name of the directory that the backup needs beside it.
fn send(reached: &Reached<'_>, path: &Path, name: &Path, is_first: bool) -> Result<Option<String>, Error> {
    let (archive, writer) = io::pipe().map_err(|error| Error::io("create", "a pipe", &error))?;
    std::thread::scope(|scope| {
        let packing = scope.spawn(|| pack(path, name, writer));
        let answer =
            reached.ssh.ask_with(&reached.site.binary, &reached.site, Action::Receive { is_first }, archive);
        match packing.join() {
            // A host that has stopped reading says why.
            Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(Error::io("read", path.display(), &error))
            }
            _ => answer,
        }
    })
}

/// Copies a backup of this machine to a host, with the files of an incremental one.
fn send_backup(reached: &Reached<'_>, backup: &Path) -> Result<(), Error> {
    let shared = send(reached, backup, Path::new(RECEIVED_BACKUP), true)?;
    let Some(name) = shared.as_deref().map(Path::new).and_then(Path::file_name) else { return Ok(()) };
    let directory = backup.with_file_name(name);
    if !directory.is_dir() {
        let name = harmless(&name.to_string_lossy());
        return Err(Error::failed(format!("it is incremental, and needs the directory {name} beside it")));
    }
    send(reached, &directory, Path::new(name), false).map(drop)
}

impl Run<'_> {
    /// Writes the data of the new server on its host.
    fn restore_server(&mut self, restore: &Restore<'_>, host: &Host) -> Result<Restored, Error> {
        let reached =
            self.reached.get_mut(&host.name).ok_or_else(|| Error::failed("the host is not ready"))?;
        reached.install(self.record.feature_level, self.reporter)?;
        let backup = &restore.wish.backup;
        let is_local = backup.exists();
        if is_local {
            let copying = format!("copying the backup to {}", host.name);
            self.reporter.during_blocking(&copying, || send_backup(reached, backup))?;
        }
        let action = Action::Restore {
            node: self.record.spec(host, Role::Server),
            backup: (!is_local).then(|| backup.clone()),
            root_key: restore.root_key,
            secrets_keys: secrets_keys::keys_in(&Record::directory(&self.record.name)?),
            extends_retention: restore.wish.extends_retention,
        };
        let restored = self.reporter.during_blocking("restoring the backup", || reached.ask(action))?;
        reached.inspect()?;
        Ok(restored)
    }

    /// Stops a server that the cluster no longer has, and puts its data aside.
    pub(crate) fn retire_server(&mut self, host: &Host) -> Result<(), Error> {
        let Some(reached) = self.reached.get_mut(&host.name) else { return Ok(()) };
        reached.install(self.record.feature_level, self.reporter)?;
        let aside = reached.ask(Action::RetireServer)?;
        reached.nodes.retain(|node| node.role != Role::Server);
        self.note_aside(host, aside);
        Ok(())
    }

    fn note_aside(&self, host: &Host, aside: Option<PathBuf>) {
        if let Some(aside) = aside {
            let aside = harmless(&aside.display().to_string());
            self.reporter.note(&format!("{}: the data of its earlier server is now in {aside}", host.name));
        }
    }

    /// Retires the former servers. One that cannot be retired leaves the record, so that no command starts it again.
    fn retire_former_servers(&mut self, restore: &Restore<'_>) {
        for host in self.record.hosts.clone().iter().filter(|host| restore.gives_up(host)) {
            if let Err(error) = self.retire_server(host) {
                report(self.reporter, &host.destination, &error);
                self.reached.remove(&host.name);
            }
            if self.reached.contains_key(&host.name) {
                continue;
            }
            self.record.hosts.retain(|other| other.name != host.name);
            let text = format!(
                "warning: {0} no longer belongs to the cluster. If it comes back, run `grey cluster up {0}` at once: that \
                 stops its old server, which would accept jobs that are then lost",
                host.destination
            );
            self.reporter.notify(NoticeKind::UnexpectedCluster, &text);
        }
    }

    /// Makes the restored host the first server. Former servers are the first choice for the others.
    fn choose_servers(&mut self, restored: &Host, wanted: usize) {
        // 2 servers would stop at the loss of either.
        let count = if self.reached.len() >= wanted { wanted } else { 1 };
        self.record.hosts.sort_by_key(|host| (host.name != restored.name, !host.is_server));
        let mut left = count;
        for host in &mut self.record.hosts {
            host.is_server = left > 0 && self.reached.contains_key(&host.name);
            left -= usize::from(host.is_server);
        }
        if count < wanted {
            let text = format!(
                "warning: too few hosts have answered for {wanted} servers, so the cluster has 1; \
                 `grey cluster up --servers 3 HOST...` adds the others"
            );
            self.reporter.notify(NoticeKind::UnexpectedCluster, &text);
        }
    }

    /// The record changes last. Until then, a repetition of the command begins again.
    pub(crate) fn restore(&mut self, restore: &Restore<'_>) -> Result<(), Error> {
        let not_restored = |error: Error| Error {
            message: format!(
                "{} was not restored on {}: {}",
                restore.wish.backup.display(),
                restore.host,
                error.message
            ),
            ..error
        };
        let host = self.record.hosts.iter().find(|host| host.is_called(restore.host)).cloned();
        let host = host.ok_or_else(|| not_restored(Error::failed("the host is not ready")))?;
        let wanted = restore.servers.unwrap_or(self.record.servers().count());
        let Restored { ca, aside, warnings } = self.restore_server(restore, &host).map_err(not_restored)?;
        self.reporter.note(&format!(
            "restored the cluster on {}; changes after the backup are lost, and tokens that were revoked after it are \
             valid again",
            host.destination
        ));
        self.note_aside(&host, aside);
        for warning in warnings {
            self.reporter.notify(NoticeKind::DataLost, &format!("warning: {}", harmless(&warning)));
        }
        self.retire_former_servers(restore);
        self.choose_servers(&host, wanted);
        self.record.has_earlier_key = true;
        self.record.ca.get_or_insert(ca);
        self.record.write()?;
        let key_file = self.record.root_key_file()?;
        if key_file.exists() {
            return Ok(());
        }
        write_private(&key_file, &format!("{}\n", restore.root_key))
    }
}
