//! The soft limits of `ulimit`, which a job gets from `sbatch` and a step from `srun`.

use std::collections::BTreeMap;
use std::ffi::{CString, OsStr, OsString, c_char};
use std::io::Write;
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
const PID_VARIABLE: &str = "SLURM_TASK_PID";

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

    /// Whether the user has evidently chosen a limit, and must be told if it does not hold.
    fn is_relied_on(&self, (name, value): &(String, Option<u64>)) -> bool {
        self.are_demanded || (name == "STACK" && *value != Some(USUAL_STACK_BYTES))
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

    /// Each limit with its resource and the value that it can have here.
    fn within_hard_limits(&self) -> impl Iterator<Item = (&(String, Option<u64>), Resource, Rlimit)> {
        self.soft.iter().filter_map(|limit| {
            let (_, resource) = RESOURCES.iter().find(|(known, _)| *known == limit.0)?;
            let maximum = getrlimit(*resource).maximum;
            Some((
                limit,
                *resource,
                Rlimit { current: [limit.1, maximum].into_iter().flatten().min(), maximum },
            ))
        })
    }

    /// A command with these limits and variables that saves the second start of this binary, which is a fifth of a short
    /// job. `None` if there is something to report, which [`Limits::command`] does.
    #[allow(unsafe_code, reason = "only code between fork and exec knows the id of the process")]
    pub(crate) fn direct_command(
        &self,
        program: &OsStr,
        variables: &BTreeMap<String, String>,
    ) -> Option<Command> {
        unsafe extern "C" {
            static mut environ: *const *const c_char;
        }
        let mut limits = Vec::new();
        for (limit, resource, possible) in self.within_hard_limits() {
            (possible.current == limit.1 || !self.is_relied_on(limit)).then_some(())?;
            limits.push((resource, possible));
        }
        let others = variables.iter().filter(|(name, _)| *name != PID_VARIABLE);
        let others = others.map(|(name, value)| CString::new(format!("{name}={value}")).ok());
        let others: Vec<CString> = others.collect::<Option<_>>()?;
        let mut own = [0; 32];
        // Unlike pointers, addresses may move into the closure.
        let mut addresses = vec![0; others.len() + 2];
        let mask = self.umask;
        let prepare = move || {
            mask.map(|mask| rustix::process::umask(Mode::from_bits_truncate(mask.into())));
            limits.iter().try_for_each(|(resource, limit)| setrlimit(*resource, *limit))?;
            write!(own.as_mut_slice(), "{PID_VARIABLE}={}", std::process::id())?;
            let texts = others.iter().map(|text| text.as_ptr()).chain([own.as_ptr().cast()]);
            addresses.iter_mut().zip(texts).for_each(|(address, text)| *address = text.expose_provenance());
            // SAFETY: the new process has one thread. The list ends with 0, and it and its texts live in this closure,
            // which the command keeps until the exec.
            unsafe { environ = addresses.as_ptr().cast() };
            Ok(())
        };
        let mut command = Command::new(program);
        // SAFETY: the closure makes only system calls, and neither allocates nor takes a lock.
        unsafe { command.pre_exec(prepare) };
        Some(command)
    }

    /// Sets each limit, up to the worker's hard one.
    fn apply(&self) {
        if let Some(mask) = self.umask {
            rustix::process::umask(Mode::from_bits_truncate(mask.into()));
        }
        for (limit @ (name, wanted), resource, possible) in self.within_hard_limits() {
            let holds = setrlimit(resource, possible).is_ok() && possible.current == *wanted;
            if !holds && self.is_relied_on(limit) {
                let [wanted, maximum] = [*wanted, possible.maximum]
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
    command.args(arguments).env(PID_VARIABLE, std::process::id().to_string());
    limits.apply();
    let error = command.exec();
    note(&format!("slurmstepd: error: execve(): {}: {error}", program.display()));
    NOT_STARTED
}
