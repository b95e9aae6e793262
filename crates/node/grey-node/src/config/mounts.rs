//! Directories of a worker that tasks may name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_core::{DeclaredMount, is_mount_name, limits};
use grey_document::Section;

use super::directory;

/// The most directories of a worker. They share its labels with those of the operator.
const MAX_MOUNTS: usize = limits::MOUNTS;
/// The longest name of a tenant, in bytes.
const MAX_TENANT_BYTES: usize = 63;

/// A directory of a worker, by the name that tasks use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountConfig {
    pub name: String,
    pub path: PathBuf,
    /// Whether tasks may write to it, if they ask for that.
    pub writable: bool,
    /// The tenants whose tasks may use it; `None` for all.
    pub tenants: Option<Vec<String>>,
}

/// Reads `[worker.mounts]`. A directory that shows Grey's own data is refused.
pub(super) fn mounts(mut section: Section<'_>, data_dirs: &[Option<&Path>]) -> Vec<MountConfig> {
    let mut found = Vec::new();
    for (name, mut table) in section.tables("a table such as { path = \"/data\" }") {
        if !is_mount_name(&name) {
            let problem = "a name has 1 to 32 lower-case letters, digits, `-` and `_`";
            table.wrong_itself(problem);
        }
        let path = table.required("path", "\"/data\"", directory);
        let has_tenants = table.has("tenants");
        let tenants = table.list("tenants", tenant);
        let writable = table.flag("writable").unwrap_or(false);
        if let Some(path) = &path
            && let Some(data_dir) = data_dirs
                .iter()
                .flatten()
                .find(|data_dir| data_dir.starts_with(path) || path.starts_with(data_dir))
        {
            table.wrong(
                "path",
                format!("it would expose Grey's own data in {}; name another directory", data_dir.display()),
            );
        }
        table.end();
        found.extend(path.map(|path| MountConfig {
            name,
            path,
            writable,
            tenants: has_tenants.then_some(tenants),
        }));
    }
    if found.len() > MAX_MOUNTS {
        section.wrong_itself(format!("it has {} directories; the limit is {MAX_MOUNTS}", found.len()));
    }
    found
}

/// The labels with all directories, to check them at the start.
pub fn all_labels(configs: &[MountConfig], own: &[(String, String)]) -> Vec<(String, String)> {
    let declared = configs.iter().map(|config| DeclaredMount {
        name: config.name.clone(),
        writable: config.writable,
        tenants: config.tenants.clone(),
    });
    let labels = declared.flat_map(|declared| declared.labels());
    own.iter().cloned().chain(labels).collect::<BTreeMap<_, _>>().into_iter().collect()
}

pub(super) fn tenant(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=MAX_TENANT_BYTES).contains(&text.len()) && text.bytes().all(is_plain) {
        return Ok(text.to_owned());
    }
    Err("a tenant's name has 1 to 63 lower-case letters, digits and hyphens".to_owned())
}
