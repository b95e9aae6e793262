//! The things that a user should hear beside a result, and the table of how much each kind matters.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Notice<'a> {
    pub kind: NoticeKind,
    pub text: &'a str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoticeKind {
    /// A step that is done or awaited, or advice on the next one.
    Status,
    /// The reason why a task has not started yet.
    Delay,
    /// A part of the one line that ends a successful run.
    Summary,
    /// The command has started a local cluster, which outlives it.
    ClusterStarted,
    /// A task file or a list of items may mean something else than its author intends.
    DoubtfulJob,
    /// A task gets other files, input or packages than the same command in a shell.
    InputsDiffer,
    /// A flag, a key or a file has no effect, or another one than the user may expect.
    SettingIgnored,
    /// The work goes to another cluster than the user may expect, or changes who can use that cluster.
    UnexpectedCluster,
    /// A task cannot start, was stopped by Grey, or has started again.
    TaskDisturbed,
    /// A result may lack something, or has not been fetched or checked completely.
    ResultIncomplete,
    /// Files may be those of an earlier run.
    ResultOutdated,
    /// Results, or files of the user, are not at the place where the user would look for them.
    FilesMoved,
    /// A fetched file names paths that exist only while its task runs.
    PathsOfWorker,
    /// Work will be repeated although the user has asked for the cache.
    NotCached,
    /// A proof shows less than the user may expect, or another run contradicts it.
    WeakEvidence,
    /// Data of the cluster is lost, or is about to be, by a step that an operator has asked for.
    DataLost,
    /// A part of the command has failed, and the rest continues.
    Failure,
    /// The command waits for something that the user has to do.
    Prompt,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// `--quiet` hides it.
    Info,
    /// `--quiet` keeps it. This includes everything that says that a result may be wrong, incomplete or lost.
    Warning,
}

impl NoticeKind {
    /// Whether it says that results are not what they seem. No command exits with 0 after such a notice.
    pub fn is_about_incomplete_results(self) -> bool {
        matches!(self, NoticeKind::ResultIncomplete | NoticeKind::ResultOutdated)
    }

    pub fn severity(self) -> Severity {
        use NoticeKind::*;
        match self {
            Status | Delay | Summary | ClusterStarted => Severity::Info,
            DoubtfulJob | InputsDiffer | SettingIgnored | UnexpectedCluster | TaskDisturbed
            | ResultIncomplete | ResultOutdated | FilesMoved | PathsOfWorker | NotCached | WeakEvidence
            | DataLost | Failure | Prompt => Severity::Warning,
        }
    }
}
