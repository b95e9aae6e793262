//! The names of Grey's environment variables, with the text of `docs/reference/variables.md`. A variable that only
//! stands for an option of a server or a worker is declared with that option.

pub mod shell;

/// The name of a variable, and its meaning in Markdown.
pub type Row = (&'static str, &'static str);

macro_rules! variables {
    ($($(#[$about:meta])* $group:ident { $($name:ident: $meaning:literal,)+ })+) => {$(
        $(pub const $name: &str = concat!("GREY_", stringify!($name));)+

        $(#[$about])*
        pub const $group: &[Row] = &[$(($name, $meaning)),+];
    )+};
}

variables! {
    /// The variables that a task gets.
    OF_TASKS {
        OUT: "the directory for output files",
        TASK: "the id of the task, such as `t42`",
        JOB: "the id of its job, such as `j7`",
        ATTEMPT: "the number of the attempt, from 1",
        WORKER: "the [name of its worker](../guides/resources.md#choose-workers)",
        CPUS: "the reserved CPUs, rounded up",
        MEMORY_BYTES: "the reserved memory",
        INDEX: "the position in an array, from 0",
        ITEM: "the item, with `each`. With `csv` or `grid`, each column also has a `GREY_ITEM_NAME`, in \
            capitals, with `_` for anything but letters and digits.",
        DUE: "the due time, in a run of a schedule: `2026-12-21T03:00:00.000Z`",
        COMMIT: "the commit of `HEAD`, for a command whose files come from a Git work tree",
        INPUTS: "the directory with the inputs, with `workdir`",
        PROJECT: "the directory with the inputs, with `environment`",
        ENVIRONMENT: "the directory with the packages, with `environment`",
        SETUP: "the directory for the programs and libraries of a [setup](environments.md#other-languages)",
        REQUEUE: "the file that the task creates to ask for a \
            [requeue](../guides/long-tasks.md#go-on-after-the-timeout), with `requeue`",
        RESTARTS: "the number of earlier runs, with `requeue`",
        BIN: "the path of the worker's `grey` binary, with `api_access` or if the task's program is `@grey`",
        SECRETS: "the directory with `secret_files`",
        TASK_CONTEXT: "the file with the task's own [connection](api.md#access-from-a-task), with `api_access`",
        STATE: "the directory for [checkpoints](../guides/long-tasks.md#resume-after-a-stop), with `resume`",
        RANK: "a member's place in its [gang](../guides/long-tasks.md#train-on-several-machines), from 0",
        GANG_SIZE: "the number of members",
        GANG_HOSTS: "their addresses, separated by commas",
        GANG_NAMES: "the names of their workers",
        GANG_PORT: "the port at which they meet",
        GANG_INTERFACE: "a member's [network interface](../guides/long-tasks.md#the-network)",
        DEVICE_GPU: "the worker's numbers of the reserved GPUs, such as `0,3`; each other kind of device has a \
            `GREY_DEVICE_KIND`",
        GPU_UUIDS: "the UUIDs of the reserved GPUs, if the worker knows them",
    }
    /// The variables that commands read, or pass to the programs of their user.
    OF_CLIENTS {
        ADDR: "the URLs of the servers, separated by commas",
        CA: "the file with the cluster's root certificates",
        TOKEN: "the token",
        CONTEXT: "a saved [context](../start/connect.md)",
        MACHINE_CONTEXT: "the file with the [context of the machine](../operate/lab.md#connect-another-login-host); by \
            default `/etc/grey/context.json`, and none if empty",
        DATA: "the data directory of the local cluster",
        TENANT: "the tenant, if the token or the task file does not decide",
        INDEX_HOSTS: "hosts of a project's package indexes for which builds get [your \
            credentials](environments.md#credentials)",
        BUILD_PATH: "directories of workers in which [builds](environments.md#tools-and-python) look for their \
            tools and Python",
        ACCEPT_EXPIRED: "`true` accepts [expired certificates](../operate/keys.md#after-the-key-has-expired) of the \
            cluster",
        REHASH: "`1` reads every input, even if its digest is \
            [remembered](files.md#when-a-file-counts-as-changed)",
        ENV_FILE: "the default of [`--env-file`](#files-with-variables), relative to the top of the project. A \
            project need not have that file.",
        VERBOSE: "`1` prints every step of `grey run`, as `--verbose` does",
        NO_DEFAULTS: "`1` ignores the [defaults of a project](files.md)",
        IGNORED: "`send` or `leave` [decides](files.md#decisions) about all files and variables that Grey would \
            ask about, as `--ignored` does",
        KEEP_LINKS: "`1` sends [symlinks](files.md#symlinks-among-the-inputs) to directories elsewhere as they \
            are, instead of copying the directories",
        DOWNLOADS: "the URL or the directory with the files of this release, from which `grey cluster up` takes the \
            binary for hosts of another system; by default the place where the release was published",
        REGISTRY_MIRROR: "the host that serves the images of Docker Hub",
        REGISTRY_FALLBACK: "the host that is asked if the [mirror](sandbox.md#registries) lacks an image, such as \
            `docker.io`; by default `none`",
        INSECURE_REGISTRIES: "hosts that may be reached without TLS, separated by commas; loopback addresses always may",
        MACHINE: "the name of a machine, for the commands of the [autoscaler](../operate/autoscale.md)",
    }
    /// The names that Grey uses for itself.
    INTERNAL {
        SECRET_ENV: "stands for the digest of secret variables in the execution key",
        OUTPUT_PATHS: "stands for the exact paths of outputs in the execution key",
        WORKDIR: "stands for the working directory in the execution key",
        NO_INDEX: "stands for the absence of `GREY_INDEX` in the execution key",
        PLACEHOLDERS: "stands for the use of placeholders in the execution key",
        RUN_AS: "stands for the Unix user in the execution key",
        PROJECT_SITE: "the directory with the project's own package",
        EDITABLE: "the copies of editable packages",
        STUB: "marks the stand-ins of tools in an environment",
        CONDA_NAMES: "the names by which `conda activate` means the task's environment",
        PACKAGE_TOOL: "the tool whose files have given a task its packages",
        UV_OPTIONS: "the options that `uv run` may have in a task",
        UV_SOURCES: "the projects whose environment a task has",
        TASK_DESCRIPTORS: "the tasks' limit of open files, from a worker to its shim",
        SLURM_ROSTER: "the file with the nodes of a Slurm job",
        BASH_ENV: "the user's own `BASH_ENV` in a Slurm job",
        THREAD_LIMITS: "the limits of threads that a Slurm job has only by default",
    }
}
