//! The entries of a project that a task may miss: they are not sent, and `.greyignore` has no rule about them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_directory::link_stays_inside;

use crate::paths::{names, portable};
use crate::selection::{GREY_IGNORE, Reason, has_needless_name, is_rebuildable};
use crate::walk::{LeftOut, Report};

/// More entries of one kind in a directory become a pattern.
const MAX_SINGLE: usize = 3;

/// The reason why an entry needs a decision.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// Git ignores it, by the rule of this name.
    Ignored(String),
    /// It is untracked, and looks like a secret.
    Secret,
    /// It is a symlink that leads out of the project, to this target.
    Link(PathBuf),
}

/// An entry, or several similar ones of a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unsent {
    /// Such as `data/` or `logs/*.txt`.
    pub shown: String,
    /// The line of `.greyignore` that leaves out these entries, and nothing that is sent.
    pub rule: Vec<u8>,
    /// The path of each in the project, and on this machine.
    pub entries: Vec<(PathBuf, PathBuf)>,
    pub cause: Cause,
}

/// `None` if the user has decided about the entry, or no task can have it.
fn cause_of(one: &LeftOut, report: &Report) -> Option<Cause> {
    // The link itself is not followed, because it may lead to a server that does not answer.
    let target = || one.local.read_link().ok();
    match &one.reason {
        Reason::Secret => Some(Cause::Secret),
        Reason::Link => target().map(Cause::Link),
        Reason::Other(_) => None,
        Reason::Rule(rule) if rule.is_in(GREY_IGNORE) || report.settled_rules.contains(&rule.name()) => None,
        Reason::Rule(rule) => match target() {
            Some(target) if !link_stays_inside(&one.path, &portable(&target)) => Some(Cause::Link(target)),
            _ => Some(Cause::Ignored(rule.name())),
        },
    }
}

fn is_needless(one: &LeftOut, marked: &mut BTreeMap<PathBuf, bool>) -> bool {
    // Such a directory often has an ignore file of its own, so that only its entries are ignored.
    let mut directories =
        one.local.ancestors().take(names(&one.path).count()).skip(usize::from(!one.is_directory));
    has_needless_name(&one.path)
        || directories
            .any(|directory| *marked.entry(directory.to_owned()).or_insert_with(|| is_rebuildable(directory)))
}

/// The end of a pattern for all entries like this one: `/` for a directory, or else the extension.
fn ending(name: &[u8], is_directory: bool) -> &[u8] {
    let extension = name.iter().rposition(|byte| *byte == b'.').and_then(|at| name.get(at..));
    if is_directory { b"/" } else { extension.unwrap_or_default() }
}

fn escaped(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().flat_map(|byte| match byte {
        b'\n' | b'\r' => vec![b'?'],
        b'*' | b'?' | b'[' | b'\\' | b' ' => vec![b'\\', *byte],
        _ => vec![*byte],
    })
}

/// The line of an ignore file that matches exactly this path.
pub(crate) fn rule_for(path: &[u8]) -> Vec<u8> {
    std::iter::once(b'/').chain(escaped(path)).collect()
}

/// Whether `*` and an ending match only these entries of their directory.
fn are_all(group: &[&LeftOut], ending: &[u8]) -> bool {
    let own: BTreeSet<&Path> = group.iter().map(|one| one.local.as_path()).collect();
    let Some(Ok(mut entries)) = own.first().and_then(|path| path.parent()).map(Path::read_dir) else {
        return false;
    };
    entries.all(|entry| {
        let path = entry.map(|entry| entry.path()).unwrap_or_default();
        let matches = if ending == b"/" {
            path.is_dir()
        } else {
            path.as_os_str().as_encoded_bytes().ends_with(ending)
        };
        !matches || own.contains(path.as_path())
    })
}

