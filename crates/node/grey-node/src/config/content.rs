//! Settings for the place of content.

use std::path::Path;

use grey_document::{Location, Section};

/// A service of a cloud that gives a server the keys of its bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyProvider {
    WebIdentity,
    Container,
    Instance,
}

impl KeyProvider {
    pub(crate) fn name(self) -> &'static str {
        match self {
            KeyProvider::WebIdentity => "web-identity",
            KeyProvider::Container => "container",
            KeyProvider::Instance => "instance",
        }
    }

    fn named(name: &str) -> Result<Option<KeyProvider>, String> {
        let all = [KeyProvider::WebIdentity, KeyProvider::Container, KeyProvider::Instance];
        match all.into_iter().find(|provider| provider.name() == name) {
            None if name != "keys" => Err("it must be keys, web-identity, container or instance".to_owned()),
            found => Ok(found),
        }
    }
}

/// Reads the table `[content]`; without it, the servers' disks have the content.
pub(super) fn store(mut section: Section<'_>) -> (Option<Location>, Option<KeyProvider>) {
    if !section.exists() {
        return (None, None);
    }
    let store = section.required("store", "\"s3://grey/content\"", |text| {
        let location = Location::of(Path::new(text)).ok().flatten();
        let location = location.ok_or(
            "it must be s3://BUCKET or s3://BUCKET/PREFIX; leave it out to keep files on the servers' disks",
        )?;
        Ok(Location { key: location.key.trim_end_matches('/').to_owned(), ..location })
    });
    let provider = section.parsed("credentials", KeyProvider::named).flatten();
    section.end();
    (store, provider)
}
