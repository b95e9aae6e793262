//! The keys with which servers encrypt the secrets of tenants. No backup has them, so the user's machine keeps each one
//! beside the root key. Otherwise, the loss of the only server would be the loss of all secrets.

use std::collections::BTreeSet;
use std::path::Path;

use grey_client::connection::contexts::write_private;
use grey_client::error::Error;
use grey_proof::Digest;

/// The name of the present key in a server's data directory. The names of all other keys begin with it.
pub(crate) const KEY_FILE: &str = "secrets.key";
const MAX_KEY_BYTES: u64 = 256;
/// How many digits of a key's digest tell its copy from others.
const NAME_DIGITS: usize = 16;

/// The keys in a directory. A file that cannot be read has none.
pub(crate) fn keys_in(directory: &Path) -> BTreeSet<Digest> {
    let mut keys = BTreeSet::new();
    for entry in directory.read_dir().into_iter().flatten().flatten() {
        if !entry.file_name().to_string_lossy().starts_with(KEY_FILE) {
            continue;
        }
        let bytes = grey_inputs::read_bounded(&entry.path(), MAX_KEY_BYTES).unwrap_or_default();
        keys.extend(String::from_utf8_lossy(&bytes).trim().parse::<Digest>().ok());
    }
    keys
}

/// Adds the keys that a directory lacks. Returns whether there were any.
pub(crate) fn keep(directory: &Path, keys: &BTreeSet<Digest>) -> Result<bool, Error> {
    let known = keys_in(directory);
    for key in keys.difference(&known) {
        let digits: String = Digest::of(&key.0).to_string().chars().take(NAME_DIGITS).collect();
        write_private(&directory.join(format!("{KEY_FILE}.{digits}")), &format!("{key}\n"))?;
    }
    Ok(!keys.is_subset(&known))
}
