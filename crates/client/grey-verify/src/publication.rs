//! A publication: one directory with the bundle of a job, its results, and all that a clone needs to check them.
//!
//! Everything in it comes from the author, so it has no root file, and names no path outside of the reader's clone.

use std::path::{Component, Path, PathBuf};

use grey_client::error::Error;
use grey_client::{NoticeKind, Reporter, harmless};
use grey_inputs::read_bounded;
use grey_io::shell::shell_word;
use grey_proof::RootFile;
use grey_request::DataName;
use grey_taskfile::{Description, MAX_FILE_BYTES};
use serde::{Deserialize, Serialize};

use crate::Report;
use crate::bundle::{self, Comparisons, Published};

const MANIFEST: &str = "study.toml";
/// The task file of a job that was made of flags.
const TASK_FILE: &str = "job.toml";
const BUNDLE: &str = "job.bundle";
const RESULTS: &str = "results";
const README: &str = "README.md";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest {
    version: u32,
    commit: String,
    job: Description,
}

pub struct Publication {
    pub place: PathBuf,
    /// The id of the commit that its author names.
    pub commit: String,
    pub description: Description,
}

/// The facts that a reader needs beside the clone and the root file.
pub struct Needs<'a> {
    /// The names of the gaps that the verdict has.
    pub gaps: &'a [String],
    /// The paths of inputs that the commit lacks.
    pub files: &'a [String],
    /// The data sets that tasks got, each with its digest.
    pub data: &'a [(DataName, String)],
}

fn text_of(path: &Path) -> Result<String, Error> {
    let bytes = read_bounded(path, MAX_FILE_BYTES)?;
    grey_io::text::decode(bytes).map_err(|error| Error::usage(format!("{}: {error}", path.display())))
}

