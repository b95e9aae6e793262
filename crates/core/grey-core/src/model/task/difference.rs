//! The differences between 2 manifests. The explanation of a cache miss and `grey verify` put them into their own words.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::provenance::{GivenInputs, Input, InputKind, ListedEntry, Program};

use super::trees::ENVIRONMENT_LAYER_NAMES;

/// The way in which something differs from its counterpart in the other manifest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Only the own manifest has it.
    New,
    /// Only the other manifest has it.
    Gone,
    Changed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgramDifference {
    /// The position of the first word of the command that differs.
    Command(usize),
    /// A variable by its name.
    Variable(String, Change),
    Secrets,
    Outputs,
    OptionalOutputs,
    Placeholders,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InputDifference {
    /// An input, or a file in one that is a directory.
    Input(InputKind, String, Change),
    Mounts,
    Network,
}

/// The words for an input that people do not know by its path.
pub fn input_role(kind: InputKind, path: &str) -> Option<&'static str> {
    match (kind, path) {
        (InputKind::Stdin, _) => Some("standard input"),
        (InputKind::State, _) => Some("a saved state"),
        (InputKind::Archive, "/") => Some("the image"),
        (InputKind::Archive, _) if path == ENVIRONMENT_LAYER_NAMES[0] => Some("the environment"),
        (InputKind::Archive, _) if ENVIRONMENT_LAYER_NAMES.contains(&path) => {
            Some("a further layer of the environment")
        }
        (_, "") => Some("the project"),
        _ => None,
    }
}

/// The keys whose values differ. A key may occur several times.
fn changes<K: Ord, V: PartialEq>(
    own: impl Iterator<Item = (K, V)>,
    other: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, [Vec<V>; 2], Change)> {
    let mut both = BTreeMap::<K, [Vec<V>; 2]>::new();
    own.for_each(|(key, value)| both.entry(key).or_default()[0].push(value));
    other.for_each(|(key, value)| both.entry(key).or_default()[1].push(value));
    both.into_iter().filter(|(_, [own, other])| own != other).map(|(key, values)| {
        let change = match &values {
            [_, other] if other.is_empty() => Change::New,
            [own, _] if own.is_empty() => Change::Gone,
            _ => Change::Changed,
        };
        (key, values, change)
    })
}

pub fn program_differences(own: &Program, other: &Program) -> Vec<ProgramDifference> {
    let Program {
        command,
        environment,
        secrets,
        secret_files,
        outputs,
        optional_outputs,
        columns,
        placeholders,
    } = own;
    let words = 0..command.len().max(other.command.len());
    let word = words.into_iter().find(|at| command.get(*at) != other.command.get(*at));
    let mut found: Vec<_> = word.map(ProgramDifference::Command).into_iter().collect();
    let variables = changes(environment.iter().cloned(), other.environment.iter().cloned());
    found.extend(variables.map(|(name, _, change)| ProgramDifference::Variable(name, change)));
    let others = [
        (*secrets != other.secrets || *secret_files != other.secret_files, ProgramDifference::Secrets),
        (*outputs != other.outputs, ProgramDifference::Outputs),
        (*optional_outputs != other.optional_outputs, ProgramDifference::OptionalOutputs),
        (*columns != other.columns || *placeholders != other.placeholders, ProgramDifference::Placeholders),
    ];
    found.extend(others.into_iter().filter_map(|(differs, difference)| differs.then_some(difference)));
    found
}

/// The entries of the own version of a directory and of the other one, if both are known.
pub type Listings<'a> = dyn Fn(&Input, &Input) -> Option<[Vec<ListedEntry>; 2]> + 'a;

pub fn input_differences(
    own: &GivenInputs,
    other: &GivenInputs,
    listings: &Listings<'_>,
) -> Vec<InputDifference> {
    let GivenInputs { files, mounts, network } = own;
    let mut found = Vec::new();
    for ((path, kind), [own, other], change) in changes(by_place(files), by_place(&other.files)) {
        let listed = match (own.as_slice(), other.as_slice()) {
            ([own], [other]) if kind == InputKind::Directory => listings(own, other),
            _ => None,
        };
        let before = found.len();
        if let Some(listed) = listed {
            let [own, other] =
                listed.map(|entries| entries.into_iter().map(|entry| (entry.path, entry.kind)));
            found.extend(changes(own, other).map(|(below, _, change)| {
                let path = if path.is_empty() { below } else { format!("{path}/{below}") };
                InputDifference::Input(InputKind::File, path, change)
            }));
        }
        if found.len() == before {
            found.push(InputDifference::Input(kind, path.to_owned(), change));
        }
    }
    found.extend((*mounts != other.mounts).then_some(InputDifference::Mounts));
    found.extend((*network != other.network).then_some(InputDifference::Network));
    found
}

/// Each input once, as in digests. A file keeps its place when it becomes executable.
fn by_place(inputs: &[Input]) -> impl Iterator<Item = ((&str, InputKind), &Input)> {
    BTreeSet::from_iter(inputs).into_iter().map(|input| {
        let kind = if input.kind == InputKind::Executable { InputKind::File } else { input.kind };
        ((input.path.as_str(), kind), input)
    })
}

#[cfg(test)]
mod tests {
    use grey_proof::Digest;
    use grey_proof::provenance::ListedKind;

    use super::*;

    fn given(files: &[(&str, InputKind, u8)]) -> GivenInputs {
        let input = |(path, kind, seed): &(&str, InputKind, u8)| Input {
            path: (*path).to_owned(),
            kind: *kind,
            digest: Digest([*seed; 32]),
        };
        GivenInputs { files: files.iter().map(input).collect(), ..GivenInputs::default() }
    }

    fn file(path: &str, change: Change) -> InputDifference {
        InputDifference::Input(InputKind::File, path.to_owned(), change)
    }

    #[test]
    fn inputs_differ_exactly_if_their_digests_do() {
        let kinds = [InputKind::File, InputKind::Executable, InputKind::Stdin, InputKind::Directory];
        let single = kinds.map(|kind| [("", kind, 1), ("a", kind, 1), ("a", kind, 2)]).concat();
        let pairs = single.iter().flat_map(|first| single.iter().map(|second| given(&[*first, *second])));
        let all: Vec<(GivenInputs, Digest)> = pairs.map(|given| (given.clone(), given.digest())).collect();
        for (own, own_digest) in &all {
            for (other, digest) in &all {
                let found = input_differences(own, other, &|_, _| None);
                assert_eq!(found.is_empty(), own_digest == digest, "{own:?} {other:?}");
            }
        }
    }

    #[test]
    fn changed_directory_stands_for_the_entries_that_differ() {
        let [own, other] = [1, 2].map(|seed| given(&[("data", InputKind::Directory, seed)]));
        let listed = |paths: [&str; 2]| {
            paths.map(|path| ListedEntry { path: path.to_owned(), kind: ListedKind::Directory }).to_vec()
        };
        let found = input_differences(&own, &other, &|_, _| Some([listed(["a", "b"]), listed(["b", "c"])]));
        assert_eq!(found, [file("data/a", Change::New), file("data/c", Change::Gone)]);
        let whole = [InputDifference::Input(InputKind::Directory, "data".to_owned(), Change::Changed)];
        assert_eq!(input_differences(&own, &other, &|_, _| None), whole);
        assert_eq!(input_differences(&own, &other, &|_, _| Some([Vec::new(), Vec::new()])), whole);
    }
}
