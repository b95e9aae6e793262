//! Finds out whether the tasks of an array need their index, although no key asks for it.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use grey_api::{InputRequest, TaskRequest};
use grey_document::problems::shown;
use grey_inputs::{Inputs, SentFile, Upload, read_bounded};
use grey_request::{INDEX_VARIABLE, names_index};

/// Larger files are not searched.
const MAX_SCRIPT_BYTES: u64 = 16 << 20;
/// The most bytes that are searched for one job. Further scripts are assumed to need the index.
const MAX_SEARCHED_BYTES: usize = 256 << 20;
/// The extensions of source code, and the names of such files that have none.
const SCRIPTS: &str = "sh bash zsh ksh csh fish py ipynb r rmd qmd jl pl pm rb js mjs cjs ts lua php awk tcl m do sas c cc \
                       cpp h f90 go rs java scala mk smk nf sbatch slurm makefile snakefile justfile";

/// The files that were searched, because the stages of a job tend to have the same.
#[derive(Default)]
pub(super) struct IndexSearch {
    names_index: BTreeMap<PathBuf, bool>,
    searched_bytes: usize,
}

fn list_of(task: &TaskRequest, inputs: &Inputs) -> String {
    match task.items.as_ref().map(|list| inputs.open(&list.digest)) {
        Some(Ok(Some(Upload::Bytes(bytes)))) => String::from_utf8(bytes).unwrap_or_default(),
        _ => String::new(),
    }
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn is_source(name: &str) -> bool {
    let end = name.rsplit('.').next().unwrap_or(name);
    SCRIPTS.split(' ').any(|known| known.eq_ignore_ascii_case(end))
}

impl IndexSearch {
    /// The reason why the tasks need their index, as a clause. They may have the items of one of `earlier`.
    pub(super) fn need(
        &mut self,
        task: &TaskRequest,
        earlier: &[TaskRequest],
        inputs: &Inputs,
    ) -> Option<String> {
        if names_index(task) {
            return Some(format!("the command names {INDEX_VARIABLE}"));
        }
        // Replicates would get one result from the cache.
        let followed = |task: &&TaskRequest| {
            let name = task.items_after.first()?;
            earlier.iter().find(|other| other.name.as_ref() == Some(name))
        };
        let root =
            core::iter::successors(Some(task), followed).take(earlier.len() + 1).last().unwrap_or(task);
        let (list, mut seen) = (list_of(root, inputs), HashSet::new());
        if let Some(position) = list.lines().position(|line| !seen.insert(line)) {
            return Some(format!("item {} repeats an earlier one", position + 1));
        }
        self.in_scripts(task, inputs)
    }

    /// Searches the source code and the programs that a task gets, and the files that its command names.
    pub(super) fn in_scripts(&mut self, task: &TaskRequest, inputs: &Inputs) -> Option<String> {
        let is_script = |SentFile { path, executable }: &SentFile<'_>| {
            *executable
                || is_source(name_of(path))
                || task.command.iter().any(|word| word.contains(name_of(path)))
        };
        let list = list_of(task, inputs);
        let items =
            list.lines().filter(|line| line.starts_with('{')).flat_map(serde_json::from_str::<InputRequest>);
        let items =
            items.filter(|item| is_source(&item.path)).filter_map(|item| inputs.local_path(&item.digest));
        let stdin = task.stdin.iter().filter_map(|stdin| inputs.local_path(&stdin.digest));
        let scripts = inputs.sent_files(task).into_iter().filter(is_script).map(|file| file.path);
        for path in scripts.chain(stdin).chain(items) {
            if self.searched_bytes > MAX_SEARCHED_BYTES {
                return Some(format!("the scripts are too large to search for {INDEX_VARIABLE}"));
            }
            let search = || {
                let is_small = path.metadata().is_ok_and(|facts| facts.len() <= MAX_SCRIPT_BYTES);
                let bytes =
                    is_small.then(|| read_bounded(path, MAX_SCRIPT_BYTES).ok()).flatten().unwrap_or_default();
                self.searched_bytes += bytes.len();
                String::from_utf8_lossy(&bytes).contains(INDEX_VARIABLE)
            };
            if *self.names_index.entry(path.to_owned()).or_insert_with(search) {
                return Some(format!("`{}` names {INDEX_VARIABLE}", shown(name_of(path))));
            }
        }
        None
    }
}
