//! The environment of a login on the job's first node, for `--get-user-env` and for `--export` with a list or `NONE`.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};

use super::variables::{DEFAULTS, Variables};
use crate::error::{Result, io, refuse};
use crate::plan::{EXPORT_PREFIX, JobPlan};
use crate::text::variable;

/// The time for the profiles of a shell, as in Slurm.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);
/// The most bytes of greetings and variables.
const MAX_LOGIN_BYTES: u64 = 16 << 20;
/// Works in every kind of shell. Profiles may print greetings and leave daemons with the pipe, so the list is framed.
const PRINT_VARIABLES: &str = r"printf '\000VARIABLES\000' && /usr/bin/env -0 && printf '\000'";
/// Variables that describe only the shell that has printed them.
const OF_SHELL: [&str; 4] = ["_", "PWD", "OLDPWD", "SHLVL"];

/// Adds the variables of a login if the job asks for them. Exported ones and those of the job stay.
pub(super) fn add(plan: &JobPlan, variables: &mut Variables) -> Result<()> {
    if !plan.logs_in {
        return Ok(());
    }
    for (name, value) in of_login(variables)? {
        let is_default =
            DEFAULTS.contains(&name.as_str()) && std::env::var_os(format!("{EXPORT_PREFIX}{name}")).is_none();
        if !OF_SHELL.contains(&name.as_str()) && (is_default || !variables.contains_key(&name)) {
            variables.insert(name, value);
        }
    }
    Ok(())
}

fn of_login(job: &Variables) -> Result<Variables> {
    // A task that runs as its submitter has the values of the worker's user database.
    let is_mapped = variable("USER").is_some();
    let of_account = |name: &str| variable(name).filter(|_| is_mapped).or_else(|| job.get(name).cloned());
    let can_log_in = |shell: &String| {
        Path::new(shell).is_file() && !shell.ends_with("/nologin") && !shell.ends_with("/false")
    };
    let shell = of_account("SHELL").into_iter().chain(["/bin/bash".to_owned()]).find(can_log_in);
    let shell = shell.as_deref().unwrap_or("/bin/sh");
    let mut command = Command::new(shell);
    command.env_clear().env("SHELL", shell).envs(variable("PATH").map(|path| ("PATH", path)));
    command.envs(["HOME", "USER", "LOGNAME"].into_iter().filter_map(|name| Some((name, of_account(name)?))));
    // Slurm logs in through `su`, whose PAM modules set it.
    command.envs(of_account("USER").map(|user| ("MAIL", format!("/var/mail/{user}"))));
    if let Some(home) = of_account("HOME").filter(|home| Path::new(home).join(".").is_dir()) {
        command.current_dir(home);
    }
    // The C shells take -l only as their sole option, and go by the dash before their name.
    command.arg0(format!("-{}", shell.rsplit('/').next().unwrap_or_default()));
    command.args((!shell.ends_with("csh")).then_some("-l")).args(["-c", PRINT_VARIABLES]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
    let mut child = command.spawn().map_err(io("start the login shell", shell))?;
    let (pipe, (sender, answer)) = (child.stdout.take(), std::sync::mpsc::channel());
    std::thread::Builder::new()
        .spawn(move || sender.send(pipe.and_then(read)))
        .map_err(io("start", "a thread"))?;
    let answer = answer.recv_timeout(LOGIN_TIMEOUT);
    // The shell has usually exited.
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    drop(child.wait());
    let problem = match answer {
        Ok(Some(variables)) => return Ok(variables),
        Ok(None) => "did not print it".to_owned(),
        Err(_) => format!("took more than {} s", LOGIN_TIMEOUT.as_secs()),
    };
    refuse(format!(
        "cannot get the login environment: `{shell} -l -c env` {problem}; fix your shell's profile, or use --export=ALL \
         or --export=NIL without --get-user-env"
    ))
}

/// The variables in the output of the shell; `None` unless their list is complete.
fn read(output: impl Read) -> Option<Variables> {
    let entries = BufReader::new(output.take(MAX_LOGIN_BYTES)).split(0).map_while(std::io::Result::ok);
    let mut variables = Variables::new();
    for entry in entries.skip_while(|entry| entry != b"VARIABLES").skip(1) {
        if entry.is_empty() {
            return Some(variables);
        }
        let pair = str::from_utf8(&entry).ok().and_then(|entry| entry.split_once('='));
        variables.extend(pair.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    None
}
