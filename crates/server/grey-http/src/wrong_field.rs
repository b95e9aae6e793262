//! Finds the field at which a JSON document was refused. The parser gives only a line and a column.
//!
//! Tracking the path during the parse would slow down every request, and double the code for each type of request.

use std::fmt::Write;

/// Deeper values, and those below a longer key, are named by the value around them.
const MAX_DEPTH: usize = 16;
const MAX_KEY_BYTES: usize = 128;

/// The place of the parser in an open array or object.
#[derive(Clone, Copy)]
enum Place<'a> {
    Index(usize),
    /// `None` before the key of a member has been read.
    Key(Option<&'a [u8]>),
}

/// The path of the value that has the wrong type, range or name, as in `tasks[2].priority`.
pub(crate) fn wrong_field(document: &[u8], error: &serde_json::Error) -> Option<String> {
    let earlier_lines = error.line().checked_sub(1).filter(|_| error.is_data())?;
    let lines = document.split_inclusive(|byte| *byte == b'\n').take(earlier_lines);
    let read = document.get(..lines.map(<[u8]>::len).sum::<usize>() + error.column())?.trim_ascii_end();
    let mut places = open_places(read);
    // After a comma, the parser may have refused the element before it or the next one.
    if read.ends_with(b",") {
        places.pop();
    }
    let mut path = String::new();
    for place in places {
        match place {
            Place::Index(index) => write!(path, "[{index}]").ok()?,
            Place::Key(Some(key)) if key.len() <= MAX_KEY_BYTES => {
                let dot = if path.is_empty() { "" } else { "." };
                write!(path, "{dot}{}", String::from_utf8_lossy(key)).ok()?;
            }
            Place::Key(_) => break,
        }
    }
    Some(path).filter(|path| !path.is_empty())
}

/// The arrays and objects that are open after the start of a document, from the outermost one.
fn open_places(mut rest: &[u8]) -> Vec<Place<'_>> {
    let (mut places, mut depth) = ([Place::Key(None); MAX_DEPTH], 0_usize);
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        let innermost = depth.checked_sub(1).and_then(|last| places.get_mut(last));
        match (byte, innermost) {
            (b'"', innermost) => {
                let (text, after) = split_string(rest);
                rest = after;
                if let Some(Place::Key(key @ None)) = innermost {
                    *key = Some(text);
                }
            }
            (b',', Some(Place::Index(index))) => *index += 1,
            (b',', Some(Place::Key(key))) => *key = None,
            (b'[' | b'{', _) => {
                if let Some(place) = places.get_mut(depth) {
                    *place = if *byte == b'[' { Place::Index(0) } else { Place::Key(None) };
                }
                depth += 1;
            }
            (b']' | b'}', _) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    places.into_iter().take(depth).collect()
}

/// The text up to the closing quote of a string, and the bytes after that quote.
fn split_string(bytes: &[u8]) -> (&[u8], &[u8]) {
    let mut is_escaped = false;
    let mut parts = bytes.splitn(2, |byte| {
        let closes = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        closes
    });
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use grey_api::JobRequest;

    use super::*;
    use crate::objects::from_slice;

    fn field(document: &str) -> Option<String> {
        wrong_field(document.as_bytes(), &from_slice::<JobRequest>(document.as_bytes()).unwrap_err())
    }

    #[test]
    fn wrong_field_is_the_path_of_the_refused_value() {
        let first = r#"{"command": ["a \" ]}, \\", "é"], "env": {"A": "{"}}"#;
        for (second, expected) in [
            (r#"{"priority": 300, "name": "x"}"#, "tasks[1].priority"),
            (r#"{"name": "x", "priority": 300}"#, "tasks[1].priority"),
            (r#"{"command": "true"}"#, "tasks[1].command"),
            (r#"{"command": ["sleep", 5, "x"]}"#, "tasks[1].command[1]"),
            (r#"{"command": [["sleep"]]}"#, "tasks[1].command[0]"),
            (r#"{"command": ["sleep", [5]]}"#, "tasks[1].command"),
            (r#"{"env": {"A": "a", "N": 1}}"#, "tasks[1].env.N"),
            (r#"{"name": {"first": "x"}}"#, "tasks[1].name"),
            (r#"{"comand": ["true"]}"#, "tasks[1].comand"),
            ("null", "tasks[1]"),
        ] {
            let document = format!(r#"{{"name": "j", "tasks": [{first}, {second}, {first}]}}"#);
            assert_eq!(field(&document).as_deref(), Some(expected), "{second}");
            let on_lines = document.replace("}, {", "},\r\n\t{").replace(": ", ":\n  ");
            assert_eq!(field(&on_lines).as_deref(), Some(expected), "{on_lines}");
        }
    }

    #[test]
    fn wrong_field_is_absent_for_a_whole_document_and_leaves_out_a_long_key() {
        for document in ["[]", "5", r#"{"tasks": [{"name": "x"#, r#"{"tasks": [{"name" "x"}]}"#, ""] {
            assert_eq!(field(document), None, "{document}");
        }
        let long = format!(r#"{{"tasks": [{{"env": {{"{}": 1}}}}]}}"#, "k".repeat(MAX_KEY_BYTES + 1));
        assert_eq!(field(&long).as_deref(), Some("tasks[0].env"));
    }
}
