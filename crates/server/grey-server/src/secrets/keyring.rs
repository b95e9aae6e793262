//! The secrets key of a server: from the operator's file, from the data directory, or from another server. During a
//! replacement, a server also has the next key ([`super::rotation`]).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use grey_api::{ErrorCode, Problem, SecretsKeyStatus};
use grey_core::{Command, LockSecrets};
use grey_node::core_dumps::forbid_core_dumps;
use grey_node::error::NodeError;
use grey_node::files::{sync_directory, write_new};
use grey_node::membership::{MembershipView, Role};
use grey_node::node_client::Servers;
use grey_node::random::random;
use grey_node::spawn::spawn_blocking;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::key::SecretsKey;
use crate::control_client::ControlClient;

/// The name of the key's file in the data directory.
pub(super) const KEY_FILE: &str = "secrets.key";
/// The end of the name of the next key's file, which lies beside that of the present one.
const NEXT: &str = ".next";
/// How often a server without the key looks for it.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// How often a server with the key checks whether the leader's note is right.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Timeout for another server's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The instruction for an operator whose servers lack the key.
pub(super) const MISSING_KEY_HINT: &str =
    "an operator has to start a server with the key's file; docs/operate/keys.md describes it";

#[derive(Default)]
struct Held {
    /// By their ids, and whether each comes from a data directory, so that other servers may store it in theirs.
    keys: BTreeMap<Digest, Found>,
    /// Why the operator's file is of no use.
    problem: Option<String>,
}

/// A key, and whether it may be stored in a data directory.
pub(super) type Found = (Arc<SecretsKey>, bool);

/// The file of the next key beside that of the present one.
fn beside(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(NEXT);
    PathBuf::from(name)
}

/// The secrets key of a server.
pub struct Keyring {
    data_dir: PathBuf,
    /// The operator's file. With it, the key is never stored in the data directory.
    key_file: Option<PathBuf>,
    membership: watch::Receiver<Arc<MembershipView>>,
    /// The other servers, and the own number; `None` in a local cluster.
    others: Option<(Servers, u64)>,
    held: Mutex<Held>,
    /// Held while a key is searched or created, so that a server creates only one.
    searching: tokio::sync::Mutex<()>,
}

impl Keyring {
    pub fn new(
        data_dir: PathBuf,
        key_file: Option<PathBuf>,
        membership: watch::Receiver<Arc<MembershipView>>,
        others: Option<(Servers, u64)>,
    ) -> Keyring {
        let (held, searching) = (Mutex::default(), tokio::sync::Mutex::default());
        Keyring { data_dir, key_file, membership, others, held, searching }
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }

    /// The id of the key that the stored secrets have.
    pub(super) fn wanted(&self) -> Option<Digest> {
        self.membership.borrow().secrets_key.map(|row| row.id)
    }

    /// The key with this id, if this server has it already.
    pub(crate) fn key(&self, id: &Digest) -> Option<Arc<SecretsKey>> {
        self.held().keys.get(id).map(|(key, _)| key.clone())
    }

    /// The id of the key that replaces the present one, during a replacement.
    pub(super) fn next(&self) -> Option<Digest> {
        self.membership.borrow().next_secrets_key.map(|row| row.id)
    }

    /// The id of the key for new values. The next key counts once the leader has used it, because a majority of the
    /// servers has it then.
    pub(super) fn sealing(&self) -> Option<Digest> {
        let membership = self.membership.borrow();
        let next = membership.next_secrets_key.filter(|row| row.secrets > 0);
        next.or(membership.secrets_key).map(|row| row.id)
    }

    /// The state of the key for operators; `None` while there are no secrets.
    pub fn status(&self) -> Option<SecretsKeyStatus> {
        let (row, next) = {
            let membership = self.membership.borrow();
            (membership.secrets_key?, membership.next_secrets_key)
        };
        let problem = self.held().problem.clone();
        Some(SecretsKeyStatus {
            key: row.id.to_string(),
            secrets: row.secrets,
            locked: row.is_locked || next.is_some_and(|next| next.is_locked),
            remaining: next.map(|next| row.secrets.saturating_sub(next.secrets)),
            problem,
        })
    }

    /// The key for another server, and whether that server may store it.
    pub(crate) async fn offered(&self) -> Option<Found> {
        let wanted = self.wanted();
        let held = wanted.and_then(|id| self.held().keys.get(&id).cloned());
        match held {
            Some(found) => Some(found),
            None => self.read_files(wanted).await,
        }
    }

    /// The key with this id for another server, and whether that server may store it.
    pub(crate) async fn offered_as(&self, id: Digest) -> Option<Found> {
        let held = self.held().keys.get(&id).cloned();
        match held {
            Some(found) => Some(found),
            None => self.read_files(Some(id)).await,
        }
    }

