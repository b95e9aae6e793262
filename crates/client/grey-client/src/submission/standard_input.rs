//! Standard input of `grey submit -`: one task per line, or a task file.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Cursor, Read};

use grey_taskfile::{Format, MAX_FILE_BYTES, PipedFile, of_other_system};
use serde::de::IgnoredAny;

use crate::error::Error;
use crate::files::reading::as_utf8;

/// The most bytes up to the end of the first line that is neither blank nor a comment. The longest task has as many.
const MAX_HEAD_BYTES: usize = 1024 * 1024;

pub enum StandardInput {
    TaskFile(PipedFile),
    Lines(Box<dyn Read + Send>),
}

/// The kind of a text, as far as a line shows it.
#[derive(Debug, PartialEq, Eq)]
enum Sign {
    /// It is blank, or a comment.
    None,
    TaskFile(Format),
    /// It begins a JSON object that goes on in the next line.
    BegunObject,
    /// It belongs to a script of Slurm or a job of Nomad.
    OtherSystem,
    /// It is a task, or wrong. The error of the line says more than that of a whole file.
    Task,
}

fn has_tasks(json: &str) -> Result<bool, serde_json::Error> {
    serde_json::from_str::<BTreeMap<String, IgnoredAny>>(json).map(|keys| keys.contains_key("task"))
}

/// Whether a line of an invalid document begins with the key `task`. The error of a file names the wrong line.
fn has_tasks_line(json: &str) -> bool {
    json.lines().any(|line| line.trim_start().starts_with("\"task\":"))
}

fn sign_of(line: &str) -> Sign {
    let line = line.trim();
    if line.starts_with("#SBATCH") || line.starts_with("job \"") {
        return Sign::OtherSystem;
    }
    if line.is_empty() || line.starts_with('#') {
        return Sign::None;
    }
    if line.starts_with('{') {
        return match has_tasks(line) {
            Ok(true) => Sign::TaskFile(Format::Json),
            Err(error) if error.is_eof() => Sign::BegunObject,
            _ => Sign::Task,
        };
    }
    let is_key = |character: char| character.is_alphanumeric() || "_-.\"'".contains(character);
    let rest = line.trim_start_matches(is_key);
    let is_header =
        line.trim_start_matches(['[', ' ']).starts_with(char::is_alphabetic) && line.contains(']');
    if (line.starts_with('[') && is_header) || (rest.len() < line.len() && rest.trim_start().starts_with('='))
    {
        return Sign::TaskFile(Format::Toml);
    }
    let is_yaml_key =
        rest.len() < line.len() && (rest.trim_start() == ":" || rest.trim_start().starts_with(": "));
    if is_yaml_key || line.starts_with("---") || line.starts_with("%YAML") {
        return Sign::TaskFile(Format::Yaml);
    }
    Sign::Task
}

/// Identifies the kind of a text. Reads a task file whole, and other texts only up to the line that shows their kind.
fn identify(reader: impl Read + Send + 'static) -> io::Result<Result<StandardInput, Error>> {
    let mut reader = BufReader::new(as_utf8(reader)?);
    let mut text = Vec::new();
    let sign = loop {
        let from = text.len();
        let most = (MAX_HEAD_BYTES - from) as u64;
        if reader.by_ref().take(most).read_until(b'\n', &mut text)? == 0 {
            break Sign::None;
        }
        match sign_of(&String::from_utf8_lossy(text.get(from..).unwrap_or_default())) {
            Sign::None => {}
            sign => break sign,
        }
    };
    if !matches!(sign, Sign::None | Sign::Task) {
        reader.by_ref().take(MAX_FILE_BYTES + 1).read_to_end(&mut text)?;
    }
    if sign == Sign::OtherSystem
        && let Some(error) = core::str::from_utf8(&text).ok().and_then(of_other_system)
    {
        return Ok(Err(error.into()));
    }
    let is_whole = text.len() as u64 <= MAX_FILE_BYTES;
    let format = match sign {
        Sign::TaskFile(format) => Some(format),
        Sign::BegunObject if is_whole => {
            let is_file = core::str::from_utf8(&text)
                .is_ok_and(|text| has_tasks(text).unwrap_or_else(|_| has_tasks_line(text)));
            is_file.then_some(Format::Json)
        }
        _ => None,
    };
    let Some(format) = format else {
        return Ok(Ok(StandardInput::Lines(Box::new(Cursor::new(text).chain(reader)))));
    };
    if !is_whole {
        let message = format!("the task file on standard input is larger than {MAX_FILE_BYTES} bytes");
        return Ok(Err(Error::usage(message)));
    }
    Ok(match String::from_utf8(text) {
        Ok(text) => Ok(StandardInput::TaskFile(PipedFile { format, text })),
        Err(_) => Err(Error::usage("standard input is not UTF-8 text")),
    })
}

