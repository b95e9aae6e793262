//! The names of data sets in requests, task files and labels.

use core::fmt;
use core::str::FromStr;
use std::collections::BTreeMap;

use grey_core::{check_data_name, limits};

/// The start of an input that names a data set.
pub const DATA_PREFIX: &str = "data:";
/// The start of a label that names a data set of its job. The value has the versions, separated by spaces.
pub const DATA_LABEL_PREFIX: &str = "grey.data.";

const _: () = assert!(DATA_LABEL_PREFIX.len() + limits::DATA_NAME_BYTES <= limits::NAME_BYTES);

/// A data set, as in `mnist`, or one of its versions, as in `mnist@3`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataName {
    pub name: String,
    /// `None` stands for the latest one.
    pub version: Option<u32>,
}

/// The reason why a text names no data set.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDataName {
    #[error(
        "`{0}` is not the name of a data set; write a letter or digit, and then letters, digits, `_`, `.` and `-`, \
         up to {max} in all",
        max = limits::DATA_NAME_BYTES
    )]
    Name(String),
    #[error("`{0}` is not a version of a data set; write a number from 1, as in mnist@3")]
    Version(String),
}

fn shown(text: &str) -> String {
    String::from_iter(text.chars().take(limits::NAME_BYTES).flat_map(char::escape_debug))
}

impl FromStr for DataName {
    type Err = InvalidDataName;

    fn from_str(text: &str) -> Result<DataName, InvalidDataName> {
        let (name, version) = match text.split_once('@') {
            Some((name, version)) => (name, Some(version)),
            None => (text, None),
        };
        if check_data_name(name).is_err() {
            return Err(InvalidDataName::Name(shown(name)));
        }
        let name = name.to_owned();
        let Some(version) = version else { return Ok(DataName { name, version: None }) };
        match version.parse::<u32>() {
            Ok(number) if number > 0 && number.to_string() == version => {
                Ok(DataName { name, version: Some(number) })
            }
            _ => Err(InvalidDataName::Version(shown(version))),
        }
    }
}

impl fmt::Display for DataName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.version {
            Some(version) => write!(formatter, "{}@{version}", self.name),
            None => formatter.write_str(&self.name),
        }
    }
}

impl DataName {
    /// The versions that the labels of a job name. Anybody can set a label, so wrong ones are left out.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Vec<DataName> {
        let mut found = Vec::new();
        for (key, versions) in labels {
            let Some(name) = key.strip_prefix(DATA_LABEL_PREFIX) else { continue };
            found.extend(versions.split(' ').flat_map(|version| format!("{name}@{version}").parse()));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_name_has_one_spelling() {
        for text in ["mnist", "a.b-c_1@42"] {
            assert_eq!(text.parse::<DataName>().map(|name| name.to_string()).as_deref(), Ok(text));
        }
        for text in ["", "@1", "a/b", ".a", "a b", &"a".repeat(limits::DATA_NAME_BYTES + 1)] {
            assert!(matches!(text.parse::<DataName>(), Err(InvalidDataName::Name(_))), "{text}");
        }
        for text in ["a@", "a@0", "a@01", "a@+1", "a@v1", "a@1@2", "a@4294967296"] {
            assert!(matches!(text.parse::<DataName>(), Err(InvalidDataName::Version(_))), "{text}");
        }
    }
}
