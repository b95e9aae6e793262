//! The places of a task's own input files. Other inputs must leave them alone, or the task fails on its worker.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use grey_api::InputRequest;
use grey_document::problems::shown;
use grey_inputs::Inputs;

/// Input files by their path in the working directory.
pub struct Places<'a>(BTreeMap<&'a str, &'a InputRequest>);

impl<'a> Places<'a> {
    pub fn of(files: &'a [InputRequest]) -> Places<'a> {
        Places(files.iter().map(|file| (file.path.as_str(), file)).collect())
    }

    /// The file at the place of `directory`, or of a directory above it.
    pub fn file_instead_of(&self, directory: &str) -> Option<&'a str> {
        let above = directory.match_indices('/').filter_map(|(end, _)| directory.get(..end));
        above.chain([directory]).find_map(|path| Some(*self.0.get_key_value(path)?.0))
    }

    /// The warning if the file of an item does not fit beside these files. A directory of `inputs` may have the same file.
    pub fn clash(&self, item: &InputRequest, inputs: &Inputs) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let below = || {
            let directory = format!("{}/", item.path);
            let (next, _) = self.0.range::<str, _>((Included(&*directory), Unbounded)).next()?;
            next.starts_with(&directory).then_some(*next)
        };
        let other = match self.0.get_key_value(item.path.as_str()) {
            Some((path, given)) => inputs.differ(given, item).then_some(*path),
            None => self.file_instead_of(&item.path).or_else(below),
        };
        let (item, other) = (shown(&item.path), shown(other?));
        Some(format!(
            "the task of `{item}` will fail: its path collides with the input `{other}`; give that input another `to`"
        ))
    }
}
