//! The program of a job's tasks, from its start to its exit status.

use std::fs::DirBuilder;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::Mode;
use rustix::process::Signal;

use super::channel::{Channel, Message, ROSTER_VARIABLE, Receivers, Roster, random_key};
use super::node::{Node, POLL_INTERVAL};
use super::rank::is_of_rank;
use super::startup::StartupFile;
use super::variables::{self, count};
use super::{login, node_names, signals, task};
use crate::error::{Result, SlurmError, io, refuse};
use crate::names::install;
use crate::plan::{JobPlan, KEY_VARIABLE, LIVE_INPUT_VARIABLE, Program, SCRIPT, Streams};
use crate::text::{note, variable};

/// The directory below the task's `TMPDIR` with the roster, and with commands of the runner's own version.
pub(crate) const RUNNER_DIRECTORY: &str = ".slurm";
/// The path of this binary at the isolation level `full`, and the directories that vanish with a task there.
const BINARY_IN_SANDBOX: &str = "/run/grey/grey";
const PRIVATE_DIRECTORIES: [&str; 2] = ["/tmp", "/dev/shm"];
/// The time for which a node tries to reach the first one.
const JOIN_TIMEOUT: Duration = Duration::from_secs(300);
/// A stop this close to the time limit is taken for its end. The worker's clock starts before the runner's.
const LIMIT_SLACK: Duration = Duration::from_secs(5);

/// Runs this node's part of the job with this plan, and returns the exit status.
pub fn run_job(plan: &str) -> u8 {
    match JobPlan::read(plan).and_then(run) {
        Ok(status) => {
            // The result of the task must show the signal. A new program has no handlers that would catch it.
            if let Some(signal) = status.signal() {
                drop(Command::new("/bin/sh").arg("-c").arg(format!("kill -{signal} $$")).exec());
            }
            status.code().and_then(|code| code.try_into().ok()).unwrap_or(1)
        }
        Err(error) => {
            note(&format!("slurmstepd: error: {error}"));
            1
        }
    }
}

fn required(name: &str) -> Result<PathBuf> {
    variable(name)
        .map(PathBuf::from)
        .ok_or_else(|| SlurmError::Refused(format!("{name} is not set; use sbatch")))
}

/// Listens at this node's address. Returns the address for the other processes of the job.
fn listen(host: &str, port: u16) -> std::io::Result<(TcpListener, SocketAddr)> {
    let address = (host, port).to_socket_addrs()?.next().ok_or(std::io::ErrorKind::AddrNotAvailable)?;
    // Behind address translation, a machine does not have the address at which others reach it.
    let listener =
        TcpListener::bind(address).or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))?;
    let port = listener.local_addr()?.port();
    Ok((listener, SocketAddr::new(address.ip(), port)))
}

fn watch_signals(node: Arc<Node>, plan: &JobPlan) -> Result<()> {
    let (warning, started) = (plan.warning, Instant::now());
    let limit = Some(Duration::from_secs(plan.minutes.saturating_mul(60))).filter(|limit| !limit.is_zero());
    signals::watch(&[Signal::TERM, Signal::USR1], move |signal| match warning {
        _ if signal == Signal::TERM => {
            let is_late = limit.is_some_and(|limit| started.elapsed().abs_diff(limit) <= LIMIT_SLACK);
            node.stop(if is_late { " DUE TO TIME LIMIT" } else { "" });
        }
        Some(warning) => node
            .signal(warning.signal, if warning.is_for_script { Receivers::Script } else { Receivers::Steps }),
        None => {}
    })
}

