//! Reads keys of a task that come as an object, and not from a file.

use grey_document::syntax::{self, Format, Value};
use grey_inputs::Error;
use serde_json::Value as Json;

use crate::keys::options::Options;
use crate::keys::reader::Reader;
use crate::keys::tables::TASK;

/// The keys as the reader returns them, or all problems of their values.
pub(super) fn read(keys: &Json) -> Result<Options, Error> {
    let text = keys.to_string();
    let unreadable = || Error::usage("the options are not a table of keys and values");
    let document = syntax::parse(Format::Json, &text).map_err(|_| unreadable())?;
    let Value::Table(entries) = &document.value else { return Err(unreadable()) };
    // `key = value` is how Python writes an option, too.
    let mut reader = Reader::new(Format::Toml, &document);
    let mut options = Options::new();
    for (key, node) in entries {
        let name = &*key.name;
        let field = TASK.field(name).ok_or_else(|| Error::usage(format!("there is no option `{name}`")))?;
        options.extend(reader.read_key(name, node, &field.shape).map(|value| (name.to_owned(), value)));
    }
    reader.problems.into_message().map_err(Error::usage)?;
    Ok(options)
}
