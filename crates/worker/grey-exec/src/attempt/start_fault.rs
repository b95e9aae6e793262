//! Explains why a program could not be executed, by a look at its file, and whose fault a failed start is.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use grey_agent::{ShownTree, Surroundings};
use rustix::fs::{Mode, OFlags, ResolveFlags, StatVfsMountFlags};
use rustix::io::Errno;

use crate::guard::enter_sandbox::ROOT_REFUSED;
use crate::protocol::plan::{NotStarted, Stage};

/// How much of a program is read: a kernel reads as much for the interpreter.
const HEAD_BYTES: u64 = 256;
/// The most bytes of a program's name in a message.
const NAME_BYTES: usize = 256;

/// Opens a file below a directory. The task has chosen the path, so it must neither lead out nor block the worker.
fn open_below(directory: &Path, path: &Path) -> Option<File> {
    // Absolute links, as those of /etc/alternatives, do not lead out of the root.
    let resolve = if directory == Path::new("/") {
        ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS
    } else {
        ResolveFlags::BENEATH
    };
    let directory = File::open(directory).ok()?;
    let open = |flags| rustix::fs::openat2(&directory, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve);
    let found = File::from(open(OFlags::PATH).ok()?);
    let is_file = found.metadata().ok()?.is_file();
    is_file.then(|| open(OFlags::RDONLY | OFlags::NONBLOCK).ok()).flatten().map(File::from).or(Some(found))
}

/// The first line of a script after its `#!`.
fn interpreter(file: &File) -> Option<String> {
    let mut head = Vec::new();
    file.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    let line = head.split(|byte| *byte == b'\n').next()?.strip_prefix(b"#!")?;
    Some(String::from_utf8_lossy(line).into_owned())
}

fn has_no_programs(image: &Path) -> bool {
    ["bin", "usr"].iter().all(|name| image.join(name).symlink_metadata().is_err())
}

fn forbids_programs(directory: &Path) -> bool {
    rustix::fs::statvfs(directory).is_ok_and(|facts| facts.f_flag.contains(StatVfsMountFlags::NOEXEC))
}

/// The cause and its remedy. `work` is the attempt's working directory. `sees_machine` is false at the level `full`.
pub(crate) fn explain(
    work: &Path,
    (trees, sees_machine): (&[ShownTree], bool),
    program: &str,
    why: NotStarted,
    error: i32,
) -> String {
    let (images, archives): (Vec<_>, Vec<_>) = trees.iter().partition(|tree| tree.place == Path::new("/"));
    let has_image = !images.is_empty();
    let source = if has_image { "the task's image" } else { "this worker" };
    let name = program.get(..program.floor_char_boundary(NAME_BYTES)).unwrap_or_default();
    let path = Path::new(program);
    let in_archive =
        archives.iter().find_map(|tree| Some((tree.files.as_path(), path.strip_prefix(&tree.place).ok()?)));
    let place = in_archive.or_else(|| match path.strip_prefix("/") {
        // A name without a slash was found on the search path.
        Err(_) => program.contains('/').then_some((work, path)),
        Ok(below) => sees_machine.then_some((Path::new("/"), below)),
    });
    let file = place.and_then(|(directory, path)| open_below(directory, path));
    let line = file.as_ref().and_then(interpreter);
    let cause = match (why, line) {
        (NotStarted::NotFound, _) if images.iter().any(|image| has_no_programs(&image.files)) => {
            return format!(
                "the program `{name}` was not found, and the image has neither /bin nor /usr; use `docker save`, or pack \
                 a root file system with `tar -C DIRECTORY .`"
            );
        }
        (NotStarted::NotFound, _) => return format!("the program `{name}` was not found"),
        (NotStarted::NoInterpreter, Some(line)) if line.ends_with('\r') => {
            "it was saved with Windows line ends; save it with Unix line ends, for example by `dos2unix`"
                .to_owned()
        }
        (NotStarted::NoInterpreter, Some(line)) => {
            let interpreter = line.split_whitespace().next().unwrap_or_default().escape_debug().to_string();
            format!("its first line names `{interpreter}`, which {source} does not have")
        }
        (NotStarted::NoInterpreter, None) => {
            format!("{source} does not have the interpreter or loader that it needs")
        }
        (NotStarted::NotExecutable, _) => match Errno::from_raw_os_error(error) {
            Errno::ACCESS if file.as_ref().is_some_and(|file| file.metadata().is_ok_and(|facts| facts.is_dir())) => "it is a directory".to_owned(),
            Errno::ACCESS if !program.starts_with('/') && place.is_some() && forbids_programs(work) => {
                "the worker's data directory is mounted with `noexec`; an operator can mount it with `exec`".to_owned()
            }
            Errno::ACCESS if file.is_none() && program.starts_with('/') => {
                "it is a directory, or its file is not marked as executable".to_owned()
            }
            Errno::ACCESS => {
                "its file is not marked as executable; run `chmod +x` on it, or name its interpreter, as in `sh FILE`"
                    .to_owned()
            }
            Errno::NOEXEC => "it is neither a script nor a program for this worker's CPU".to_owned(),
            _ => io::Error::from_raw_os_error(error).to_string(),
        },
    };
    format!("the program `{name}` cannot be executed: {cause}")
}

