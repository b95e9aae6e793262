//! Servers of the releases whose feature levels are only replayed: the copy before their raise, and the wait for it.

use std::path::PathBuf;
use std::sync::Arc;

use grey_core::{
    AdmitNode, Command, CreateJoinToken, Entry, JoinTokenRow, NewNode, NodeRole, OLDEST_SERVED_LEVEL, Tier,
};
use grey_disk::DirectoryDisk;
use grey_proof::Digest;
use grey_replica::{LogEntry, LogEntryKind, PersistBatch};
use grey_store::{Storage, StorageOptions};
use grey_testkit::RunsGrey;
use grey_testkit::wait_until;

use super::killed::Killed;
use super::{Release, releases};

fn replayed_releases() -> impl Iterator<Item = Release> {
    releases().filter(|release| release.level < OLDEST_SERVED_LEVEL)
}

impl Killed {
    fn start_server(&mut self, directory: &str) {
        let server = self.fact("server").to_owned();
        self.machine
            .start(directory, &["server", "--name", "s1", "--listen", &server, "--advertise", &server]);
        self.machine.reach(directory, &server);
    }

    fn start_worker(&mut self) {
        let server = self.fact("server").to_owned();
        self.machine.start("w1", &["worker", "--name", "w1", "--join", &server]);
    }

    fn copy(&self, release: &Release) -> PathBuf {
        self.machine.home.path("s1").join(format!("before-level-{}", release.level + 1))
    }

    fn until_raised(&self) {
        wait_until("the cluster has risen", || self.machine.level() == u64::from(OLDEST_SERVED_LEVEL));
    }

    /// Adds the admission of the server `s2` to the log. That server never answers.
    fn admit_dead_server(&self) {
        let wall_ms = self.facts["now_s"].as_u64().unwrap() * 1_000;
        let id = Digest::of(b"join token");
        let token = JoinTokenRow {
            id,
            role: NodeRole::Server,
            created_wall_ms: wall_ms,
            expires_wall_ms: wall_ms + 60_000,
        };
        let public_key = Digest::of(b"s2").0;
        let node = NewNode {
            node: Digest::of(&public_key),
            public_key,
            tls_key: Digest::of(b"TLS key"),
            name: "s2".to_owned(),
            role: NodeRole::Server,
            address: format!("127.0.0.1:{}", grey_testkit::free_port()),
            tier: Tier::Software,
            evidence: Digest::ZERO,
            serial: 1_002,
            certificate: (Digest::of(b"certificate"), vec![1]),
        };
        let commands = [
            Command::CreateJoinToken(CreateJoinToken { token }),
            Command::AdmitNode(AdmitNode { token: id, nonce: [2; 32], node, wall_ms }),
        ];
        let disk = DirectoryDisk::open(&self.machine.home.path("s1")).unwrap();
        let (mut storage, found) = Storage::open(Arc::new(disk), &StorageOptions::default()).unwrap();
        let mut entries = Vec::new();
        for (index, command) in (found.last_index + 1..).zip(commands) {
            let data = Entry { time_ms: 0, command }.encode().unwrap().into();
            entries.push(LogEntry { term: found.hard_state.term, index, kind: LogEntryKind::Normal, data });
        }
        storage.log.append(&[PersistBatch { number: 1, entries, ..PersistBatch::default() }]).unwrap();
    }

    /// Checks that the status and a refusal both have these words, and that the cluster does nothing but answer reads.
    fn assert_waits(&self, release: &Release, words: &[&str]) {
        let machine = &self.machine;
        wait_until("the status says why", || machine.status()["health"]["counts"]["upgrade_blocked"] == 1);
        let before = machine.status();
        let shown = machine.grey(&["cluster", "status"]).text;
        for command in [&["run", "--", "true"][..], &["cluster", "upgrade"], &["job", "cancel", "j1"]] {
            let refused = machine.grey(command);
            assert_ne!(refused.status, 0, "{command:?}");
            for word in words {
                assert!(refused.errors.contains(word), "{command:?}: {}", refused.errors);
                assert!(shown.contains(word), "{shown}");
            }
        }
        self.assert_results_are_kept();
        machine.ok(&["cluster", "snapshot", "waiting.snapshot"]);
        let after = machine.status();
        assert_eq!(after["feature_level"], release.level);
        assert_eq!((&after["reports"], &after["jobs_live"]), (&before["reports"], &before["jobs_live"]));
        assert!(after["retention"]["looked_at_ms"].is_null(), "the collector has run: {after}");
        assert!(!self.copy(release).exists());
    }
}

#[test]
fn copy_from_before_the_raise_restores_with_every_result_and_proof_at_the_old_level() {
    for release in replayed_releases() {
        let mut killed = Killed::unpack(&release, "cluster");
        killed.machine.take_own_network();
        killed.start_server("s1");
        killed.until_raised();
        killed.machine.stop_all();
        // When: the operator moves the copy out of the data directory, which is then lost, and restores it.
        let home = &killed.machine.home;
        std::fs::rename(killed.copy(&release), home.path("copy")).unwrap();
        std::fs::rename(home.path("s1/root.key"), home.path("root.key")).unwrap();
        std::fs::remove_dir_all(home.path("s1")).unwrap();
        killed.machine.environment.clear();
        killed.machine.ok(&["cluster", "snapshot", "--check", "copy/cluster.snapshot"]);
        let (directory, server) = (home.path("s1"), killed.fact("server"));
        let restore =
            ["--data-dir", directory.to_str().unwrap(), "cluster", "restore", "copy/cluster.snapshot"];
        let flags = ["--root-key", "root.key", "--name", "s1", "--listen", server, "--advertise", server];
        killed.machine.ok(&[&restore[..], &flags[..]].concat());
        killed.start_server("s1");
        killed.until_raised();
        // Then: it had the old level, so it was copied again.
        assert!(killed.copy(&release).exists());
        // A restore removes the workers, so results no longer have their names.
        killed.assert_results_are_kept_except(Some("node"));
        killed.assert_proofs_are_kept();
    }
}

#[test]
fn dead_server_holds_up_the_raise_until_it_is_blocked_or_removed() {
    for (release, action) in replayed_releases().zip(["remove", "block"].into_iter().cycle()) {
        let mut killed = Killed::unpack(&release, "cluster");
        killed.admit_dead_server();
        killed.machine.take_own_network();
        killed.start_server("s1");
        killed.start_worker();
        killed.assert_waits(&release, &["earlier release: s2", "`grey node block NAME`"]);
        assert!(killed.machine.ok(&["node", "list"]).contains("s2"));
        killed.machine.ok(&["node", action, "s2"]);
        killed.until_raised();
        assert!(killed.copy(&release).join("cluster.snapshot").exists());
        killed.assert_is_whole();
    }
}

#[test]
fn server_does_not_raise_the_level_while_it_cannot_save_the_copy() {
    for release in replayed_releases() {
        let mut killed = Killed::unpack(&release, "cluster");
        let obstacle = killed.copy(&release).with_extension("part");
        std::fs::write(&obstacle, "no folder").unwrap();
        killed.machine.take_own_network();
        killed.start_server("s1");
        killed.assert_waits(&release, &["cannot save a copy", obstacle.to_str().unwrap(), "make room"]);
        std::fs::remove_file(obstacle).unwrap();
        killed.until_raised();
        assert!(killed.copy(&release).join("cluster.snapshot").exists());
    }
}
