//! The manifests of a group's attempts. The worker that signs one, the leader that looks it up in the result cache and
//! the verifier share these functions.

use grey_proof::Digest;
use grey_proof::provenance::{
    GivenInputs, Input, InputKind, Item, ManifestDigests, Program, attempt_inputs_digest,
};

use super::directories::InputDirectory;
use super::download_cache::DOWNLOAD_CACHE_MOUNT;
use super::exec_key::as_variables;
use super::network::TaskNetwork;
use super::parts::Work;
use super::spec::{InputFile, TaskSpec};
use super::trees::ENVIRONMENT_LAYER_NAMES;

impl InputFile {
    /// The file as a manifest has it.
    pub fn manifest_entry(&self) -> Input {
        Input { path: self.path.clone(), kind: InputKind::of_file(self.executable), digest: self.blob.digest }
    }
}

impl InputDirectory {
    /// The directory as a manifest has it.
    pub fn manifest_entry(&self) -> Input {
        Input { path: self.path.clone(), kind: InputKind::Directory, digest: self.content.digest }
    }
}

/// The part of their manifests that the tasks of a group share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub program: Program,
    pub given: GivenInputs,
    /// The index and the item of a task that a rerun has taken from its array. It has them as variables.
    /// A task that does not see its index has 0 here, and its program says so.
    index: Option<u32>,
    item: Option<Item>,
    program_digest: Digest,
    given_digest: Digest,
}

impl Definition {
    /// `has_items` says whether the group's stage has items.
    pub fn of(spec: &TaskSpec, has_items: bool) -> Definition {
        let Work {
            command,
            environment,
            workdir,
            run_as,
            stdin,
            files,
            directories,
            trees,
            environment_layers,
            mounts,
            network,
            secrets,
            secret_env,
            outputs,
            optional_outputs,
            output_paths,
            placeholders,
            placeholders_everywhere,
            no_index,
            download_cache,
            // They are circumstances of the attempt, like the date.
            input_times: _,
            time_order: _,
            private_inputs: _,
            // It can only make an attempt fail.
            absent_files: _,
            // Only processes have a manifest.
            executor: _,
            // A flag of the statement has them.
            channel: _,
            offered_input: _,
            // It works only over the network, which a proof states.
            api_access: _,
            // These follow from the command, the image and the outputs.
            own_binary: _,
            image_layers: _,
            environment_parts: _,
            large_outputs: _,
            output_directories: _,
            keep_all: _,
            // The manifest of each attempt has the index and the files that these give it.
            array_part: _,
            inputs_in_place: _,
            links: _,
        } = spec.work();
        let variable =
            |name: &str| environment.iter().find(|(other, _)| other == name).map(|(_, value)| value);
        let index = variable(grey_variables::INDEX)
            .and_then(|text| text.parse().ok().filter(|index: &u32| index.to_string() == *text));
        let mut files: Vec<Input> = files.iter().map(InputFile::manifest_entry).collect();
        let item = variable(grey_variables::ITEM).filter(|_| !has_items);
        let item =
            item.map(|text| Item { text: text.clone(), file: files.pop_if(|file| file.path == *text) });
        let is_taken = |name: &str| {
            (name == grey_variables::INDEX && index.is_some())
                || (name == grey_variables::ITEM && item.is_some())
        };
        let own = environment.iter().filter(|(name, _)| !is_taken(name)).cloned();
        let mut environment: Vec<_> = own
            .chain(as_variables(secret_env, output_paths, workdir, run_as, no_index, placeholders_everywhere))
            .collect();
        environment.sort();
        let (secrets, placeholders) =
            (secrets.cloned().unwrap_or_default(), placeholders.cloned().unwrap_or_default());
        let program = Program {
            command: command.to_vec(),
            environment,
            secrets: secrets.variables,
            secret_files: secrets.files,
            outputs: outputs.to_vec(),
            optional_outputs: optional_outputs.to_vec(),
            columns: placeholders.columns,
            placeholders: placeholders.paths,
        };
        let input = |kind, path: &str, digest| Input { path: path.to_owned(), kind, digest };
        files.extend(stdin.map(|blob| input(InputKind::Stdin, "", blob.digest)));
        files.extend(directories.iter().map(InputDirectory::manifest_entry));
        files.extend(spec.attempt_facts().saved_state.map(|state| Input::of_state(state.digest)));
        files.extend(trees.iter().map(|tree| input(InputKind::Archive, &tree.place, tree.blob.digest)));
        let layers = ENVIRONMENT_LAYER_NAMES.into_iter().zip(environment_layers);
        files.extend(layers.map(|(name, layer)| input(InputKind::Archive, name, layer.digest)));
        let mounts = mounts.iter().flat_map(|mounts| &mounts.mounts);
        let mounts = mounts.map(|mount| format!("{} {}", mount.name, mount.mode_and_place()));
        let is_full = spec.needs().isolation.is_full();
        // Below that level, a task reaches the worker's files anyway.
        let downloads = download_cache.filter(|_| is_full).map(|_| DOWNLOAD_CACHE_MOUNT.to_owned());
        let mounts = mounts.chain(downloads).collect();
        let network = if is_full { network } else { TaskNetwork::Host };
        let given = GivenInputs { files, mounts, network: network.name().to_owned() };
        Definition {
            program_digest: program.digest(),
            given_digest: given.digest(),
            program,
            given,
            index: if no_index { Some(0) } else { index },
            item,
        }
    }

    /// Makes it the definition of an attempt that began with this checkpoint, or with none.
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
