//! The query parameters of endpoints. Each one is a method of the calls that take it, and `None` leaves it out.

use crate::call::Call;
use crate::types::jobs::StreamName;

macro_rules! setter {
    ($name:ident, str, $description:literal) => {
        #[doc = $description]
        #[must_use]
        pub fn $name<'a>(self, value: impl Into<Option<&'a str>>) -> Self {
            self.with(stringify!($name), value.into())
        }
    };
    ($name:ident, $kind:ident, $description:literal) => {
        #[doc = $description]
        #[must_use]
        pub fn $name(self, value: impl Into<Option<$kind>>) -> Self {
            self.with(stringify!($name), value.into())
        }
    };
}

macro_rules! queries {
    ($(#[$doc:meta] $query:ident { $($name:ident: $kind:tt = $description:literal,)* })*) => {$(
        #[$doc]
        #[derive(Debug)]
        pub struct $query;

        impl $query {
            pub(super) const PARAMETERS: &[(&str, &str)] = &[$((stringify!($name), $description)),*];
        }

        impl<T> Call<T, $query> {
            $(setter!($name, $kind, $description);)*
        }
    )*};
}

queries! {
    /// The job that submitted tasks become.
    NewJob {
        tenant: str = "tenant of the tasks",
        name: str = "name of the job",
    }
    /// The jobs that a stream of tasks becomes.
    NewJobs {
        tenant: str = "tenant of the tasks",
        name: str = "name of the jobs",
        lines_before: u64 = "to resume an interrupted stream under its key: the number of acknowledged lines",
        jobs_before: u64 = "with lines_before: the number of jobs of these lines",
    }
    /// A page of jobs.
    Jobs {
        before: str = "only jobs before this one",
        limit: u64 = "maximum number, up to 1000",
        tenant: str = "only jobs of this tenant",
        name: str = "only jobs with this name",
        label: str = "only jobs with this label, such as team=a, or team for any value; all given labels must match",
        state: str = "only jobs in this state",
        since_ms: u64 = "only active jobs, and those that finished from this time on, in milliseconds since 1970",
        search: str = "only the job with this id, and jobs whose name, `command`, submitter or labels contain this text, in any letter case",
    }
    /// A page of the queue.
    QueuePage {
        from: str = "only jobs from this one on",
        others: bool = "only jobs of tenants that the caller does not belong to",
    }
    /// A wait for the end of a job or a task.
    Wait {
        wait_ms: u64 = "long poll: respond when it has finished, or after this time in milliseconds, at most 60000",
    }
    /// A page of tasks.
    Tasks {
        from: str = "only tasks from this one on",
        limit: u64 = "maximum number, up to 1000",
        state: str = "only tasks in this state",
    }
    /// The tasks that run again.
    Rerun {
        which: str = "failed (default): failed and cancelled tasks; or all",
        tasks: str = "only these finished tasks, such as t7,t9..t12",
    }
    /// A wait for the end of one of several tasks.
    WaitForAny {
        wait_ms: u64 = "long poll: respond when one has finished, or after this time in milliseconds, at most 60000",
    }
    /// A wait for a reason to start or stop machines.
    WaitForDemand {
        wait_ms: u64 = "long poll: unless a new machine is needed, respond when the cluster changes, or after this time in milliseconds, at most 60000",
    }
    /// An attempt of a task.
    Attempt {
        attempt: u32 = "number of the attempt; default: the latest",
    }
    /// A part of standard output or standard error.
    Logs {
        stream: StreamName = "stdout, stderr, or combined for both in their order",
        offset: u64 = "first byte",
        follow: bool = "true: wait for the attempt to start, and follow it to its end; the header grey-attempt names it",
        after: u32 = "with follow: wait for an attempt after this one; 204 when none will come",
        attempt: u32 = "number of the attempt; default: the latest",
    }
    /// A part of an output file.
    OutputFile {
        offset: u64 = "first byte",
        attempt: u32 = "number of the attempt; default: the latest",
    }
    /// Several small output files.
    OutputBatch {
        numbers: str = "their numbers in the result, such as 0,1,5; default: none",
        attempt: u32 = "number of the attempt; default: the latest",
    }
    /// The content of a bundle.
    Bundle {
        last: str = "the last task; it may belong to a later job",
        commands: bool = "true: disclose commands and variables, too",
    }
    /// The content of SLSA provenance.
    Slsa {
        digest: str = "only the output files with this digest are subjects",
        commands: bool = "true: disclose commands and variables, too",
    }
    /// A wait for a verdict.
    WaitForVerdict {
        wait_ms: u64 = "long poll: respond once there is a verdict, or after this time in milliseconds, at most 60000",
    }
    /// A page of contradicted results.
    Contradictions {
        from: str = "only tasks from this one on",
        last: str = "only tasks up to this one",
        limit: u64 = "maximum number, up to 1000",
    }
    /// A page of the results that workers have signed.
    SignedResults {
        worker: str = "the worker's name or identity; default: all blocked workers",
        tenant: str = "only results of this tenant",
        cursor: str = "the `next` of the previous page",
        limit: u64 = "maximum number, up to 1000",
    }
    /// A tenant.
    Tenant {
        tenant: str = "the tenant; default: that of the token, else `default`",
    }
    /// A part of a blob.
    BlobRange {
        offset: u64 = "the first byte",
        size_bytes: u64 = "the length that the blob must have",
    }
    /// A page of the search for a producer.
    Producers {
        before: u64 = "the `next` of the previous answer",
    }
    /// A part of an upload.
    UploadPart {
        digest: str = "for an upload in parts: the digest of the whole blob",
        size_bytes: u64 = "for an upload in parts: the length of the whole blob",
        offset: u64 = "for an upload in parts: the position of this part",
    }
    /// The period and the rows of a usage report.
    Usage {
        from_ms: u64 = "start of the period, in milliseconds since 1970; default: 30 days before its end",
        until_ms: u64 = "end of the period, in milliseconds since 1970; default: now",
        tenant: str = "only this tenant",
        by: str = "a row for each day, submitter, label (all labels of a job) or label:NAME",
    }
    /// A page of the proofs behind a usage report.
    UsageProofs {
        from_ms: u64 = "start of the period, in milliseconds since 1970; default: 30 days before its end",
        until_ms: u64 = "end of the period, in milliseconds since 1970; default: now",
        tenant: str = "only this tenant",
        after: str = "only proofs after this one: its log.position, a dot, and its leaf.index",
    }
    /// The period of a fairness report.
    Fairness {
        over_ms: u64 = "length of the period that ends now, in milliseconds; default: 1 hour",
    }
    /// A page of audit records.
    AuditRecords {
        before: str = "only records before this number",
        limit: u64 = "maximum number, up to 1000",
        since_ms: u64 = "only records from this time on, in milliseconds since 1970",
        until_ms: u64 = "only records before this time, in milliseconds since 1970",
        tenant: str = "only records of this tenant",
        actor: str = "only records of this actor",
        action: str = "only this action, such as tenant.create, or all actions of a kind, such as tenant",
        outcome: str = "applied or refused",
    }
    /// A part of an export of audit records.
    AuditExport {
        from: u64 = "number of the first record",
        limit: u64 = "maximum number, up to 10000",
    }
    /// The source of a cluster's status.
    Status {
        stale: bool = "true: the status that the contacted server has, which may lag behind",
    }
}