/// The entries that a walk of a project has left out, without environments, caches and the directory of the results.
pub fn unsent(report: &Report, results: Option<&Path>) -> Vec<Unsent> {
    let mut marked = BTreeMap::new();
    let mut groups: BTreeMap<(&[u8], &[u8], Cause), Vec<&LeftOut>> = BTreeMap::new();
    for one in report.left_out.iter().filter(|one| Some(one.local.as_path()) != results) {
        if let Some(cause) = cause_of(one, report)
            && !is_needless(one, &mut marked)
        {
            let start = one.path.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1);
            let (above, name) = one.path.split_at(start);
            groups.entry((above, ending(name, one.is_directory), cause)).or_default().push(one);
        }
    }
    let place = |one: &&LeftOut| (crate::paths::local(&one.path), one.local.clone());
    let mut found = Vec::new();
    for ((above, ending, cause), group) in groups {
        // A pattern would also send tomorrow's secrets.
        if matches!(cause, Cause::Ignored(_)) && group.len() > MAX_SINGLE && are_all(&group, ending) {
            found.push(Unsent {
                shown: String::from_utf8_lossy(&[above, b"*", ending].concat()).into_owned(),
                rule: std::iter::once(b'/')
                    .chain(escaped(above))
                    .chain(*b"*")
                    .chain(escaped(ending))
                    .collect(),
                entries: group.iter().map(place).collect(),
                cause,
            });
            continue;
        }
        found.extend(group.iter().map(|one| {
            // A rule with a final `/` does not match every symlink.
            let is_directory = one.is_directory && !one.local.is_symlink();
            let path = [&one.path[..], if is_directory { b"/" } else { b"" }].concat();
            Unsent {
                shown: String::from_utf8_lossy(&path).into_owned(),
                rule: rule_for(&path),
                entries: vec![place(one)],
                cause: cause.clone(),
            }
        }));
    }
    found.sort();
    found
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::{FilesError, Purpose, Walk};

    fn walk(top: &Path) -> (Vec<Vec<u8>>, Vec<Unsent>) {
        let mut sent = Vec::new();
        let walk = Walk { skips_private_rules: true, ..Walk::default() };
        let report = walk.run(top, Purpose::Project, &mut |entry| {
            sent.push(entry.path);
            Ok::<(), FilesError>(())
        });
        (sent, unsent(&report.unwrap(), None))
    }

    #[test]
    fn unsent_names_what_git_ignores_until_its_rules_decide_either_way() {
        let top = tempfile::tempdir().unwrap();
        let files = ".env,data/a,env/pyvenv.cfg,env/data/b,src/__pycache__/c.pyc,[odd] name ,.cache/CACHEDIR.TAG,.cache/v,\
                     logs/1.log,logs/2.log,logs/3.log,logs/4.log,mixed/1.log,mixed/2.log,mixed/3.log,mixed/4.log,mixed/sent.log";
        for path in files.split(',').map(|file| top.path().join(file)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        std::fs::write(
            top.path().join(".gitignore"),
            ".env\n/data\nenv\n__pycache__\n*odd*\n*.log\n!sent.log",
        )
        .unwrap();
        std::fs::write(top.path().join(".cache/.gitignore"), "*").unwrap();
        std::fs::write(top.path().join(GREY_IGNORE), "").unwrap();
        let (before, found) = walk(top.path());
        let shown = Vec::from_iter(found.iter().map(|one| one.shown.as_str())).join(",");
        assert_eq!(
            shown,
            ".env,[odd] name ,data/,logs/*.log,mixed/1.log,mixed/2.log,mixed/3.log,mixed/4.log"
        );
        for (start, added) in [("", 0), ("!", 12)] {
            let rules = found.iter().flat_map(|one| [start.as_bytes(), &one.rule, b"\n"].concat());
            std::fs::write(top.path().join(GREY_IGNORE), Vec::from_iter(rules)).unwrap();
            let (sent, left) = walk(top.path());
            assert_eq!((sent.len(), left), (before.len() + added, Vec::new()), "{start}");
        }
    }
}
