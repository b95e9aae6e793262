//! Errors of storage. Each names the file, and the place in it if there is one.

/// The reason why storage failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process uses the directory.
    #[error("{directory} is in use by process {process}")]
    Locked {
        /// The data directory.
        directory: String,
        /// Id of the process, from the lock file.
        process: String,
    },
    /// A process on another machine uses the directory, or may do so.
    #[error(
        "{directory} is in use on the host {host}; use Grey there, or give this host a directory of its own in GREY_DATA \
         or --data-dir. If Grey no longer runs there, remove {directory}/lock.host"
    )]
    OnOtherHost { directory: String, host: String },
    /// The file system lacks something that a node needs.
    #[error(
        "the file system of {directory} has no {lacks}: {source}; name a directory on a local disk in GREY_DATA or \
         --data-dir"
    )]
    Unsuitable { directory: String, lacks: &'static str, source: std::io::Error },
    /// A file of another format version.
    #[error("{file} has format version {found}; this version reads {supported}")]
    Version {
        file: String,
        /// The file's version.
        found: u64,
        /// The supported version.
        supported: u64,
    },
    /// A damaged file.
    #[error("{file} is damaged at {place}: {what}")]
    Damaged {
        file: String,
        /// Byte offset, index or key.
        place: String,
        /// The kind of damage.
        what: String,
    },
    /// The directory has had a log, and has none now.
    #[error(
        "log.redb is missing or empty, although this server has run before, so it does not start. Put that file back. If \
         it is lost, move the data directory aside. Then let the server join the other servers again, or else restore \
         a backup (docs/operate/backups.md)"
    )]
    LostLog,
    /// This server installed a snapshot and lacks older history, which another server has.
    #[error("{file} does not have {what}, because this server later installed a snapshot of another server")]
    Absent {
        file: String,
        /// The missing part.
        what: String,
    },
    /// The disk is full. The failed write has no effect, and earlier writes are safe.
    #[error("no room on the disk while writing {file}")]
    Full { file: String },
    /// The disk failed. After a failed sync its content is unknown: the node must restart, and must not retry anything.
    #[error("cannot {action} {file}: {source}")]
    Io {
        file: String,
        /// The failed action.
        action: &'static str,
        /// The system's reason.
        source: std::io::Error,
    },
    /// An earlier write failed, so the store accepts no more writes.
    #[error("{file} accepts no writes after an earlier failure")]
    Failed { file: String },
}

impl StoreError {
    /// A failed action on a file. A full disk has its own variant, because the store can go on after it.
    pub fn io(file: &str, action: &'static str, source: std::io::Error) -> StoreError {
        match source.kind() {
            std::io::ErrorKind::StorageFull
            | std::io::ErrorKind::QuotaExceeded
            | std::io::ErrorKind::FileTooLarge => StoreError::Full { file: file.to_owned() },
            _ => StoreError::Io { file: file.to_owned(), action, source },
        }
    }

    pub fn damaged(file: &str, place: impl ToString, what: impl ToString) -> StoreError {
        StoreError::Damaged { file: file.to_owned(), place: place.to_string(), what: what.to_string() }
    }
}
