//! The manifest of an attempt: the program that it ran, and the inputs that it got. These digests are signed, so their
//! encodings never change.

use serde::{Deserialize, Serialize};

use crate::digest::{Digest, DigestBuilder};

/// The most output files of other tasks that an attempt gets one by one. More become directories.
pub const MAX_LISTED_INPUTS: usize = 8_192;

/// The part of a task that is text. Its variables may be private, so it is sealed apart from the inputs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// Program and arguments, with their placeholders.
    pub command: Vec<String>,
    /// Names and values, ascending by name.
    pub environment: Vec<(String, String)>,
    /// Names of the secrets in variables.
    pub secrets: Vec<String>,
    /// Names of the secrets in files.
    pub secret_files: Vec<String>,
    /// Patterns of output files.
    pub outputs: Vec<String>,
    /// Patterns of output files that need no match.
    pub optional_outputs: Vec<String>,
    /// The members of the item that become variables and replace placeholders.
    pub columns: Vec<String>,
    /// Whether the item replaces `{}` and its variants.
    pub placeholders: bool,
}

fn texts(hash: &mut DigestBuilder, texts: &[String]) {
    hash.number(texts.len() as u64);
    texts.iter().for_each(|text| hash.field(text.as_bytes()));
}

impl Program {
    /// The digest that a statement seals.
    pub fn digest(&self) -> Digest {
        let mut hash = DigestBuilder::domain("grey/program/v1");
        texts(&mut hash, &self.command);
        hash.number(self.environment.len() as u64);
        for (name, value) in &self.environment {
            hash.field(name.as_bytes());
            hash.field(value.as_bytes());
        }
        for list in [&self.secrets, &self.secret_files, &self.outputs, &self.optional_outputs, &self.columns]
        {
            texts(&mut hash, list);
        }
        hash.number(self.placeholders.into());
        hash.finish()
    }
}

/// The form in which an attempt gets content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum InputKind {
    /// An unpacked archive. An image has the path `/`.
    Archive,
    /// A directory by the digest of its Merkle tree. A project has an empty path.
    Directory,
    /// A file that may be executed.
    Executable,
    /// Any other file.
    File,
    /// The task's checkpoint with which the attempt began, as a directory. Its path is empty.
    State,
    /// Standard input. Its path is empty.
    Stdin,
}

impl InputKind {
    /// The kind of a file.
    pub fn of_file(executable: bool) -> InputKind {
        if executable { InputKind::Executable } else { InputKind::File }
    }

    /// The name in digests and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            InputKind::Archive => "archive",
            InputKind::Directory => "directory",
            InputKind::Executable => "executable",
            InputKind::File => "file",
            InputKind::State => "state",
            InputKind::Stdin => "stdin",
        }
    }
}

/// Content that an attempt got. The order is that of digests: by path, then by the name of the kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Input {
    /// Its place.
    pub path: String,
    /// Its form.
    pub kind: InputKind,
    /// Its digest.
    pub digest: Digest,
}

impl Input {
    /// The task's checkpoint with this digest.
    pub fn of_state(digest: Digest) -> Input {
        Input { path: String::new(), kind: InputKind::State, digest }
    }
}

/// The digest of a set of inputs. Their order and repetitions do not count.
pub fn inputs_digest<'a>(inputs: impl IntoIterator<Item = &'a Input>) -> Digest {
    let mut inputs: Vec<&Input> = inputs.into_iter().collect();
    inputs.sort_unstable();
    inputs.dedup();
    let mut hash = DigestBuilder::domain("grey/inputs/v1");
    hash.number(inputs.len() as u64);
    for input in inputs {
        hash.field(input.path.as_bytes());
        hash.field(input.kind.name().as_bytes());
        hash.field(&input.digest.0);
    }
    hash.finish()
}

/// The inputs that all tasks of an array get from their submission.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GivenInputs {
    /// Files, directories, archives, the image and standard input.
    pub files: Vec<Input>,
    /// Directories of the worker, each as `NAME ro PATH` or `NAME rw PATH`. Their content has no digest.
    pub mounts: Vec<String>,
    /// `none`, `internet` or `host`.
    pub network: String,
}

impl GivenInputs {
    /// The digest for [`attempt_inputs_digest`].
    pub fn digest(&self) -> Digest {
        let mut hash = DigestBuilder::domain("grey/given/v1");
        hash.field(&inputs_digest(&self.files).0);
        texts(&mut hash, &self.mounts);
        hash.field(self.network.as_bytes());
        hash.finish()
    }
}

/// The item of a task of an array.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Item {
    /// The value of `GREY_ITEM`.
    pub text: String,
    /// The file that the task got with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<Input>,
}

/// The digest of all inputs of an attempt, which a statement seals. `gathered` is the [`inputs_digest`] of the files that
/// it got from other tasks.
pub fn attempt_inputs_digest(given: &Digest, index: u32, item: Option<&Item>, gathered: &Digest) -> Digest {
    let mut hash = DigestBuilder::domain("grey/attempt-inputs/v1");
    hash.field(&given.0);
    hash.number(index.into());
    hash.number(item.is_some().into());
    if let Some(item) = item {
        hash.field(item.text.as_bytes());
        hash.field(&inputs_digest(&item.file).0);
    }
    hash.field(&gathered.0);
    hash.finish()
}

/// The 2 digests that a worker reports for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestDigests {
    /// From [`Program::digest`].
    pub program: Digest,
    /// From [`attempt_inputs_digest`].
    pub inputs: Digest,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn input(path: &str, kind: InputKind, content: &[u8]) -> Input {
        Input { path: path.to_owned(), kind, digest: Digest::of(content) }
    }

    #[test]
    fn inputs_digest_ignores_order_and_covers_path_kind_and_content() {
        let [a, b] = [input("a", InputKind::File, b"1"), input("b", InputKind::File, b"2")];
        assert_eq!(inputs_digest([&a, &b]), inputs_digest([&b, &a, &b]));
        let others = [
            input("c", InputKind::File, b"1"),
            input("a", InputKind::Executable, b"1"),
            input("a", InputKind::File, b""),
        ];
        let digests: BTreeSet<Digest> = others.iter().chain([&a]).map(|one| inputs_digest([one])).collect();
        assert_eq!(digests.len(), 4);
    }

    #[test]
    fn program_digest_tells_its_lists_apart() {
        let word = || vec!["a".to_owned()];
        let programs = [
            Program::default(),
            Program { command: word(), ..Program::default() },
            Program { secrets: word(), ..Program::default() },
            Program { secret_files: word(), ..Program::default() },
            Program { outputs: word(), ..Program::default() },
            Program { optional_outputs: word(), ..Program::default() },
            Program { columns: word(), ..Program::default() },
            Program { placeholders: true, ..Program::default() },
        ];
        assert_eq!(programs.iter().map(Program::digest).collect::<BTreeSet<_>>().len(), programs.len());
    }
}
