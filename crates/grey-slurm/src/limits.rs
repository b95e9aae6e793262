//! The soft limits of `ulimit`, which a job gets from `sbatch` and a step from `srun`.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::process::Command;

use grey_sbatch::{JobOptions, values};
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};

use crate::error::{Result, refuse};
use crate::text::note;

/// The first argument with which the binary sets limits, and then becomes another program.
pub const LIMITS_ARGUMENT: &str = "__slurm-limits";
/// Slurm's exit status for a program that cannot be started.
const NOT_STARTED: u8 = 2;
/// The size of the stack on Linux, unless somebody changes it.
const USUAL_STACK_BYTES: u64 = 8 << 20;

const RESOURCES: &[(&str, Resource)] = &[
    ("CORE", Resource::Core),
    ("CPU", Resource::Cpu),
    ("FSIZE", Resource::Fsize),
    ("MEMLOCK", Resource::Memlock),
    ("NOFILE", Resource::Nofile),
    ("NPROC", Resource::Nproc),
    #[cfg(target_os = "linux")]
    ("RSS", Resource::Rss),
    ("STACK", Resource::Stack),
    ("DATA", Resource::Data),
    ("AS", Resource::As),
];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Limits {
    /// The name and the value of each; `None` is unlimited.
    soft: Vec<(String, Option<u64>)>,
    /// Whether `--propagate` asks for them.
    are_demanded: bool,
    /// It passes from process to process in the same way, whatever `--propagate` says.
    umask: Option<u16>,
}

impl Limits {
    /// The limits of this process that `--propagate` selects.
    pub(crate) fn of(options: &JobOptions) -> Result<Limits> {
        // The defaults of another system mean nothing on a worker.
        let usual = if cfg!(target_os = "linux") && !options.has("get-user-env") { "ALL" } else { "NONE" };
        let list = options.text("propagate").unwrap_or(usual).to_ascii_uppercase();
        let named: Vec<&str> = values::list(&list).map(|name| name.trim_start_matches("RLIMIT_")).collect();
        let known: Vec<&str> = RESOURCES.iter().map(|(name, _)| *name).chain(["ALL", "NONE"]).collect();
        if let Some(other) = named.iter().find(|name| !known.contains(name)) {
            return refuse(format!("--propagate has no limit {other}; write some of {}", known.join(",")));
        }
        let selected = RESOURCES
            .iter()
            .filter(|(name, _)| named.is_empty() || named.contains(&"ALL") || named.contains(name));
        let mask = rustix::process::umask(Mode::RWXG | Mode::RWXO);
        rustix::process::umask(mask);
        Ok(Limits {
            soft: selected
                .map(|(name, resource)| ((*name).to_owned(), getrlimit(*resource).current))
                .collect(),
            are_demanded: options.has("propagate"),
            umask: u64::from(mask.bits()).try_into().ok(),
        })
    }

    fn is_relied_on(&self, (name, value): &(String, Option<u64>)) -> bool {
        self.are_demanded || (name == "STACK" && *value != Some(USUAL_STACK_BYTES))
    }

    /// Whether the user has evidently chosen one of them, and must be told if it does not hold.
    pub(crate) fn are_relied_on(&self) -> bool {
        self.soft.iter().any(|limit| self.is_relied_on(limit))
    }

    /// A command for a program under these limits. It passes through this binary, because the runner must keep its own
    /// limits. Setting them after a `fork` would slow down large steps: each task adds threads to the runner, and each
    /// thread makes the next `fork` slower.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        // Unlike a path, this link still names the runner's version after an upgrade of the worker.
        let mut command = Command::new("/proc/self/exe");
        command.arg(LIMITS_ARGUMENT).arg(serde_json::to_string(self).unwrap_or_default()).arg(program);
        command
    }

    /// Sets each limit, up to the worker's hard one.
    fn apply(&self) {
        if let Some(mask) = self.umask {
            rustix::process::umask(Mode::from_bits_truncate(mask.into()));
        }
        for limit @ (name, wanted) in &self.soft {
            let Some((_, resource)) = RESOURCES.iter().find(|(known, _)| known == name) else { continue };
            let maximum = getrlimit(*resource).maximum;
            let current = [*wanted, maximum].into_iter().flatten().min();
            let holds = setrlimit(*resource, Rlimit { current, maximum }).is_ok() && current == *wanted;
            if !holds && self.is_relied_on(limit) {
                let [wanted, maximum] = [*wanted, maximum]
                    .map(|value| value.map_or("unlimited".to_owned(), |value| value.to_string()));
                note(&format!(
                    "slurmstepd: error: Can't propagate RLIMIT_{name} of {wanted}: the hard limit here is {maximum}"
                ));
            }
        }
    }
}

/// Sets the limits of the first word, and becomes the program of the others. Returns an exit status if that fails.
pub fn run_limited(words: &[OsString]) -> u8 {
    let limits = words.first().and_then(|text| serde_json::from_str::<Limits>(text.to_str()?).ok());
    let (Some(limits), [_, program, arguments @ ..]) = (limits, words) else {
        note(&format!("slurmstepd: error: only the runner of a job can use {LIMITS_ARGUMENT}"));
        return NOT_STARTED;
    };
    let mut command = Command::new(program);
    command.args(arguments).env("SLURM_TASK_PID", std::process::id().to_string());
    limits.apply();
    let error = command.exec();
    note(&format!("slurmstepd: error: execve(): {}: {error}", program.display()));
    NOT_STARTED
}
