//! Shell completions: the words of the command line, and the contexts, jobs and tasks that exist.

use std::time::Duration;

use clap::Command;
use clap_complete::Shell;
use grey_api::{TaskState, calls};
use grey_client::connection::contexts::Contexts;
use grey_client::connection::session::Target;
use grey_client::error::Error;
use grey_client::harmless;
use grey_client::system::block_on;

use crate::cli::output::Output;

/// How long a shell waits for a cluster. Completion offers nothing of one that is slower.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The most jobs and tasks that are offered.
const OFFERED: u64 = 50;

/// The kinds of names that a shell completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Live {
    Contexts,
    Jobs,
    Tasks,
    Schedules,
    Ids,
    /// The names that can follow a command line
    Next,
}

/// Each script asks `grey __complete next` first, which knows where a name can stand. Where none can, the words of the
/// command line are completed.
const BASH: &str = r#"
_grey_live() {
    local cur="${COMP_WORDS[COMP_CWORD]}" names=""
    [[ "$cur" == "=" ]] && cur=""
    if [[ "$cur" != -* ]]; then
        names="$("${COMP_WORDS[0]}" __complete next -- "${COMP_WORDS[@]:0:COMP_CWORD}" 2>/dev/null)"
    fi
    if [[ -n "$names" ]]; then
        COMPREPLY=($(compgen -W "$names" -- "$cur"))
    else
        _grey "$@"
    fi
}
complete -F _grey_live -o bashdefault -o default grey
"#;

const FISH: &str = r#"
function __fish_grey_names
    set -l words (commandline -opc)
    $words[1] __complete next -- $words 2>/dev/null
end
complete -c grey -n "count (__fish_grey_names) >/dev/null" -k -f -a "(__fish_grey_names)"
complete -c grey -l context -r -f -a "(grey __complete contexts 2>/dev/null)"
"#;

const ZSH: &str = r#"
_grey_contexts() {
    compadd -- ${(f)"$(grey __complete contexts 2>/dev/null)"}
}

_grey() {
    local -a names
    if [[ "$words[CURRENT]" != -* ]]; then
        names=(${(f)"$(${~words[1]} __complete next -- "${(@)words[1,CURRENT-1]}" 2>/dev/null)"})
    fi
    if (( $#names )); then
        compadd -- $names
    else
        _grey_words "$@"
    fi
}
"#;

/// The script for a shell.
pub fn script(shell: Shell, command: Command) -> Vec<u8> {
    let mut command = with_states(command);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "grey", &mut script);
    let text = String::from_utf8_lossy(&script).into_owned();
    let text = match shell {
        Shell::Bash => text + BASH,
        Shell::Fish => text + FISH,
        Shell::Zsh => {
            let lines = text.lines().map(|line| {
                if line.starts_with("'--context=") {
                    return line.replace(":_default'", ":_grey_contexts'");
                }
                line.to_owned()
            });
            // The functions come before the first call.
            let text = lines.collect::<Vec<_>>().join("\n") + "\n";
            text.replacen("\n_grey() {", &format!("{ZSH}\n_grey_words() {{"), 1)
        }
        _ => text,
    };
    text.into_bytes()
}

/// Offers the states of tasks and jobs. The server checks them, so the parser accepts any text.
fn with_states(command: Command) -> Command {
    let states =
        |command: Command| command.mut_arg("state", |state| state.value_parser(TaskState::ALL.to_vec()));
    command
        .mut_subcommand("task", |task| task.mut_subcommand("list", states))
        .mut_subcommand("job", |job| job.mut_subcommand("result", states))
}

/// Prints what exists, one per line. Starts no cluster, and fails silently: a shell has no use for an error.
pub fn live(what: Live, target: Result<Target, Error>, output: &Output) -> Result<u8, Error> {
    if what == Live::Contexts {
        let contexts = Contexts::read()?;
        return contexts.all().try_for_each(|(name, _)| output.line(name)).map(|()| 0);
    }
    let target = target?;
    let tenant = target.tenant();
    let client = target.client(output).with_retries(None);
    block_on(async {
        let offered = async {
            if what == Live::Schedules {
                let list = client.call(calls::list_schedules().tenant(tenant.as_deref())).await?;
                return list.schedules.iter().try_for_each(|schedule| output.line(&harmless(&schedule.name)));
            }
            let jobs = client.call(calls::list_jobs().limit(OFFERED)).await?;
            let tasks = client.call(calls::list_tasks().limit(OFFERED)).await?;
            let mut offered = Vec::new();
            if what != Live::Tasks {
                offered.extend(jobs.jobs.iter().map(|job| job.id.clone()));
            }
            if what != Live::Jobs {
                offered.extend(tasks.tasks.into_iter().map(|task| task.id));
                // Ended tasks are in no list of their own.
                offered.extend(jobs.jobs.into_iter().filter(|job| job.ended).map(|job| job.first_task));
            }
            offered.iter().try_for_each(|id| output.line(id))
        };
        tokio::time::timeout(TIMEOUT, offered).await.unwrap_or(Ok(())).map(|()| 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_offer_states_and_ask_for_what_exists() {
        for (shell, live) in [
            (Shell::Bash, "__complete next"),
            (Shell::Fish, "__complete next"),
            (Shell::Zsh, "__complete next"),
        ] {
            let command = crate::cli::usage::arguments::Arguments::definition();
            let text = String::from_utf8(script(shell, command)).unwrap();
            assert!(text.contains("cancelled") && text.contains(live), "{shell}");
        }
    }
}
