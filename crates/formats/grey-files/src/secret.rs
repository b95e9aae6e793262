//! Recognises the files that usually hold credentials.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The endings of `.env.*` files that are meant to be shared.
const TEMPLATES: [&str; 5] = [".example", ".sample", ".template", ".dist", ".defaults"];
/// The files in which well-known programs keep logins, and those of Grey's keys that have no form of their own.
const LOGINS: &str = ".netrc .pgpass .envrc .npmrc .pypirc .git-credentials credentials credentials.json kaggle.json \
                      secrets.toml secrets.yaml secrets.yml secrets.json \
                      authority.key secrets.key.next";
/// The same with their directories.
const PLACES_OF_LOGINS: [&str; 2] = [".kube/config", ".docker/config.json"];
/// The beginnings of Grey's tokens.
const TOKEN_STARTS: [&[u8]; 2] = [b"grey-token-", b"grey-join-"];
/// The sizes that the key of a cloud's service account has, as JSON.
const ACCOUNT_KEY_BYTES: std::ops::Range<u64> = 2_200..2_600;
/// No private key is larger.
const MAX_KEY_BYTES: u64 = 16 * 1024;
/// As many as `id_ed25519` has.
const MAX_KEY_DIGITS: usize = 5;
/// The first line of a key is shorter.
const HEAD_BYTES: u64 = 80;
const SEED_DIGITS: usize = 64;

/// Whether a name is that of a file with secret variables.
pub fn is_env_file(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_template = TEMPLATES.iter().any(|ending| name.ends_with(ending));
    name.ends_with(".env") || (name.starts_with(".env.") && !is_template)
}

pub(crate) fn is_secret(path: &Path) -> bool {
    // On macOS and Windows, programs find their file in any letter case.
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    if is_env_file(&name) || LOGINS.split(' ').any(|known| known == name) {
        // A virtual environment is often named `.env`.
        return !path.is_dir();
    }
    if name.ends_with(".tfstate") || PLACES_OF_LOGINS.iter().any(|place| path.ends_with(place)) {
        return true;
    }
    if name.ends_with(".json")
        && path
            .symlink_metadata()
            .is_ok_and(|facts| facts.is_file() && ACCOUNT_KEY_BYTES.contains(&facts.len()))
    {
        return std::fs::read_to_string(path).is_ok_and(|text| text.contains(" PRIVATE KEY-----"));
    }
    // Opening every untracked file would double the time of a walk. Data sets often have numbers or digests as names.
    let is_word = name.bytes().filter(u8::is_ascii_digit).count() <= MAX_KEY_DIGITS
        && !name.starts_with(char::is_numeric);
    let may_be_key = path.extension().map_or(is_word, |extension| {
        ["pem", "key", "token"].iter().any(|one| extension.eq_ignore_ascii_case(one))
    });
    may_be_key && is_key_or_token(path).unwrap_or(false)
}

fn is_key_or_token(path: &Path) -> std::io::Result<bool> {
    let facts = path.symlink_metadata()?;
    if !facts.is_file() || facts.len() > MAX_KEY_BYTES {
        return Ok(false);
    }
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    let first_line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_token = TOKEN_STARTS.iter().any(|start| first_line.starts_with(start));
    // Grey writes a key as 64 hexadecimal digits, whatever name a copy has.
    let is_seed = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("key"))
        && facts.len() <= SEED_DIGITS as u64 + 2
        && first_line.len() == SEED_DIGITS
        && first_line.iter().all(u8::is_ascii_hexdigit);
    Ok(is_token || is_seed || first_line.trim_ascii().ends_with(b" PRIVATE KEY-----"))
}

/// Whether these are the names in the data directory of a node.
pub(crate) fn is_of_node(has_name: impl Fn(&[u8]) -> bool) -> bool {
    has_name(b"node.key") && has_name(b"format")
}
