//! Finds the background processes whose end would cut an output of their task.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::process::Pid;

use super::processes::entry;
use crate::directory::{HOME, OUT, OWN_NAMES, WORK};
use crate::output::pattern::OutputPattern;
use crate::protocol::plan::Plan;

/// The steps that matching one path with one pattern may take.
const MATCHING_STEPS: u64 = 1_000_000;

/// The files and pipes that a process has open for writing.
fn written_by(pid: Pid) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for descriptor in std::fs::read_dir(entry(pid, "fd")).into_iter().flatten().flatten() {
        // The permissions of such a symlink show how its file was opened.
        let is_written = descriptor.metadata().is_ok_and(|facts| facts.permissions().mode() & 0o200 != 0);
        if is_written && let Ok(target) = descriptor.path().read_link() {
            found.push(target);
        }
    }
    found
}

fn is_output(path: &Path, patterns: &[String]) -> bool {
    let bytes = path.as_os_str().as_bytes();
    // Build daemons keep their locks and journals open in hidden directories.
    let is_of_tool = path.iter().any(|name| name.as_bytes().starts_with(b".")) || bytes.ends_with(b".lock");
    patterns.iter().filter(|text| *text != "**" || !is_of_tool).any(|text| {
        let pattern = OutputPattern::new(text);
        let mut steps = MATCHING_STEPS;
        pattern.matches(bytes, &mut steps).unwrap_or(true)
            || path.ancestors().any(|above| pattern.names(above.as_os_str().as_bytes()))
    })
}

fn is_pipe(target: &Path) -> bool {
    target.as_os_str().as_bytes().starts_with(b"pipe:")
}

/// Whether a process passes the rest of a finished pipe on to another pipe, as in `exec > >(sort)`.
fn is_filter(pid: Pid, written: &BTreeSet<PathBuf>) -> bool {
    let (Ok(input), Ok(output)) = (entry(pid, "fd/0").read_link(), entry(pid, "fd/1").read_link()) else {
        return false;
    };
    is_pipe(&input) && is_pipe(&output) && !written.contains(&input)
}

/// The path of an output that one of these processes is still writing. It is empty for the task's streams.
pub(super) fn output_in_progress(plan: &Plan, pids: &[Pid]) -> Option<Vec<u8>> {
    let patterns = &plan.supervision.as_ref()?.outputs;
    let mut written = BTreeSet::from_iter(pids.iter().flat_map(|pid| written_by(*pid)));
    for top in [plan.known_path(), &plan.directory] {
        let mut places = vec![top.join(WORK), top.join(OUT)];
        if patterns == &["**"] {
            places.extend([top.join(HOME), top.to_owned()]);
        }
        for place in places {
            // A pipe with a name is no output, and the path of a removed file leads nowhere.
            let files = written.iter().filter(|target| target.starts_with(&place) && target.is_file());
            let mut paths = files.filter_map(|target| target.strip_prefix(&place).ok());
            let is_greys = |path: &Path| place == top && OWN_NAMES.iter().any(|name| path.starts_with(name));
            if let Some(path) = paths.find(|path| !is_greys(path) && is_output(path, patterns)) {
                return Some(path.as_os_str().as_bytes().to_vec());
            }
        }
    }
    // With offered input, every child of the main process may have inherited the pipe from this guard.
    if plan.offered_input.is_some() {
        let own = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
        written.extend(own.filter_map(|descriptor| descriptor.path().read_link().ok()));
    }
    pids.iter().any(|pid| is_filter(*pid, &written)).then(Vec::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_output_follows_the_patterns_and_spares_the_files_of_daemons() {
        for (path, pattern, expected) in [
            ("out.txt", "**", true),
            (".gradle/8/journal", "**", false),
            ("build/daemon.lock", "**", false),
            ("server.log", "result.txt", false),
            ("results/a/b", "results", true),
            (".state/a", ".state/*", true),
        ] {
            assert_eq!(is_output(Path::new(path), &[pattern.to_owned()]), expected, "{path}");
        }
    }
}
