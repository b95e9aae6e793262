//! The names of objects in S3.

use std::fmt;
use std::path::Path;

/// The scheme of objects.
pub const SCHEME: &str = "s3://";

/// An object, or all objects whose keys begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    pub bucket: String,
    /// Empty for the whole bucket. A prefix ends with `/`.
    pub key: String,
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{SCHEME}{}/{}", self.bucket, self.key)
    }
}

/// Whether a path is meant as that of an object, also if it is misspelt or has the scheme of another service.
pub fn is_object(path: &str) -> bool {
    let is_scheme =
        |scheme: &str| scheme.len() > 1 && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric());
    path.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("s3:"))
        || path.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme))
}

/// A text that is meant as the name of an object, and is none.
#[derive(Debug, thiserror::Error)]
#[error("`{text}` is not the name of an object: {reason}")]
pub struct InvalidLocation {
    text: String,
    reason: &'static str,
}

impl InvalidLocation {
    /// The form to write instead.
    pub fn hint(&self) -> &'static str {
        "an object is s3://BUCKET/KEY, and all objects below a prefix are s3://BUCKET/PREFIX/"
    }
}

fn wrong(text: &str, reason: &'static str) -> InvalidLocation {
    InvalidLocation { text: text.to_owned(), reason }
}

impl Location {
    /// The location that a path names; `None` for a local path.
    pub fn of(path: &Path) -> Result<Option<Location>, InvalidLocation> {
        let Some(text) = path.to_str() else { return Ok(None) };
        let Some(rest) = text.strip_prefix(SCHEME) else {
            return match is_object(text) && !path.exists() {
                true => Err(wrong(
                    text,
                    "it must begin with `s3://`, in lower case; Grey supports no other service",
                )),
                false => Ok(None),
            };
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if bucket.is_empty() || !bucket.bytes().all(is_plain) {
            return Err(wrong(text, "a bucket's name has letters, digits, `-`, `_` and `.`"));
        }
        let segments = key.strip_suffix('/').unwrap_or(key);
        if !key.is_empty() && segments.split('/').any(|part| ["", ".", ".."].contains(&part)) {
            return Err(wrong(text, "a key has no empty, `.` or `..` parts"));
        }
        Ok(Some(Location { bucket: bucket.to_owned(), key: key.to_owned() }))
    }

    /// Whether it means all objects below a prefix.
    pub fn is_prefix(&self) -> bool {
        self.key.is_empty() || self.key.ends_with('/')
    }

    /// The last part of the key, or the bucket.
    pub fn name(&self) -> &str {
        let name = self.key.trim_end_matches('/').rsplit('/').next();
        name.filter(|name| !name.is_empty()).unwrap_or(&self.bucket)
    }

    /// A location below this prefix.
    pub fn below(&self, name: &str) -> Location {
        let separator = if self.is_prefix() { "" } else { "/" };
        Location { bucket: self.bucket.clone(), key: format!("{}{separator}{name}", self.key) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_of_objects_and_prefixes_has_bucket_key_and_name() {
        for (text, bucket, key, name) in [
            ("s3://b/k", "b", "k", "k"),
            ("s3://b-1.x/a/b.csv", "b-1.x", "a/b.csv", "b.csv"),
            ("s3://b/a/p/", "b", "a/p/", "p"),
            ("s3://b/", "b", "", "b"),
            ("s3://b", "b", "", "b"),
        ] {
            let found = Location::of(Path::new(text)).unwrap().unwrap();
            assert_eq!(
                (found.bucket.as_str(), found.key.as_str(), found.name()),
                (bucket, key, name),
                "{text}"
            );
        }
        let prefix = Location::of(Path::new("s3://b/p")).unwrap().unwrap();
        assert_eq!(prefix.below("t1").below("stdout").to_string(), "s3://b/p/t1/stdout");
    }

    #[test]
    fn misspelt_location_is_refused_with_the_right_form() {
        for text in [
            "S3://b/k",
            "s3:/b/k",
            "s3:b/k",
            "s3://",
            "s3:///k",
            "s3://b c/k",
            "s3://b//k",
            "s3://b/../k",
            "gs://b/k",
            "https://example.com/x",
        ] {
            let error = Location::of(Path::new(text)).unwrap_err();
            assert!(error.hint().contains("s3://BUCKET/KEY"), "{text}");
        }
        for text in ["data.csv", "./s3/x", "s3", "C://x", "./gs://x"] {
            assert_eq!(Location::of(Path::new(text)).unwrap(), None, "{text}");
        }
    }
}