    /// Reads the operator's file, then the one in the data directory.
    async fn read_files(&self, wanted: Option<Digest>) -> Option<Found> {
        let (key_file, stored) = (self.key_file.clone(), self.data_dir.join(KEY_FILE));
        let read = spawn_blocking(move || {
            let is_wanted = |key: &SecretsKey| wanted.is_none_or(|id| key.id == id);
            let problem = match key_file.as_deref().map(SecretsKey::read) {
                None => None,
                Some(Ok(key)) if is_wanted(&key) => return (Some((Arc::new(key), false)), None),
                read => {
                    let file = key_file.unwrap_or_default();
                    let next = SecretsKey::read(&beside(&file)).ok().filter(is_wanted);
                    if let Some(next) = next.filter(|_| wanted.is_some()) {
                        return (Some((Arc::new(next), false)), None);
                    }
                    let other = format!("{} has another key than the stored secrets", file.display());
                    read.map(|read| read.err().unwrap_or(other))
                }
            };
            let next = beside(&stored);
            let stored = if wanted.is_some() && is_stored(&next, wanted) { next } else { stored };
            // Before the first secret, only the operator's file counts, if there is one.
            let may_be_used = stored.exists() && (problem.is_none() || wanted.is_some());
            let key = may_be_used.then(|| SecretsKey::read(&stored)).transpose();
            match key {
                Ok(key) => (key.filter(is_wanted).map(|key| (Arc::new(key), true)), problem),
                Err(damaged) => (None, problem.or(Some(damaged))),
            }
        });
        let (found, problem) = read.await.unwrap_or_default();
        // Only the present key has to be in the operator's file.
        if wanted.is_some() && wanted != self.wanted() {
            return found;
        }
        let mut held = self.held();
        if problem != held.problem {
            if let Some(problem) = &problem {
                tracing::warn!(problem, "the file with the secrets key cannot be used");
            }
            held.problem = problem;
        }
        found
    }

    /// Asks all other servers for the key.
    async fn ask_others(&self, wanted: Option<Digest>) -> Option<Found> {
        strictest(self.answers(wanted).await)
    }

    /// How many other servers have the key with this id.
    pub(super) async fn others_with(&self, id: Digest) -> usize {
        self.answers(Some(id)).await.len()
    }

    /// Whether any server has the key with this id from an operator's file.
    pub(super) async fn is_operators(&self, id: Digest) -> bool {
        let own = self.held().keys.get(&id).cloned();
        own.into_iter().chain(self.answers(Some(id)).await).any(|(_, may_be_stored)| !may_be_stored)
    }

    /// Whether this server has or gets the key with this id. The caller holds `searching`.
    pub(super) async fn is_found(&self, id: Digest) -> bool {
        self.key(&id).is_some() || self.find(Some(id)).await.is_some()
    }

    /// The number of servers.
    pub(super) fn servers(&self) -> usize {
        self.others.as_ref().map_or(1, |(servers, _)| servers.places().len())
    }

    async fn answers(&self, wanted: Option<Digest>) -> Vec<Found> {
        let Some((servers, own)) = &self.others else { return Vec::new() };
        let places = servers.places();
        // Only the next key of a replacement has to be asked for by its id.
        let named = wanted.filter(|id| Some(*id) == self.next());
        let asked = places.iter().filter(|place| place.number != *own).map(|place| async move {
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, servers.secrets_key(place, named)).await;
            let (bytes, may_be_stored) = answer.ok()?.ok()?;
            let key = SecretsKey::new(bytes)?;
            wanted.is_none_or(|id| key.id == id).then_some((Arc::new(key), may_be_stored))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Looks for the key with the id, or for any before the first secret. Keeps it.
    async fn find(&self, wanted: Option<Digest>) -> Option<Arc<SecretsKey>> {
        let found = match self.read_files(wanted).await {
            Some(found) => found,
            None => {
                let (key, may_be_stored) = self.ask_others(wanted).await?;
                // A key that is on the disk of one server protects no more if it is missing on the others.
                if may_be_stored && self.key_file.is_none() {
                    let is_next = wanted.is_some() && wanted == self.next();
                    self.store(&key, is_next).await;
                }
                (key, may_be_stored)
            }
        };
        Some(self.keep(found))
    }

    pub(super) fn keep(&self, found: Found) -> Arc<SecretsKey> {
        forbid_core_dumps();
        let key = found.0.clone();
        self.held().keys.insert(key.id, found);
        key
    }

    /// Writes the key into the data directory, as the present or as the next one.
    pub(super) async fn store(&self, key: &Arc<SecretsKey>, is_next: bool) -> bool {
        let (data_dir, key) = (self.data_dir.clone(), key.clone());
        let name = if is_next { format!("{KEY_FILE}{NEXT}") } else { KEY_FILE.to_owned() };
        let write = move || {
            // This server may have missed a whole replacement.
            if !is_next {
                keep_earlier(&data_dir, key.id)?;
            }
            write_key(&data_dir, &name, &key)
        };
        match spawn_blocking(write).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                tracing::warn!(%error, "the secrets key is not in the data directory");
                false
            }
            Err(_) => false,
        }
    }