impl StandardInput {
    /// Reads standard input as far as its kind demands.
    ///
    /// # Errors
    /// It cannot be read, or is too large for a task file.
    pub fn read() -> Result<StandardInput, Error> {
        identify(io::stdin()).map_err(|error| Error::io("read", "standard input", &error))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format(text: &str) -> Option<Format> {
        match identify(Cursor::new(text.as_bytes().to_vec())).unwrap().unwrap() {
            StandardInput::TaskFile(file) => {
                assert_eq!(file.text, text, "no byte is lost");
                Some(file.format)
            }
            StandardInput::Lines(mut lines) => {
                let mut found = String::new();
                lines.read_to_string(&mut found).unwrap();
                assert_eq!(found, text, "no byte is lost");
                None
            }
        }
    }

    #[test]
    fn kind_of_standard_input_follows_its_first_line() {
        for text in [
            "version = 1\n[[task]]\ncommand = [\"true\"]\n",
            "\n# a job\r\n[[task]]\r\ncommand = [\"true\"]\r\n",
            "[defaults]\ncpu = 1\n",
            "[[ task ]]\n",
            "\"name\"=\"a\"\n",
        ] {
            assert_eq!(format(text), Some(Format::Toml), "{text}");
        }
        for text in [
            "version: 1\ntask:\n- command: [a]\n",
            "---\nname: a\n",
            "version : 1\n",
            "task:\n  - command: [a]\n",
        ] {
            assert_eq!(format(text), Some(Format::Yaml), "{text}");
        }
        for text in [
            "{\"version\":1,\"task\":[{\"command\":[\"true\"]}]}",
            "{\n  \"task\": [{\"command\": [\"true\"]}]\n}\n",
            "{\n  \"task\": [{\"command\": [\"true\"]},]\n}\n",
        ] {
            assert_eq!(format(text), Some(Format::Json), "{text}");
        }
        for text in [
            "",
            "\n\n",
            "{\"command\":[\"true\"]}\n{\"command\":[\"task\"]}\n",
            "{\n  \"command\": [\"true\"]\n}\n",
            "{\"command\":[\"true\"],}\n",
            "[{\"command\":[\"true\"]}]\n",
            "./run --all\n",
            "echo a=b c: d\n",
        ] {
            assert_eq!(format(text), None, "{text}");
        }
    }

    #[test]
    fn script_of_other_system_is_named() {
        for (text, system) in [
            ("#!/bin/bash\n#SBATCH --mem=1G\n./fit\n", "Slurm"),
            ("job \"a\" {\n  group \"g\" {\n  }\n}\n", "Nomad"),
        ] {
            let Err(error) = identify(Cursor::new(text.as_bytes())).unwrap() else { panic!("{system}") };
            assert!(error.message.contains(system), "{}", error.message);
        }
    }

    #[test]
    fn standard_input_beyond_limits_is_no_task_file() {
        let begun = "{\n".to_owned() + &" ".repeat(usize::try_from(MAX_FILE_BYTES).unwrap());
        assert_eq!(format(&begun), None);
        assert_eq!(format(&"# long\n".repeat(MAX_HEAD_BYTES / 7 + 2)), None);
        let long = "version = 1\n#".to_owned() + &" ".repeat(usize::try_from(MAX_FILE_BYTES).unwrap());
        let Err(error) = identify(Cursor::new(long.into_bytes())).unwrap() else { panic!("it was read") };
        assert!(error.message.contains("16777216 bytes"), "{}", error.message);
    }
}
