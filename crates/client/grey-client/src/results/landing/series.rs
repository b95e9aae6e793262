//! Results that land one after another while others are still computed, as those of a program's calls do.
//!
//! `grey map` sees all versions of a path before it writes one. Here the first version is in place when the second one
//! arrives, and the program may have read it. So it stays, and [`KEPT`](super::KEPT) gets all versions beside it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use grey_files::has_writer;
use grey_inputs::PathContent;

use super::action::content_of;
use super::{FROM_TASK, Landing, State, failed};
use crate::error::Error;

/// The facts that outlast one fetch of a series.
#[derive(Default)]
pub struct Series {
    latest: HashMap<PathBuf, Version>,
    /// The directory in [`KEPT`](super::KEPT) that the last fetch has used.
    kept: Option<PathBuf>,
}

struct Version {
    content: PathContent,
    author: String,
    landed: SystemTime,
    /// Whether only results of this series have written the file.
    is_created: bool,
}

/// The part of a fetch that belongs to its series.
#[derive(Default)]
pub(super) struct Turn {
    series: Series,
    /// The name of the result that is landing.
    author: String,
    /// The paths for which results differ, each with the place of the last version.
    contested: BTreeMap<PathBuf, PathBuf>,
    /// The paths that several results have with the same data.
    repeated: BTreeSet<PathBuf>,
}

/// The paths of a fetch that several results have.
pub struct Clashes {
    /// Those with different data, each with the place of the last version.
    pub contested: BTreeMap<PathBuf, PathBuf>,
    pub repeated: BTreeSet<PathBuf>,
}

impl Landing {
    /// Makes this fetch the next one of a series.
    pub fn join(&self, mut series: Series) {
        let mut state = self.state();
        state.kept = series.kept.take().filter(|kept| kept.is_dir());
        state.turn = Some(Turn { series, ..Turn::default() });
    }

    /// Names the result that lands next, and tells when it was submitted.
    pub fn begin_result(&self, author: &str, submitted: SystemTime) {
        let mut state = self.state();
        state.submitted = Some(submitted);
        if let Some(turn) = &mut state.turn {
            author.clone_into(&mut turn.author);
        }
    }

    /// Returns the series for its next fetch.
    pub fn leave(&self) -> (Series, Clashes) {
        let mut state = self.state();
        let Turn { series, contested, repeated, .. } = state.turn.take().unwrap_or_default();
        (Series { kept: state.kept.clone(), ..series }, Clashes { contested, repeated })
    }

    /// Follows the removal of a file that only results have written. A database would otherwise meet its stale journal.
    /// Returns false if the file is the user's, and stays.
    pub fn remove_returned(&self, path: &Path) -> Result<bool, Error> {
        let state = &mut *self.state();
        let place = self.top.join(path);
        let Some(facts) = self.facts(path) else { return Ok(true) };
        let Some(content) = content_of(&place, &facts).filter(|_| !facts.is_dir()) else { return Ok(false) };
        if state.history.is_none() {
            state.history = self.open_history();
        }
        let is_returned = state.has_created(path, &content)
            || state.history.as_mut().is_some_and(|history| history.has(path, &content));
        if !is_returned || state.originals.sent.get(path) != Some(&content) || is_being_written(&place) {
            return Ok(false);
        }
        std::fs::remove_file(&place).map_err(failed("remove", &place))?;
        Ok(true)
    }

    /// The place for a version whose author has not seen the one that landed before. `None` for any other.
    pub(super) fn place_of_rival(
        &self,
        state: &mut State,
        path: &Path,
        incoming: &PathContent,
    ) -> Result<Option<PathBuf>, Error> {
        let sent = state.originals.sent.get(path);
        let Some(turn) = &mut state.turn else { return Ok(None) };
        let Some(earlier) = turn.series.latest.get(path) else { return Ok(None) };
        let is_concurrent = state.submitted.is_none_or(|submitted| earlier.landed >= submitted);
        if !is_concurrent || sent == Some(&earlier.content) || sent == Some(incoming) {
            return Ok(None);
        }
        if earlier.content == *incoming {
            turn.repeated.insert(path.to_owned());
            return Ok(None);
        }
        let first = Path::new(&earlier.author).join(path);
        let own = Path::new(&turn.author).join(path);
        let local = self.top.join(path);
        let facts = local.symlink_metadata().ok().filter(|facts| facts.is_file());
        let is_in_place =
            facts.and_then(|facts| content_of(&local, &facts)).as_ref() == Some(&earlier.content);
        if is_in_place && !state.kept.as_ref().is_some_and(|kept| kept.join(FROM_TASK).join(&first).exists())
        {
            let copy = self.kept_path(state, FROM_TASK, &first)?;
            std::fs::copy(&local, &copy).map_err(failed("write", &copy))?;
        }
        let place = self.kept_path(state, FROM_TASK, &own)?;
        if let Some(turn) = &mut state.turn {
            turn.contested.insert(path.to_owned(), place.clone());
        }
        Ok(Some(place))
    }
}

pub(super) fn is_being_written(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| has_writer(&file) == Some(true))
}

impl State {
    /// Whether results of this series have created a file, and have given it this content.
    fn has_created(&self, path: &Path, content: &PathContent) -> bool {
        let latest = self.turn.as_ref().and_then(|turn| turn.series.latest.get(path));
        latest.is_some_and(|version| version.is_created && version.content == *content)
    }

    /// `is_new` tells that nothing was at the path.
    pub(super) fn note_landed(&mut self, path: &Path, content: &PathContent, is_new: bool) {
        let is_created =
            is_new || self.originals.sent.get(path).is_some_and(|sent| self.has_created(path, sent));
        if let Some(Turn { series, author, .. }) = &mut self.turn {
            let landed = SystemTime::now();
            let version = Version { content: content.clone(), author: author.clone(), landed, is_created };
            series.latest.insert(path.to_owned(), version);
        }
    }
}
