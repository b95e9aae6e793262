//! Settings for the place of content.

use std::path::Path;

use grey_taskfile::document::Section;
use grey_taskfile::inputs::Location;

/// Reads the table `[content]`; without it, the servers' disks have the content.
pub(super) fn store(mut section: Section<'_>) -> Option<Location> {
    if !section.exists() {
        return None;
    }
    let store = section.required("store", "\"s3://grey/content\"", |text| {
        let location = Location::of(Path::new(text)).ok().flatten();
        let location = location.ok_or("it must be s3://BUCKET or s3://BUCKET/PREFIX; without the key, the servers' disks have the content")?;
        Ok(Location { key: location.key.trim_end_matches('/').to_owned(), ..location })
    });
    section.end();
    store
}
