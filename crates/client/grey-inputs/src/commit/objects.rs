//! Reads commits and trees with `git cat-file`, which runs no filter and no hook. The repository may come from the
//! author of a bundle, so each object is compared with its id.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Stdio};

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

use super::{CommitError, git};

const MAX_OBJECT_BYTES: u64 = 128 << 20;
const MAX_HEADER_BYTES: u64 = 256;
/// Git prints no shorter ids.
const MIN_ID_DIGITS: usize = 7;
const SHA1_DIGITS: usize = 40;
/// The digits of a date such as 20270105.
const DATE_DIGITS: usize = 8;

/// The id of an object: its SHA-1 or SHA-256.
#[derive(Clone)]
pub(super) struct Id(pub(super) Vec<u8>);

impl Id {
    fn parse(text: &str) -> Option<Id> {
        hex::decode(text).ok().map(Id)
    }

    pub(super) fn text(&self) -> String {
        hex::encode(&self.0)
    }

    /// A hash of this id's kind, to which the content of an object is still to be added.
    pub(super) fn hash(&self, kind: &str, size_bytes: u64) -> Context {
        let mut hash = Context::new(if self.0.len() == 32 { &SHA256 } else { &SHA1_FOR_LEGACY_USE_ONLY });
        hash.update(format!("{kind} {size_bytes}\0").as_bytes());
        hash
    }