    /// The key for a new value. The first secret of a cluster without a key creates one in the data directory.
    ///
    /// # Errors
    /// When this server cannot get the key of the stored secrets, or cannot read the operator's file.
    pub async fn key_to_seal(&self) -> Result<Arc<SecretsKey>, Problem> {
        let _searching = self.searching.lock().await;
        let wanted = self.sealing();
        if let Some(key) = wanted.and_then(|id| self.key(&id)) {
            return Ok(key);
        }
        if let Some(key) = self.find(wanted).await {
            return Ok(key);
        }
        let missing = |detail: String| Problem::new(ErrorCode::SecretsLocked, detail).hint(MISSING_KEY_HINT);
        if wanted.is_some() {
            return Err(missing("no server has the key of the stored secrets".to_owned()));
        }
        if self.key_file.is_some() {
            return Err(missing(self.held().problem.clone().unwrap_or_default()));
        }
        let failed = |detail: String| Problem::new(ErrorCode::Internal, detail);
        let key = SecretsKey::new(random().map_err(|error| failed(error.to_string()))?);
        let key = Arc::new(key.ok_or_else(|| failed("the secrets key is not usable".to_owned()))?);
        if !self.store(&key, false).await {
            return Err(failed("the secrets key could not be written to the data directory".to_owned()));
        }
        tracing::info!(file = %self.data_dir.join(KEY_FILE).display(), "created the secrets key");
        Ok(self.keep((key, true)))
    }

