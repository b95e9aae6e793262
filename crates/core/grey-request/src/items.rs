//! The items of arrays, as the lines of their lists have them.

use grey_api::{InputRequest, TaskRequest};
use grey_core::{BlobReference, InputFile, limits, validate};
use grey_proof::provenance::{Item, ListedEntry, ListedKind};
use grey_proof::{DIRECTORY_MARK, Digest};

/// The variable with the position of a task in its array.
pub const INDEX_VARIABLE: &str = grey_variables::INDEX;

/// The longest line of a list. The longest item fits even if JSON escapes each of its bytes.
pub const MAX_ITEM_LINE_BYTES: usize = 8 * limits::COMMAND_BYTES;

/// Whether the command or a variable of a task names its index.
pub fn names_index(task: &TaskRequest) -> bool {
    task.command
        .iter()
        .chain(task.env.keys())
        .chain(task.env.values())
        .any(|text| text.contains(INDEX_VARIABLE))
}

/// One line of a list.
enum Line {
    Text(String),
    File(InputRequest),
}

/// The item of one task.
pub struct ListedItem {
    /// The value of `GREY_ITEM`: the text, or the file's path.
    pub text: String,
    /// The file, where the item is one.
    pub file: Option<InputFile>,
}

/// The item of one line. The error reads as the end of a sentence about the line.
pub fn parse_item(line: &[u8]) -> Result<ListedItem, String> {
    if line.len() > MAX_ITEM_LINE_BYTES {
        return Err(format!("is longer than {} bytes", limits::COMMAND_BYTES));
    }
    // An untagged enum would first build every value of the line.
    let line = match line.trim_ascii_start().first() {
        Some(b'"') => serde_json::from_slice(line).map(Line::Text),
        _ => serde_json::from_slice(line).map(Line::File),
    };
    let line =
        line.map_err(|_| "is neither a JSON string nor a file with path, digest and size_bytes".to_owned())?;
    let item = match line {
        Line::Text(text) => ListedItem { text, file: None },
        Line::File(request) => {
            validate::input_path(&request.path).map_err(|error| error.to_string())?;
            let digest = request.digest.parse().map_err(|_| "has an invalid digest".to_owned())?;
            let blob = BlobReference { digest, size_bytes: request.size_bytes };
            let file = InputFile { path: request.path.clone(), blob, executable: request.executable };
            ListedItem { text: request.path, file: Some(file) }
        }
    };
    match &item {
        item if item.text.contains('\0') => Err("contains a NUL byte".to_owned()),
        item if item.text.len() > limits::COMMAND_BYTES => {
            Err(format!("is longer than {} bytes", limits::COMMAND_BYTES))
        }
        _ => Ok(item),
    }
}

/// An output file whose path no input can have. An array over it gets no items at all.
#[derive(Debug, thiserror::Error)]
#[error("the path of an output file cannot be that of an input")]
pub struct UnusablePath;

impl ListedItem {
    /// The item that an output file becomes; `None` for the mark of an empty directory. The leader, the dry run and the
    /// verifier must agree on this.
    pub fn of_output(
        path: &[u8],
        executable: bool,
        digest: Digest,
        size_bytes: u64,
    ) -> Result<Option<ListedItem>, UnusablePath> {
        let path = core::str::from_utf8(path)
            .ok()
            .filter(|path| validate::input_path(path).is_ok())
            .ok_or(UnusablePath)?;
        if path.rsplit('/').next() == Some(DIRECTORY_MARK) {
            return Ok(None);
        }
        let file =
            InputFile { path: path.to_owned(), blob: BlobReference { digest, size_bytes }, executable };
        Ok(Some(ListedItem { text: path.to_owned(), file: Some(file) }))
    }

    /// The same for an entry of a result that is stored as a directory. Only files become items.
    pub fn of_entry(entry: &ListedEntry) -> Result<Option<ListedItem>, UnusablePath> {
        match entry.kind {
            ListedKind::File { executable, size_bytes, digest } => {
                ListedItem::of_output(entry.path.as_bytes(), executable, digest, size_bytes)
            }
            ListedKind::Directory | ListedKind::Link(_) => Ok(None),
        }
    }

    /// The item of a task of a range.
    pub fn number(first: i64, index: u32) -> ListedItem {
        ListedItem { text: first.saturating_add(index.into()).to_string(), file: None }
    }

    /// The item as a task gets it. One that follows another item by item does not get the file.
    #[must_use]
    pub fn for_task(self, spec: &grey_core::TaskSpec) -> ListedItem {
        ListedItem { file: self.file.filter(|_| !spec.follows_by_item()), ..self }
    }

    /// The item as a manifest has it.
    pub fn manifest_entry(&self) -> Item {
        Item { text: self.text.clone(), file: self.file.as_ref().map(InputFile::manifest_entry) }
    }
}