    pub(super) fn names(&self, kind: &str, content: &[u8]) -> bool {
        let mut hash = self.hash(kind, content.len() as u64);
        hash.update(content);
        hash.finish().as_ref() == self.0
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Directory,
    Submodule,
    Link,
    File { executable: bool },
}

/// The entries of a directory by their names.
pub(super) type Entries = BTreeMap<Vec<u8>, (Mode, Id)>;

/// The objects of one repository.
pub(super) struct Objects {
    repository: PathBuf,
    git: Child,
    answers: BufReader<ChildStdout>,
}

impl Drop for Objects {
    fn drop(&mut self) {
        drop(self.git.kill());
        drop(self.git.wait());
    }
}

fn damaged(name: &str) -> CommitError {
    CommitError::Unreadable(format!(
        "Git cannot read the object {name}, or it is damaged; `git fsck` says more"
    ))
}

impl Objects {
    pub(super) fn open(repository: &Path) -> Result<Objects, CommitError> {
        let mut command = git::command(repository);
        let started =
            command.args(["cat-file", "--batch"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut git = started.map_err(|error| match error.kind() {
            ErrorKind::NotFound => CommitError::NoGit,
            _ => CommitError::Unreadable(format!("cannot run git: {error}")),
        })?;
        let answers = BufReader::new(git.stdout.take().ok_or(CommitError::NoGit)?);
        Ok(Objects { repository: repository.to_owned(), git, answers })
    }

    /// The error for an object that Git does not deliver.
    fn missing(&self, name: &str) -> CommitError {
        if git::is_partial(&self.repository) {
            return CommitError::Partial {
                command: git::advice(&self.repository, "fetch --refetch --no-filter"),
            };
        }
        damaged(name)
    }

    /// The id and the size of an object, whose content follows. The inner `None` means that the repository lacks it.
    fn ask(&mut self, name: &str) -> Option<Option<(Id, u64)>> {
        let mut header = String::new();
        self.git.stdin.as_mut()?.write_all(format!("{name}\n").as_bytes()).ok()?;
        self.answers.by_ref().take(MAX_HEADER_BYTES + name.len() as u64).read_line(&mut header).ok()?;
        match header.split_whitespace().collect::<Vec<_>>()[..] {
            [.., "missing" | "ambiguous"] => Some(None),
            [id, _, size] if name == id || Id::parse(name).is_none() => {
                Some(Some((Id::parse(id)?, size.parse().ok()?)))
            }
            _ => None,
        }
    }

    /// `None` if the repository lacks the object.
    fn read(&mut self, kind: &str, name: &str) -> Result<Option<(Id, Vec<u8>)>, CommitError> {
        let mut read = || {
            let Some((id, size_bytes)) = self.ask(name)? else { return Some(None) };
            let mut content = Vec::new();
            // A newline follows the content.
            self.answers
                .by_ref()
                .take(size_bytes.min(MAX_OBJECT_BYTES) + 1)
                .read_to_end(&mut content)
                .ok()?;
            content.pop();
            id.names(kind, &content).then_some(Some((id, content)))
        };
        read().ok_or_else(|| self.missing(name))
    }

    /// Writes a blob of at most `room_bytes`, and returns its size.
    pub(super) fn copy(
        &mut self,
        id: &Id,
        file: &mut impl Write,
        room_bytes: u64,
    ) -> Result<u64, CommitError> {
        let name = id.text();
        let (_, size_bytes) = self.ask(&name).flatten().ok_or_else(|| self.missing(&name))?;
        if size_bytes > room_bytes {
            return Err(CommitError::Unreadable("the commit is too large for a copy".to_owned()));
        }
        let mut hash = id.hash("blob", size_bytes);
        let mut content = self.answers.by_ref().take(size_bytes);
        while let piece @ [_, ..] = content.fill_buf().map_err(|_| damaged(&name))? {
            hash.update(piece);
            file.write_all(piece)
                .map_err(|error| CommitError::Unreadable(format!("cannot copy the commit: {error}")))?;
            let length = piece.len();
            content.consume(length);
        }
        let is_whole = self.answers.read_exact(&mut [0]).is_ok() && hash.finish().as_ref() == id.0;
        is_whole.then_some(size_bytes).ok_or_else(|| damaged(&name))
    }

    /// Like [`Objects::commit`], for any name that Git knows.
    pub(super) fn revision(&mut self, name: &str) -> Result<Option<(Id, Id)>, CommitError> {
        if name.is_empty() || name.contains(char::is_control) {
            return Ok(None);
        }
        let Some((id, root)) = self.commit(&format!("{name}^{{commit}}"))? else { return Ok(None) };
        let may_be_id = name.len() >= MIN_ID_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        // The repository may be the author's, where a tag or a branch can have the name of another commit's id.
        if may_be_id && !id.text().starts_with(&name.to_ascii_lowercase()) && !self.is_only_a_date(name) {
            return Err(CommitError::Ambiguous(name.to_owned()));
        }
        Ok(Some((id, root)))
    }

    /// Whether a name starts like a date, and is the start of no object's id.
    fn is_only_a_date(&self, name: &str) -> bool {
        let is_date =
            name.len() < SHA1_DIGITS && name.bytes().take(DATE_DIGITS).all(|byte| byte.is_ascii_digit());
        let ids = || git::answer(&self.repository, &["rev-parse", &format!("--disambiguate={name}")]);
        is_date && ids().is_some_and(|ids| ids.is_empty())
    }

    /// The ids of a commit and of its tree. `name` is a whole id, or `HEAD`.
    pub(super) fn commit(&mut self, name: &str) -> Result<Option<(Id, Id)>, CommitError> {
        let Some((id, content)) = self.read("commit", name)? else { return Ok(None) };
        let tree = String::from_utf8_lossy(&content)
            .lines()
            .next()
            .and_then(|line| Id::parse(line.strip_prefix("tree ")?));
        Ok(Some((id, tree.ok_or_else(|| damaged(name))?)))
    }

    pub(super) fn tree(&mut self, id: &Id) -> Result<Entries, CommitError> {
        let name = id.text();
        let (_, content) = self.read("tree", &name)?.ok_or_else(|| self.missing(&name))?;
        entries(&content, id.0.len()).ok_or_else(|| damaged(&name))
    }
}

/// Each entry of a tree is an octal mode, a space, a name, a zero and an id.
fn entries(mut rest: &[u8], id_bytes: usize) -> Option<Entries> {
    let mut entries = Entries::new();
    while !rest.is_empty() {
        let mut head =
            rest.split_off(..rest.iter().position(|byte| *byte == 0)?)?.splitn(2, |byte| *byte == b' ');
        let mode = match u32::from_str_radix(core::str::from_utf8(head.next()?).ok()?, 8).ok()? {
            0o040_000 => Mode::Directory,
            0o120_000 => Mode::Link,
            0o160_000 => Mode::Submodule,
            mode => Mode::File { executable: mode & 0o100 != 0 },
        };
        let name =
            head.next().filter(|name| !matches!(*name, b"" | b"." | b"..") && !name.contains(&b'/'))?;
        let id = Id(rest.split_off(..=id_bytes)?.get(1..)?.to_vec());
        entries.insert(name.to_vec(), (mode, id)).is_none().then_some(())?;
    }
    Some(entries)
}