    /// Gets the key as soon as there are secrets. The leader notes in the state whether it has the key.
    /// It also replaces the key when an operator has asked for it.
    pub async fn follow(
        self: Arc<Self>,
        control: ControlClient,
        cluster: Digest,
        mut role: watch::Receiver<Role>,
    ) {
        let mut membership = self.membership.clone();
        loop {
            let rows = {
                let membership = membership.borrow_and_update();
                [membership.secrets_key, membership.next_secrets_key]
            };
            let leads = role.borrow_and_update().leads;
            let mut wait = CHECK_INTERVAL;
            if let [Some(present), next] = rows {
                let _searching = self.searching.lock().await;
                self.settle(present.id).await;
                let is_used = |id: &Digest| *id == present.id || next.is_some_and(|next| next.id == *id);
                self.held().keys.retain(|id, _| is_used(id));
            }
            for row in rows.into_iter().flatten() {
                let has_key = self.key(&row.id).is_some() || {
                    let _searching = self.searching.lock().await;
                    self.find(Some(row.id)).await.is_some()
                };
                if !has_key {
                    wait = SEARCH_INTERVAL;
                }
                // Without secrets, the next key is not needed yet.
                let is_locked = !has_key && row.secrets > 0;
                if leads && row.is_locked != is_locked {
                    self.note(&control, row.id, is_locked).await;
                    wait = SEARCH_INTERVAL;
                }
            }
            if leads && rows.iter().all(Option::is_some) {
                let goes_on = self.reencrypt(&control, cluster).await;
                wait = if goes_on { SEARCH_INTERVAL } else { CHECK_INTERVAL };
            }
            tokio::select! {
                changed = membership.changed() => if changed.is_err() { return },
                changed = role.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Moves the present key to its own file after a replacement, so that the file of the next key is free. The caller
    /// holds `searching`.
    pub(super) async fn settle(&self, present: Digest) {
        let (next, file) = (self.data_dir.join(format!("{KEY_FILE}{NEXT}")), self.data_dir.join(KEY_FILE));
        let data_dir = self.data_dir.clone();
        let moved = spawn_blocking(move || {
            if !is_stored(&next, Some(present)) {
                return Ok(false);
            }
            keep_earlier(&data_dir, present)?;
            std::fs::rename(&next, &file).map_err(NodeError::io("replace", file.display()))?;
            sync_directory(&data_dir).map(|()| true)
        });
        match moved.await {
            Ok(Ok(true)) => tracing::info!("the next secrets key has replaced the earlier one"),
            Ok(Ok(false)) | Err(_) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "the next secrets key has not replaced the earlier one in its file")
            }
        }
    }

    /// The place of the operator's file for the next key, if the operator keeps the keys.
    pub(super) fn operators_next(&self) -> Option<PathBuf> {
        self.key_file.as_deref().map(beside)
    }

    /// The place of the next key in the data directory.
    pub(super) fn stored_next(&self) -> PathBuf {
        beside(&self.data_dir.join(KEY_FILE))
    }

    /// Held while a key is searched or created.
    pub(super) async fn searching(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.searching.lock().await
    }

    async fn note(&self, control: &ControlClient, key: Digest, is_locked: bool) {
        match control.propose(Command::LockSecrets(LockSecrets { key, is_locked })).await {
            Ok(_) if is_locked => {
                tracing::error!(
                    "no server has the secrets key, so tasks with secrets wait; start a server with the key's file"
                );
            }
            Ok(_) => tracing::info!("the secrets key is here again; tasks with secrets start"),
            // The server has lost leadership, or tries again.
            Err(problem) => {
                tracing::debug!(reason = problem.detail, "the state of the secrets key is not noted")
            }
        }
    }
}

fn write_key(data_dir: &Path, name: &str, key: &SecretsKey) -> Result<(), NodeError> {
    write_new(data_dir, name, format!("{}\n", Digest(*key.bytes())).as_bytes())
}

/// Copies the stored key to a file with its id, before `present` replaces it. Earlier backups need it.
fn keep_earlier(data_dir: &Path, present: Digest) -> Result<(), NodeError> {
    match SecretsKey::read(&data_dir.join(KEY_FILE)) {
        Ok(earlier) if earlier.id != present => {
            write_key(data_dir, &format!("{KEY_FILE}.{}", earlier.id), &earlier)
        }
        _ => Ok(()),
    }
}

/// Whether a file has the key with this id.
pub(super) fn is_stored(file: &Path, id: Option<Digest>) -> bool {
    SecretsKey::read(file).is_ok_and(|key| Some(key.id) == id)
}

/// The answer of a server with the operator's file, if there is one. The others may have the key from a data directory
/// from which the operator has removed it since.
fn strictest(answers: Vec<Found>) -> Option<Found> {
    answers.into_iter().min_by_key(|(_, may_be_stored)| *may_be_stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyring(directory: &std::path::Path, key_file: Option<PathBuf>, id: Option<Digest>) -> Keyring {
        let row = |id| grey_core::SecretsKeyRow { id, is_locked: false, secrets: 1, sealed_bytes: 1 };
        let mut view = MembershipView::default();
        view.secrets_key = id.map(row);
        Keyring::new(directory.to_path_buf(), key_file, watch::channel(Arc::new(view)).1, None)
    }

    #[tokio::test]
    async fn first_secret_creates_a_key_that_a_restart_finds() {
        let directory = tempfile::tempdir().unwrap();
        let created = keyring(directory.path(), None, None).key_to_seal().await.unwrap();
        let again = keyring(directory.path(), None, Some(created.id));
        assert_eq!(again.key_to_seal().await.unwrap().id, created.id);
        assert!(again.offered().await.unwrap().1 && again.status().unwrap().problem.is_none());
    }

    #[tokio::test]
    async fn stored_key_is_kept_when_a_fetched_one_replaces_it() {
        let directory = tempfile::tempdir().unwrap();
        let keyring = keyring(directory.path(), None, None);
        let earlier = keyring.key_to_seal().await.unwrap();
        assert!(keyring.store(&Arc::new(SecretsKey::new([8; 32]).unwrap()), false).await);
        assert!(is_stored(&directory.path().join(format!("{KEY_FILE}.{}", earlier.id)), Some(earlier.id)));
    }

    #[tokio::test]
    async fn operators_file_is_never_replaced_by_a_key_on_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("operator");
        let missing = keyring(directory.path(), Some(file.clone()), None).key_to_seal().await;
        let problem = missing.err().unwrap();
        assert_eq!(problem.code, ErrorCode::SecretsLocked);
        assert!(problem.detail.contains("operator") && !directory.path().join(KEY_FILE).exists());
        std::fs::write(&file, "07".repeat(32)).unwrap();
        let found = keyring(directory.path(), Some(file.clone()), None);
        assert_eq!(found.key_to_seal().await.unwrap().id, SecretsKey::new([7; 32]).unwrap().id);
        assert!(!found.offered().await.unwrap().1 && !directory.path().join(KEY_FILE).exists());
        // A wrong file is named, and a stored key with the right id is still used.
        let other = SecretsKey::new([8; 32]).unwrap().id;
        let wrong = keyring(directory.path(), Some(file), Some(other));
        assert_eq!(wrong.key_to_seal().await.err().unwrap().code, ErrorCode::SecretsLocked);
        assert!(wrong.status().unwrap().problem.unwrap().contains("another key"));
        std::fs::write(directory.path().join(KEY_FILE), "08".repeat(32)).unwrap();
        assert_eq!(wrong.key_to_seal().await.unwrap().id, other);
    }
}
