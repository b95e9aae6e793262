//! Settings for secrets of tenants.

use std::path::PathBuf;

use grey_document::Section;

use super::directory;

/// Reads the table `[secrets]`.
pub(super) fn key_file(mut section: Section<'_>) -> Option<PathBuf> {
    let key_file = section.parsed("key_file", directory);
    if section.exists() {
        section.end();
    }
    key_file
}
