//! One person's defaults and decisions for a project. They may grant what a shared file must not, such as credentials, so
//! the file counts only if it cannot have come with the project.

use std::path::Path;

use grey_document::syntax::Format;
use grey_document::{problems, syntax};
use grey_files::{PERSONAL_FILE, Tracked, is_work_tree, portable};
use grey_inputs::{Error, read_bounded};
use grey_io::text;
use serde::Deserialize;

use crate::keys::options::Options;
use crate::keys::reader::Reader;
use crate::keys::tables::PERSONAL;

const MAX_BYTES: u64 = 1 << 20;

/// The content of the file. The default stands for a project without one.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Personal {
    directory: Option<String>,
    pub secret_variables: Vec<String>,
    pub copied_links: Vec<String>,
    pub links_in_place: Vec<String>,
    pub accepted: Vec<String>,
    pub declined: Vec<String>,
    pub(super) defaults: Options,
}

impl Personal {
    /// Reads the file of the project whose real path is `root`.
    ///
    /// # Errors
    /// It has problems, or may be somebody else's.
    pub fn read(root: &Path) -> Result<Personal, Error> {
        let path = root.join(PERSONAL_FILE);
        let Ok(facts) = path.symlink_metadata() else { return Ok(Personal::default()) };
        let refused = |reason: &str| Error::usage(format!("{} {reason}", path.display()));
        if !facts.is_file() {
            return Err(refused("must be a regular file, and no symlink"));
        }
        let personal = Personal::parse(&path)?;
        let Some(work_tree) = root.ancestors().find(|above| is_work_tree(above)) else {
            if personal.directory.as_deref().map(Path::new) == Some(root) {
                return Ok(personal);
            }
            let line = format!("directory = {}", serde_json::Value::from(root.to_string_lossy()));
            return Err(refused("may have come with the project")
                .hint(format!("if it is yours, begin it with the line {line}; otherwise remove it")));
        };
        let inner_path = portable(path.strip_prefix(work_tree).unwrap_or(&path));
        if Tracked::of(work_tree)?.has(&inner_path) {
            return Err(refused("is for one person, but Git tracks it").hint(format!(
                "if it is yours, run `git rm --cached {PERSONAL_FILE}`; otherwise `git rm` it"
            )));
        }
        Ok(personal)
    }

    fn parse(path: &Path) -> Result<Personal, Error> {
        let wrong = |reason: String| Error::usage(format!("{}: {reason}", path.display()));
        let text = text::decode(read_bounded(path, MAX_BYTES)?).map_err(|error| wrong(error.to_string()))?;
        let text = &text.replace("\r\n", "\n");
        let document =
            syntax::parse(Format::Toml, text).map_err(|found| problems::error(path, text, found, 0))?;
        let mut reader = Reader::new(Format::Toml, &document);
        let read = reader.table(&document, &PERSONAL);
        reader.problems.into_result(path, text)?;
        let personal: Personal =
            serde_json::from_value(read.unwrap_or_default()).map_err(|error| wrong(error.to_string()))?;
        if personal.defaults.contains_key("project") || personal.defaults.contains_key("trees") {
            return Err(wrong("`project` and `trees` need a flag or a task file".to_owned()));
        }
        Ok(personal)
    }
}
