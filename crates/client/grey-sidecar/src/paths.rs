//! Paths in requests and answers. JSON has no text that is not UTF-8, so such a path is a list of its bytes.

use std::path::{Path, PathBuf};

use grey_client::system::{bytes_of, path_of};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Value as Json, json};

pub fn written(path: &Path) -> Json {
    path.to_str().map_or_else(|| json!(bytes_of(path)), Json::from)
}

/// For `deserialize_with`.
pub fn read<'de, D: Deserializer<'de>>(from: D) -> Result<PathBuf, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Written {
        Text(PathBuf),
        Bytes(Vec<u8>),
    }
    match Written::deserialize(from)? {
        Written::Text(path) => Ok(path),
        Written::Bytes(bytes) => path_of(bytes).ok_or_else(|| D::Error::custom("a path is not valid here")),
    }
}