fn stays_inside(path: &str) -> bool {
    Path::new(path).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

impl Publication {
    pub fn is_at(directory: &Path) -> bool {
        directory.join(MANIFEST).is_file()
    }

    pub fn read(place: &Path) -> Result<Publication, Error> {
        let path = place.join(MANIFEST);
        let invalid = |reason: &str| Error::usage(format!("{}: {}", path.display(), harmless(reason)));
        let newer = "a later version of Grey may have written it";
        let Manifest { version, commit, job: mut description } =
            toml::from_str(&text_of(&path)?).map_err(|error| invalid(error.message()).hint(newer))?;
        if version != VERSION {
            return Err(invalid(&format!("it has the version {version}")).hint(newer));
        }
        if !matches!(commit.len(), 40 | 64) || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(invalid("`commit` must be the whole id of a commit"));
        }
        if !stays_inside(&description.directory) || !description.task_file.as_deref().is_none_or(stays_inside)
        {
            return Err(invalid("`directory` and `task_file` must lie in the repository"));
        }
        // One file counts, so that a reader cannot look at the wrong one.
        description.document = match description.task_file {
            Some(_) => None,
            None => Some(text_of(&place.join(TASK_FILE))?),
        };
        Ok(Publication { place: place.to_owned(), commit, description })
    }

    pub fn bundle(&self) -> PathBuf {
        self.place.join(BUNDLE)
    }

    pub fn results(&self) -> PathBuf {
        self.place.join(RESULTS)
    }

    /// The directory at which the paths of the job start, in the clone with this top.
    fn directory(&self, top: &Path) -> PathBuf {
        top.join(&self.description.directory).components().collect()
    }

    /// The task file: that of the repository, or else its own.
    fn task_file(&self, top: &Path) -> PathBuf {
        match &self.description.task_file {
            Some(name) => self.directory(top).join(name),
            None => self.place.join(TASK_FILE),
        }
    }

    /// Refuses a root file that came with it.
    pub fn must_not_have(&self, root: &Path) -> Result<(), Error> {
        let Ok(place) = self.place.canonicalize() else { return Ok(()) };
        // The author can make a symlink among these files, or to one of them.
        let above = std::path::absolute(root).ok().and_then(|root| root.parent()?.canonicalize().ok());
        if above.into_iter().chain(root.canonicalize()).any(|path| path.starts_with(&place)) {
            let error = Error::usage(format!("the root file {} lies in the publication", root.display()));
            return Err(error.hint(
                "whoever has the key of a root can sign anything, so get it from the cluster's operator",
            ));
        }
        Ok(())
    }

    /// Checks it against the clone with this top. The reader may name another commit, or other results.
    pub fn verify(
        &self,
        top: &Path,
        root: &RootFile,
        given: Comparisons<'_>,
        reporter: &dyn Reporter,
    ) -> Result<Report, Error> {
        if given.commit.is_none() {
            self.check_commit(top, reporter)?;
        }
        let task_file = self.task_file(top);
        let here = std::env::current_dir().and_then(|here| here.canonicalize()).unwrap_or_default();
        let directory = self.directory(top);
        let results = self.results();
        let comparisons = Comparisons {
            task_file: Some(task_file.strip_prefix(&here).unwrap_or(&task_file)),
            commit: given.commit.or(Some(&self.commit)),
            results: given.results.or(Some(&results)),
            no_defaults: self.description.no_defaults,
            publication: Some(Published {
                place: &self.place,
                directory: &directory,
                description: &self.description,
            }),
            ..given
        };
        bundle::verify(&self.bundle(), &self.bundle(), root, &comparisons, reporter)
    }

    /// The reader reads the files of `HEAD`, so the author's word counts only for a commit in its history.
    fn check_commit(&self, top: &Path, reporter: &dyn Reporter) -> Result<(), Error> {
        let commit = &self.commit;
        if !grey_inputs::is_in_history(top, commit) {
            let error = Error::usage(format!(
                "the study names commit {commit}, which is not in the history of your HEAD"
            ));
            return Err(error.hint(format!(
                "`git fetch origin {commit}` may bring it; then check it out, or name a commit with --commit"
            )));
        }
        if grey_inputs::head_of(top).as_ref() != Some(commit) {
            let text = format!(
                "the study is that of an earlier commit than your HEAD; `git diff {commit:.12}` shows the changes"
            );
            reporter.notify(NoticeKind::WeakEvidence, &text);
        }
        Ok(())
    }

    /// Writes the files beside the bundle and the results. The manifest comes last, so that a part is no publication.
    pub fn write(&self, name: &str, needs: &Needs<'_>) -> Result<(), Error> {
        let write = |name: &str, text: &str| {
            let path = self.place.join(name);
            std::fs::write(&path, text).map_err(|error| Error::io("write", path.display(), &error))
        };
        let mut job = self.description.clone();
        if let Some(document) = job.document.take() {
            write(TASK_FILE, &document)?;
        }
        write(README, &self.readme(name, needs))?;
        let manifest = Manifest { version: VERSION, commit: self.commit.clone(), job };
        write(MANIFEST, &toml::to_string(&manifest).map_err(|error| Error::failed(error.to_string()))?)
    }

    fn readme(&self, name: &str, needs: &Needs<'_>) -> String {
        let commit = &self.commit;
        let allow =
            if needs.gaps.is_empty() { String::new() } else { format!(" --allow {}", needs.gaps.join(",")) };
        let mut text = format!(
            "# {}\n\n\
             `{RESULTS}` has the files that a job on a Grey cluster has computed from commit `{commit}`.\n\
             `{BUNDLE}` has the signed proofs of its tasks, with their commands.\n\n\
             ## Check the results\n\n\
             1. Clone the repository of the study.\n\
             2. Get the root file from the operator of the cluster, and not from the author.\n\
             3. In the clone, run this with the path of this directory:\n\n\
             ```sh\ngrey verify DIRECTORY --root root.json{allow}\n```\n\n\
             The check needs no network, and runs none of the author's code. It prints the metrics, and exits with 0 if\n\
             the commit's files gave exactly these results. Nobody has signed this text.\n",
            harmless(name)
        );
        if !needs.files.is_empty() {
            text += "\nThe job also got files that the commit lacks. Put them into your clone:\n\n";
            text.extend(needs.files.iter().map(|path| format!("- `{}`\n", harmless(path))));
        }
        if !needs.data.is_empty() {
            text += "\nThe job also got data sets, which this directory lacks:\n\n";
            text.extend(
                needs.data.iter().map(|(name, digest)| format!("- `{name}`, with the digest `{digest}`\n")),
            );
            text += "\nGet a copy of each from its source, or with `grey data get NAME@VERSION PATH` on the author's cluster.\n\
                     Put it where the tasks get it, or add `--data NAME=PATH` to the command. Without a copy, the verdict\n\
                     has the gap `data`.\n";
        }
        if !needs.gaps.is_empty() {
            text += "\nThe study is incomplete: without `--allow`, the verdict says what could not be compared.\n";
        }
        let enter = match self.description.directory.as_str() {
            "" => String::new(),
            directory => format!("cd {}\n", shell_word(directory)),
        };
        let flags =
            String::from_iter(self.description.flags().iter().map(|word| format!(" {}", shell_word(word))));
        let submit = match &self.description.task_file {
            Some(file) => format!("grey submit {}{flags} --wait --results mine", shell_word(file)),
            None => format!("grey submit -{flags} --wait --results mine < DIRECTORY/{TASK_FILE}"),
        };
        text += &format!("\n## Run the job again\n\n```sh\ngit checkout {commit}\n{enter}{submit}\n```\n");
        text += "\nOn the author's cluster, add `--cache=refresh`, or cached tasks do not run.\n";
        if !needs.data.is_empty() {
            text += "\nOn another cluster, first store each data set with `grey data add NAME PATH`. It prints the version\n\
                     there, which must replace any other number in the study's files.\n";
        }
        if self.description.overrides.keys().any(|key| key != "env") {
            text += &format!(
                "\nThe author has also changed other keys of the tasks, which `{MANIFEST}` lists.\n"
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_of_a_manifest_stays_inside_the_clone() {
        assert!(["", "sub", "./a/b.toml"].into_iter().all(stays_inside));
        assert!(!["..", "a/../..", "/etc"].into_iter().any(stays_inside));
    }
}
