//! Completions in real shells. A shell that this machine does not have is not tested, and the test says so.

use std::path::Path;
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::terminal::Terminal;
use grey_testkit::{Home, Ran, grey_binary, require};

/// A local cluster with a task, a job and a context.
fn at_work() -> Home {
    let home = Home::new();
    home.ok(&["run", "-q", "--", "true"]);
    let socket = format!("unix:{}", home.data().join("grey.sock").display());
    home.ok(&["context", "add", "production", &socket]);
    home
}

/// A shell that finds the binary.
fn shell(home: &Home, name: &str, arguments: &[&str]) -> Command {
    let mut command = home.command_of(Path::new(name), arguments);
    let path = std::env::var("PATH").unwrap_or_default();
    let binaries = Path::new(grey_binary()).parent().unwrap().display();
    command.env("PATH", format!("{binaries}:{path}")).env("HOME", home.path("")).env("TERM", "dumb");
    command
}

/// Command lines before the cursor, and a word that must be offered there.
const OFFERS: [(&str, &str); 8] = [
    ("grey task logs ", "t1"),
    ("grey logs ", "j1"),
    ("grey job wait ", "j1"),
    ("grey --context ", "production"),
    ("grey --context production task status ", "t1"),
    ("grey context use ", "production"),
    ("grey task list --state ", "cancelled"),
    ("grey task ", "explain"),
];

#[test]
fn bash_offers_names_and_states_that_exist() {
    let home = at_work();
    let script = r#"
        source <(grey completions bash)
        line="$1"; COMP_WORDS=($line ""); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        COMP_LINE="$line"; COMP_POINT=${#line}
        _grey_live grey "" "${COMP_WORDS[COMP_CWORD-1]}"
        printf '%s\n' "${COMPREPLY[@]}""#;
    for (line, offered) in OFFERS {
        let mut bash = shell(&home, "bash", &["-c", script, "bash", line]);
        let ran = Ran::of(bash.output().unwrap());
        assert!(ran.text.lines().any(|word| word == offered), "{line}: {ran:?}");
    }
}

#[test]
fn fish_offers_names_and_states_that_exist() {
    if !require("fish") {
        return;
    }
    let home = at_work();
    let script = "grey completions fish | source; complete -C $argv[1]";
    for (line, offered) in OFFERS {
        let mut fish = shell(&home, "fish", &["--no-config", "-c", script, line]);
        let ran = Ran::of(fish.output().unwrap());
        let mut words = ran.text.lines().filter_map(|line| line.split('\t').next());
        assert!(words.any(|word| word == offered), "{line}: {ran:?}");
        assert!(!ran.text.contains("__"), "hidden commands are offered: {}", ran.text);
    }
}

#[test]
fn zsh_offers_names_and_states_that_exist() {
    if !require("zsh") {
        return;
    }
    let home = at_work();
    // An interactive shell needs a controlling terminal.
    let zsh = shell(&home, "setsid", &["--ctty", "zsh", "-f", "-i"]);
    // As people install it: a file in a directory of functions.
    std::fs::create_dir(home.path("functions")).unwrap();
    std::fs::write(home.path("functions/_grey"), home.grey(&["completions", "zsh"]).stdout).unwrap();
    let mut terminal = Terminal::with(zsh);
    // The quotes keep the prompt out of the typed text. With the sequence behind it, the shell starts to read single keys.
    // Earlier, the terminal would take Ctrl-D for the end of the input.
    let begin = "fpath=(~/functions $fpath); autoload -U compinit; compinit -u; PS1='rea''dy> '\n";
    terminal.type_keys(begin.as_bytes());
    for (line, offered) in OFFERS {
        terminal.read_until("ready> \u{1b}[?2004h");
        // Ctrl-D lists the words that can follow.
        terminal.type_keys(format!("{line}\x04").as_bytes());
        terminal.read_until(offered);
        // Ctrl-U deletes the line.
        terminal.type_keys(b"\x15\n");
    }
    terminal.type_keys(b"exit\n");
    assert_eq!(terminal.finish().status, 0);
}