/// The remedy for a missing program in an image whose entry point did not run. It is empty without one.
pub(crate) fn entrypoint_hint(entrypoint: &[String]) -> String {
    if entrypoint.is_empty() {
        return String::new();
    }
    let words = entrypoint.join(" ");
    let shown = words.get(..words.floor_char_boundary(NAME_BYTES)).unwrap_or_default();
    let word = Surroundings::ENTRYPOINT_WORD;
    format!(
        "; the command replaces the image's entry point `{shown}`, so begin it with `{word}` to run it as Docker does"
    )
}

/// Whether the task's own paths have caused a failure of its guard. Such a failure happens on every worker, so it must
/// not open a worker's breaker, which would stop the tasks of other tenants.
pub(crate) fn is_fault_of_task(stage: Stage, error: i32, position: u64, has_trees: bool) -> bool {
    let is_one_of = |errors: &[Errno]| errors.iter().any(|known| known.raw_os_error() == error);
    let is_clash = is_one_of(&[Errno::EXIST, Errno::NOTDIR, Errno::ISDIR, Errno::NAMETOOLONG]);
    let is_of_tree =
        has_trees && (is_clash || is_one_of(&[Errno::NOENT, Errno::LOOP, Errno::ROFS, Errno::ACCESS]));
    match stage {
        Stage::Fence => (is_of_tree || is_one_of(&[Errno::NAMETOOLONG])) && position == ROOT_REFUSED,
        Stage::WorkDirectory => is_of_tree,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanation_names_cause_and_remedy() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("windows"), "#!/bin/sh\r\necho\r\n").unwrap();
        std::fs::write(root.path().join("other"), "#!/no/such/python -u\n").unwrap();
        let (access, missing) = (Errno::ACCESS.raw_os_error(), Errno::NOENT.raw_os_error());
        for (program, why, error, expected) in [
            ("./windows", NotStarted::NoInterpreter, missing, "Windows line ends"),
            ("./other", NotStarted::NoInterpreter, missing, "names `/no/such/python`, which"),
            ("tool", NotStarted::NoInterpreter, missing, "interpreter or loader"),
            ("./other", NotStarted::NotExecutable, access, "chmod +x"),
            ("./", NotStarted::NotExecutable, access, "is a directory"),
            ("./other", NotStarted::NotExecutable, Errno::NOEXEC.raw_os_error(), "neither a script"),
            ("absent", NotStarted::NotFound, missing, "the program `absent` was not found"),
        ] {
            let text = explain(root.path(), (&[], true), program, why, error);
            assert!(text.contains(expected), "{program}: {text}");
        }
        let outside = tempfile::tempdir().unwrap();
        let of_worker = outside.path().join("file");
        std::fs::write(&of_worker, "#!/of/the/worker\n").unwrap();
        std::os::unix::fs::symlink(&of_worker, root.path().join("link")).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, root.path().join("pipe"), Mode::RUSR).unwrap();
        let (no_interpreter, unread) = ((NotStarted::NoInterpreter, missing), "interpreter or loader");
        let by_link = root.path().join("link");
        let text =
            explain(root.path(), (&[], true), by_link.to_str().unwrap(), NotStarted::NoInterpreter, missing);
        assert!(text.contains("names `/of/the/worker`"), "{text}");
        // At `full`, a file of the machine is neither read nor waited for.
        for (place, program, (why, error), expected) in [
            (Some("/opt/a"), "/opt/a/windows", no_interpreter, "Windows line ends"),
            (Some("/opt/a"), "/opt/a/link", no_interpreter, unread),
            (None, of_worker.to_str().unwrap(), no_interpreter, unread),
            (None, "./link", no_interpreter, unread),
            (None, "./pipe", no_interpreter, unread),
            (None, "/usr", (NotStarted::NotExecutable, access), "directory"),
            (Some("/"), "true", (NotStarted::NotFound, missing), "neither /bin nor /usr"),
            (Some("/"), "/tool", no_interpreter, "the task's image does not have"),
        ] {
            let tree = place.map(|place| ShownTree { files: root.path().to_owned(), place: place.into() });
            let text = explain(root.path(), (tree.as_slice(), false), program, why, error);
            assert!(text.contains(expected), "{program}: {text}");
        }
    }
}
