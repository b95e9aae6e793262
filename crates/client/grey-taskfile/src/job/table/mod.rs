//! Tables as people save them. A table gives the rows of its clean form, or it is refused with the cause.

mod ambiguity;
pub(super) mod json_lines;
mod layout;
pub(super) mod sheet;
#[cfg(test)]
mod tests;

use ambiguity::RowChecks;
use grey_document::problems::shown;
use grey_io::text::{self, Encoding, TextError};
use layout::Layout;
use sheet::{SAMPLE_ROWS, Sheet};

use super::mentions::Mentions;
use super::sweep::Rows;

/// The text of a table or of a list. `encoding` is the value of that key.
pub(super) fn decode(bytes: &[u8], encoding: Option<&str>) -> Result<String, String> {
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err("it is a workbook; save the sheet as `CSV UTF-8`".to_owned());
    }
    let Some(label) = encoding else {
        return text::decode(bytes).map_err(|error| match error {
            TextError::Malformed { encoding: "UTF-8", .. } => {
                format!("{error}, or name its `encoding` in `each`, such as \"windows-1252\"")
            }
            _ => error.to_string(),
        });
    };
    let Some(encoding) = Encoding::for_label_no_replacement(label.as_bytes()) else {
        return Err(format!(
            "the encoding `{}` is unknown; write a name such as \"windows-1252\", \"windows-1251\" or \"shift_jis\"",
            shown(label)
        ));
    };
    // Text in another encoding is hardly ever valid UTF-8 by chance, so the file has been saved again.
    let is_utf8 = !bytes.is_ascii() && text::without_mark(bytes) == bytes && str::from_utf8(bytes).is_ok();
    if is_utf8 && encoding.name() != "UTF-8" {
        return Err(format!("it is UTF-8 text, and not `{}`; remove the key `encoding`", shown(label)));
    }
    text::decode_as(bytes, encoding).map_err(|error| error.to_string())
}

/// The separator that the value of its key names.
fn named_separator(name: &str) -> Result<u8, String> {
    match name.as_bytes() {
        b"tab" | br"\t" => Ok(b'\t'),
        [separator] if !b"\"\n\r\0".contains(separator) => Ok(*separator),
        _ => Err(format!(
            "`{}` is no separator; write 1 character of ASCII, such as \";\", or \"tab\"",
            shown(name)
        )),
    }
}

/// The rows of a table, with their values as they are written. `separator` is the value of that key.
///
/// # Errors
/// The first problem of the table.
pub(super) fn rows(text: &str, separator: Option<&str>, mentions: &Mentions) -> Result<Rows, String> {
    if text.contains('\0') {
        return Err("it contains a NUL byte, so it is not a table; save the sheet as `CSV UTF-8`".to_owned());
    }
    if text.trim_start().starts_with("```") {
        return Err("it begins with a Markdown fence; remove the lines with ```".to_owned());
    }
    let text = text.replace("\r\n", "\n");
    let (text, in_file) = sheet::without_separator_line(&text);
    let separator = separator.map(named_separator).transpose()?.or(in_file);
    let layout = Layout::of(text, separator, mentions)?;
    let Some(sheet) = Sheet::new(text, layout.separator, layout.titles)? else { return Ok(Rows::default()) };
    let mut rows = sheet.without_rows()?;
    let first_rows: Vec<_> = sheet.data().take(SAMPLE_ROWS).collect();
    if !layout.is_mentioned {
        ambiguity::check_header(&sheet, &first_rows)?;
    }
    let checks = RowChecks::new(&sheet, &first_rows, mentions);
    for row in sheet.data() {
        checks.check(&row)?;
        sheet.add(&row, &mut rows)?;
    }
    Ok(rows)
}
