//! Finds the processes that handle the warning before a timeout. It would kill any other.

use std::collections::HashMap;
use std::fs::File;
use std::io::Read;

use rustix::process::{Pid, Signal};

use super::processes::{Signals, entry};

/// Programs that catch signals only to pass them on to a child, which may not handle them.
const FORWARDERS: [&str; 7] = ["uv", "uvx", "pixi", "timeout", "tini", "dumb-init", "sudo"];
/// The descriptors on which Bash and Dash keep their scripts open, and the part of a script that is searched.
const SCRIPTS: [&str; 2] = ["fd/255", "fd/10"];
const MAX_SCRIPT_BYTES: u64 = 1 << 20;

/// Whether a `trap` in the script of a shell names a signal.
fn is_trapped(script: &str, signal: Signal) -> bool {
    let names = [
        (Signal::USR1, "USR1"),
        (Signal::USR2, "USR2"),
        (Signal::TERM, "TERM"),
        (Signal::INT, "INT"),
        (Signal::HUP, "HUP"),
    ];
    let name = names.into_iter().find(|(known, _)| *known == signal).map(|(_, name)| name);
    let number = signal.as_raw().to_string();
    let is_signal =
        |word: &str| word == number || Some(word.to_uppercase().trim_start_matches("SIG")) == name;
    let mut traps = script.lines().filter_map(|line| line.split_once("trap "));
    traps.any(|(_, rest)| rest.split(|letter: char| !letter.is_ascii_alphanumeric()).any(is_signal))
}

fn is_shell(pid: Pid) -> bool {
    let program = entry(pid, "exe").read_link().unwrap_or_default();
    program.file_name().is_some_and(|name| ["bash", "dash", "sh", "zsh"].iter().any(|shell| name == *shell))
}

fn handles(pid: Pid, command: &[u8], signal: Signal) -> bool {
    let signals = Signals::of(pid);
    let name = std::fs::read_to_string(entry(pid, "comm")).unwrap_or_default();
    if FORWARDERS.contains(&name.trim_end()) {
        return false;
    }
    if !signals.catches(signal) {
        // It reads the signal from a descriptor, unless it blocks all of them for a moment.
        return signals.blocks(signal) && !signals.blocks(Signal::SYS);
    }
    // Shells catch `SIGINT` only to exit. For a trap on `EXIT`, Bash does that with every signal that would kill it.
    if !is_shell(pid) || !(signal == Signal::INT || signals.catches(Signal::SYS)) {
        return true;
    }
    let mut script = command.to_vec();
    for path in SCRIPTS.map(|name| entry(pid, name)).into_iter().filter(|path| path.is_file()) {
        // Without the text, the shell gets no signal.
        let _ = File::open(path).and_then(|file| file.take(MAX_SCRIPT_BYTES).read_to_end(&mut script));
    }
    is_trapped(&String::from_utf8_lossy(&script), signal)
}

/// `processes` has each process with its parent, and parents first.
pub(super) fn handlers(signal: Signal, processes: &[(Pid, Pid)]) -> Vec<Pid> {
    let mut commands = HashMap::new();
    let mut found = Vec::new();
    for (pid, parent) in processes {
        let command = std::fs::read(entry(*pid, "cmdline")).unwrap_or_default();
        if !handles(*pid, &command, signal) {
            continue;
        }
        // A forked worker inherits the handler, and would write the same checkpoint at the same time. A subshell
        // inherits no trap.
        if commands.get(parent) != Some(&command) || is_shell(*pid) {
            found.push(*pid);
        }
        commands.insert(*pid, command);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_trapped_finds_each_spelling_of_a_signal_in_a_trap_only() {
        for script in ["trap save USR1", "a; trap 'x' EXIT SIGUSR1", "trap x usr1\n", "trap x 10"] {
            assert!(is_trapped(script, Signal::USR1), "{script}");
        }
        for script in ["trap clean EXIT\nkill -USR1 $child", "trap x USR2", ""] {
            assert!(!is_trapped(script, Signal::USR1), "{script}");
        }
    }
}
