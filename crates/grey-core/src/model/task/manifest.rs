//! The manifests of a group's attempts. The worker that signs one, the leader that looks it up in the result cache and
//! the verifier share these functions.

use grey_proof::Digest;
use grey_proof::provenance::{
    GivenInputs, Input, InputKind, Item, ManifestDigests, Program, attempt_inputs_digest,
};

use super::directories::InputDirectory;
use super::spec::{InputFile, TaskSpec};

impl InputFile {
    /// The file as a manifest has it.
    pub fn stated(&self) -> Input {
        Input { path: self.path.clone(), kind: InputKind::of_file(self.executable), digest: self.blob.digest }
    }
}

impl InputDirectory {
    /// The directory as a manifest has it.
    pub fn as_input(&self) -> Input {
        Input { path: self.path.clone(), kind: InputKind::Directory, digest: self.content.digest }
    }
}

/// The part of their manifests that the tasks of a group share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub program: Program,
    pub given: GivenInputs,
    /// The index and the item of a task that a rerun has taken from its array. It has them as variables.
    index: Option<u32>,
    item: Option<Item>,
    program_digest: Digest,
    given_digest: Digest,
}

impl Definition {
    /// `has_items` says whether the group's stage has items.
    pub fn of(spec: &TaskSpec, has_items: bool) -> Definition {
        let variable =
            |name: &str| spec.environment.iter().find(|(other, _)| other == name).map(|(_, value)| value);
        let index = variable("GREY_INDEX")
            .and_then(|text| text.parse().ok().filter(|index: &u32| index.to_string() == *text));
        let mut files: Vec<Input> = spec.inputs.iter().map(InputFile::stated).collect();
        let item = variable("GREY_ITEM").filter(|_| !has_items);
        let item =
            item.map(|text| Item { text: text.clone(), file: files.pop_if(|file| file.path == *text) });
        let is_taken =
            |name: &str| (name == "GREY_INDEX" && index.is_some()) || (name == "GREY_ITEM" && item.is_some());
        let options = &*spec.options;
        let (secrets, placeholders) =
            (options.secrets.clone().unwrap_or_default(), options.placeholders.clone().unwrap_or_default());
        let own = spec.environment.iter().filter(|(name, _)| !is_taken(name)).cloned();
        let mut environment: Vec<(String, String)> = own.chain(options.as_variables()).collect();
        environment.sort();
        let program = Program {
            command: spec.command.clone(),
            environment,
            secrets: secrets.variables,
            secret_files: secrets.files,
            outputs: spec.outputs.clone(),
            optional_outputs: options.optional_outputs.clone().unwrap_or_default(),
            columns: placeholders.columns,
            placeholders: placeholders.paths,
        };
        let input = |kind, path: &str, digest| Input { path: path.to_owned(), kind, digest };
        files.extend(spec.stdin.map(|blob| input(InputKind::Stdin, "", blob.digest)));
        files.extend(options.directories.iter().flatten().map(InputDirectory::as_input));
        files.extend(options.saved_state.map(|state| Input::of_state(state.digest)));
        files.extend(
            options
                .trees
                .iter()
                .flatten()
                .map(|tree| input(InputKind::Archive, &tree.place, tree.blob.digest)),
        );
        let mounts = options.mounts.iter().flat_map(|mounts| &mounts.mounts).map(|mount| {
            let mode = if mount.writable { "rw" } else { "ro" };
            format!("{} {mode} {}", mount.name, mount.place.as_deref().unwrap_or(""))
        });
        let network = match (options.full_isolation, options.host_network, options.internet) {
            (None, ..) | (_, Some(()), _) => "host",
            (.., Some(())) => "internet",
            _ => "none",
        };
        let given = GivenInputs { files, mounts: mounts.collect(), network: network.to_owned() };
        Definition {
            program_digest: program.digest(),
            given_digest: given.digest(),
            program,
            given,
            index,
            item,
        }
    }

    /// Makes it the definition of an attempt that began with this saved state, or with none.
    pub fn resume_from(&mut self, state: Option<Digest>) {
        let is_state = |file: &Input| file.kind == InputKind::State;
        if state.is_some() || self.given.files.iter().any(is_state) {
            self.given.files.retain(|file| !is_state(file));
            self.given.files.extend(state.map(Input::of_state));
            self.given_digest = self.given.digest();
        }
    }

    /// The digests of the program and of the given inputs.
    pub fn digests(&self) -> [Digest; 2] {
        [self.program_digest, self.given_digest]
    }

    /// The index and the item that a task sees, if its array gives it these.
    pub fn place<'a>(&'a self, index: u32, item: Option<&'a Item>) -> (u32, Option<&'a Item>) {
        (self.index.unwrap_or(index), item.or(self.item.as_ref()))
    }

    /// The manifest of an attempt. `gathered` is the digest of the files that it gets from other tasks.
    pub fn manifest(&self, index: u32, item: Option<&Item>, gathered: &Digest) -> ManifestDigests {
        let (index, item) = self.place(index, item);
        let inputs = attempt_inputs_digest(&self.given_digest, index, item, gathered);
        ManifestDigests { program: self.program_digest, inputs }
    }
}