fn run(plan: JobPlan) -> Result<ExitStatus> {
    let hosts: Vec<String> = variable(grey_variables::GANG_HOSTS)
        .iter()
        .flat_map(|hosts| hosts.split(','))
        .map(str::to_owned)
        .collect();
    let (names, remark) = node_names::of_job(&hosts);
    let remark = remark.into_iter().chain(plan.lost_group()).reduce(|one, next| format!("{one}; {next}"));
    let rank = count(grey_variables::RANK).unwrap_or(0);
    let directory = required("TMPDIR")?.join(RUNNER_DIRECTORY);
    let roster_file = directory.join("roster");
    let mut variables = variables::of_job(&plan, rank, &names);
    let login = if rank == 0 { login::add(&plan, &mut variables) } else { Ok(()) };
    // A task of another job may have submitted this one.
    variables.retain(|name, _| !is_of_rank(name));
    variables.insert(ROSTER_VARIABLE.to_owned(), roster_file.display().to_string());
    variables.entry("PATH".to_owned()).and_modify(|path| {
        // A job that submits its successor passes on the directory of its own commands.
        let kept: Vec<&str> =
            path.split(':').filter(|entry| !entry.ends_with(&format!("/tmp/{RUNNER_DIRECTORY}"))).collect();
        *path = format!("{}:{}", directory.display(), kept.join(":"));
    });
    let startup = StartupFile::add_to(&mut variables, &directory);
    let files =
        if rank == 0 { task::files(&plan.streams, &plan.workdir, &variables) } else { Streams::default() };
    let node =
        Arc::new(Node::new(variable(KEY_VARIABLE).map_or_else(random_key, Ok)?, variables, files, &plan));
    watch_signals(node.clone(), &plan)?;
    DirBuilder::new().mode(0o700).create(&directory).map_err(io("create", directory.display()))?;
    install(&required(grey_variables::BIN)?, &directory)?;
    startup.write()?;
    rustix::process::umask(Mode::from_bits_truncate(plan.umask.into()));
    task::raise_descriptors();

    let host = |rank: u32| hosts.get(rank as usize).map_or("127.0.0.1", String::as_str);
    let first_port = count(grey_variables::GANG_PORT).and_then(|port| port.try_into().ok()).unwrap_or(0);
    let (listener, address) =
        listen(host(rank), if rank == 0 { first_port } else { 0 }).map_err(io("listen at", host(rank)))?;
    let server = node.clone();
    std::thread::Builder::new().spawn(move || server.serve(&listener)).map_err(io("start", "a thread"))?;
    let publish = |roster: Roster| {
        std::fs::write(&roster_file, serde_json::to_vec(&roster).unwrap_or_default())
            .map_err(io("write", roster_file.display()))?;
        node.roster.get_or_init(|| roster);
        Result::Ok(())
    };
    let status = if rank == 0 {
        let nodes = names.into_iter().zip([address].into_iter().chain(node.wait_for_others()?)).collect();
        publish(Roster { key: node.key.clone(), ids: ids(&node), nodes })?;
        begin_logs(&node, &plan, remark.as_deref())
            .and(login)
            .and_then(|()| run_script(&node, &plan, &directory))
            .inspect_err(|error| node.log(&format!("error: {error}")))?
    } else {
        let (roster, mut channel) =
            join(&node, (host(0), first_port), &Message::Join(rank as usize, address))?;
        publish(roster)?;
        channel.wait_for_end();
        ExitStatus::default()
    };
    node.wait_for_stopped();
    node.signal(signals::KILL, Receivers::Steps);
    Ok(status)
}

fn ids(node: &Node) -> Vec<String> {
    let [id, array, index] =
        ["SLURM_JOB_ID", "SLURM_ARRAY_JOB_ID", "SLURM_ARRAY_TASK_ID"].map(|name| node.variables.get(name));
    id.cloned().into_iter().chain(array.zip(index).map(|(array, index)| format!("{array}_{index}"))).collect()
}

fn join(node: &Node, first: (&str, u16), message: &Message) -> Result<(Roster, Channel)> {
    let started = Instant::now();
    loop {
        match Channel::ask(first, &node.key, message) {
            Ok((Message::Roster(roster), channel)) => return Ok((roster, channel)),
            Ok(_) => return refuse("the first node of the job did not send the list of nodes"),
            Err(_) if started.elapsed() < JOIN_TIMEOUT && !node.is_stopping() => {
                std::thread::sleep(POLL_INTERVAL)
            }
            Err(error) => {
                return Err(io("reach the first node at", format!("{}:{}", first.0, first.1))(error));
            }
        }
    }
}

fn begin_logs(node: &Node, plan: &JobPlan, remark: Option<&str>) -> Result<()> {
    for path in node.files.output.iter().chain(&node.files.error) {
        let is_sandboxed = variable(grey_variables::BIN).is_some_and(|binary| binary == BINARY_IN_SANDBOX);
        if let Some(own) =
            PRIVATE_DIRECTORIES.iter().find(|own| is_sandboxed && Path::new(path).starts_with(own))
        {
            return refuse(format!(
                "the log {path} would be lost, because the job has its own {own}; write it into a shared directory"
            ));
        }
        task::prepare_log(path, !plan.appends)?;
    }
    match remark {
        Some(remark) if node.files.error.is_some() => node.log(&format!("note: {remark}")),
        Some(remark) => note(&format!("slurmstepd: note: {remark}")),
        None => {}
    }
    Ok(())
}

fn run_script(node: &Node, plan: &JobPlan, commands: &Path) -> Result<ExitStatus> {
    let (program, arguments) = match &plan.program {
        Program::Script(_, arguments) => (required(grey_variables::INPUTS)?.join(SCRIPT), arguments.clone()),
        Program::Wrap(line) => ("/bin/sh".into(), vec!["-c".to_owned(), line.clone()]),
        Program::Srun(arguments) => (commands.join("srun"), arguments.clone()),
        Program::Command(words) => match words.split_first() {
            Some((program, arguments)) => (program.into(), arguments.to_vec()),
            None => return refuse("no program is named"),
        },
        // It inherits the task's channel.
        Program::Terminal(words) => (
            required(grey_variables::BIN)?,
            [&[task::JOB_TERMINAL_ARGUMENT.to_owned()], words.as_slice()].concat(),
        ),
    };
    let input = variable(LIVE_INPUT_VARIABLE).map(|_| super::live_input::open(commands)).transpose()?;
    let start = |mut command: Command| {
        if let Some(input) = &input {
            command.stdin(input.try_clone().map_err(io("open", "the input"))?);
        }
        command.args(&arguments);
        node.start_script(command)
    };
    let direct = plan.limits.direct_command(program.as_os_str(), &node.variables);
    // The slower way reports a failure as Slurm does.
    let mut script = match direct.map(start) {
        Some(Ok(script)) => script,
        _ => {
            let mut command = plan.limits.command(&program);
            command.env_clear().envs(&node.variables);
            start(command)?
        }
    };
    drop(input);
    script.wait().map_err(io("wait for", "the script"))
}
