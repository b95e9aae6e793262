//! The messages of PMI. In version 1, each is a line such as `cmd=get key=a`. In version 2, a length of 6 characters
//! precedes `cmd=kvs-get;key=a;`.

use super::Fault;

/// The most bytes of a request. Libraries send little more than 1 KiB.
pub const MAX_REQUEST_BYTES: usize = 16 * 1024;
const LENGTH_BYTES: usize = 6;

pub(super) struct Request {
    is_line: bool,
    fields: Vec<(String, String)>,
}

fn of_line(line: &str) -> Vec<&str> {
    // These come last, and may have spaces.
    let last = [" value=", " message="].iter().filter_map(|name| line.find(name)).min();
    let (words, last) = last.and_then(|start| line.split_at_checked(start)).unwrap_or((line, ""));
    words.split(' ').chain([last.trim_start()]).collect()
}

/// A doubled `;` belongs to a value. It stays doubled, because values only return to clients.
fn of_frame(frame: &str) -> Vec<&str> {
    let (mut fields, mut start) = (Vec::new(), 0);
    let mut separators = frame.match_indices(';').map(|(position, _)| position).peekable();
    while let Some(end) = separators.next() {
        if separators.next_if_eq(&(end + 1)).is_none() {
            fields.extend(frame.get(start..end));
            start = end + 1;
        }
    }
    fields
}

impl Request {
    /// Removes the first request from `unread`, once it is complete.
    pub(super) fn take(unread: &mut Vec<u8>) -> Result<Option<Request>, Fault> {
        let is_line = unread.first().is_some_and(u8::is_ascii_alphabetic);
        let (start, end) = if is_line {
            (0, unread.iter().position(|byte| *byte == b'\n').unwrap_or(unread.len()) + 1)
        } else {
            let Some(digits) = unread.get(..LENGTH_BYTES) else { return Ok(None) };
            let length = String::from_utf8_lossy(digits).trim().parse::<usize>();
            (LENGTH_BYTES, LENGTH_BYTES + length.map_err(|_| Fault::Invalid("it has no length"))?)
        };
        if end > MAX_REQUEST_BYTES {
            return Err(Fault::TooLong);
        }
        let Some(bytes) = unread.get(start..end) else { return Ok(None) };
        let text = std::str::from_utf8(bytes).map_err(|_| Fault::Invalid("it is not UTF-8"))?;
        let fields = if is_line { of_line(text.trim_end_matches('\n')) } else { of_frame(text) };
        let fields = fields.into_iter().filter_map(|field| field.split_once('='));
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        unread.drain(..end);
        Ok(Some(Request { is_line, fields }))
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn command(&self) -> &str {
        self.field("cmd").or(self.field("mcmd")).unwrap_or_default()
    }

    /// The response with a return code, in the format of the request.
    fn response(&self, code: &str, fields: &[(&str, &str)]) -> Vec<u8> {
        let name = match self.command() {
            command if !self.is_line => format!("{command}-response"),
            "init" => "response_to_init".to_owned(),
            "barrier_in" => "barrier_out".to_owned(),
            "finalize" => "finalize_ack".to_owned(),
            command => command.strip_prefix("get_").map_or(format!("{command}_result"), str::to_owned),
        };
        let thread = self.field("thrid").map(|id| ("thrid", id));
        let all = [("cmd", name.as_str())]
            .into_iter()
            .chain(thread)
            .chain([("rc", code)])
            .chain(fields.iter().copied());
        let all: Vec<String> = all.map(|(name, value)| format!("{name}={value}")).collect();
        if self.is_line {
            return (all.join(" ") + "\n").into_bytes();
        }
        let frame = all.join(";") + ";";
        format!("{:<LENGTH_BYTES$}{frame}", frame.len()).into_bytes()
    }

    pub(super) fn success(&self, fields: &[(&str, &str)]) -> Vec<u8> {
        self.response("0", fields)
    }

    /// The response to a request for a value.
    pub(super) fn found(&self, value: Option<&str>) -> Vec<u8> {
        match (value, self.is_line) {
            (Some(value), true) => self.success(&[("value", value)]),
            (None, true) => self.response("1", &[("msg", "key_not_found")]),
            (Some(value), false) => self.success(&[("found", "TRUE"), ("value", value)]),
            (None, false) => self.success(&[("found", "FALSE")]),
        }
    }
}
