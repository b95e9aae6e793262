//! Contexts: named clusters of a user, in a file that only this user can read.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use grey_api::{Address, Trust};
use grey_inputs::read_bounded;
use grey_io::atomic_file::{self, Readers};
use grey_io::suggest::closest_match;
use grey_io::text;
use serde::{Deserialize, Serialize};

use super::provided::{self, Provided};
use crate::error::Error;
use crate::system::{create_private_directory, home, is_open_to_others, private};

/// Reserved name of the local cluster.
pub const LOCAL: &str = "local";
/// Maximum sizes of the contexts file and of a token file.
const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;
const MAX_TOKEN_BYTES: u64 = 4 * 1024;
/// The longest name of a context, in bytes.
const MAX_NAME_BYTES: usize = 64;

/// Addresses and credentials of a cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    pub addresses: Vec<String>,
    /// Default tenant for submissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The cluster's root certificate, PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The identity provider that the last `grey login --provider` named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The name of a context of the machine, for which each user has a file with a token.
    #[serde(skip)]
    pub of_machine: Option<String>,
}

impl fmt::Debug for Context {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Debug output must not contain the token.
        formatter.debug_struct("Context").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// Content of the contexts file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// Name of the default context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// Contexts by name.
    #[serde(default, rename = "context", skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<String, Context>,
    /// The context of the machine, with its name. A context of the user with that name hides it.
    #[serde(skip)]
    pub machine: Option<(String, Context)>,
}

impl Context {
    /// The parsed addresses.
    pub fn addresses(&self) -> Result<Vec<Address>, Error> {
        if self.addresses.is_empty() {
            return Err(Error::usage("it has no address"));
        }
        Ok(self.addresses.iter().map(|text| text.parse()).collect::<Result<Vec<Address>, _>>()?)
    }

    /// The token. `token_file` overrides `token`.
    pub fn token(&self) -> Result<Option<String>, Error> {
        if let Some(name) = &self.of_machine {
            return provided::token_file(name)?.as_deref().map(read_token).transpose();
        }
        match &self.token_file {
            Some(path) => read_token(path).map(Some),
            None => Ok(self.token.clone()),
        }
    }
}

/// Reads a token from a file with a single line.
pub fn read_token(path: &Path) -> Result<String, Error> {
    let bytes = read_bounded(path, MAX_TOKEN_BYTES)?;
    let text = text::decode(bytes).unwrap_or_default();
    well_formed(text.trim()).ok_or_else(|| {
        Error::usage(format!(
            "{} has no valid token; it must be one line of visible characters",
            path.display()
        ))
    })
}

/// Returns the text if it can be a token: visible ASCII characters.
pub fn well_formed(text: &str) -> Option<String> {
    let visible = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    visible.then(|| text.to_owned())
}

/// Reads a cluster's root certificate from a file. Returns its text and the parsed certificate.
pub fn read_trust(path: &Path) -> Result<(String, Trust), Error> {
    let bytes = read_bounded(path, grey_api::MAX_TRUST_BYTES as u64)?;
    let trust = Trust::from_pem(&bytes)
        .map_err(|error| Error::usage(format!("{} is not a root certificate: {error}", path.display())))?;
    Ok((String::from_utf8_lossy(&bytes).into_owned(), trust))
}

/// Path of the contexts file.
pub fn file() -> Result<PathBuf, Error> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    // A relative path is invalid there, and is to be ignored (XDG Base Directory Specification).
    let given = set("XDG_CONFIG_HOME").filter(|directory| directory.is_absolute());
    let directory = given.or_else(|| home().map(|home| home.join(".config")));
    let directory = directory.ok_or_else(|| {
        Error::usage("the directory of the contexts is unknown, because HOME is not set")
            .hint("set XDG_CONFIG_HOME")
    })?;
    Ok(directory.join("grey/contexts.toml"))
}

/// Rejects invalid names of contexts.
pub fn check_name(name: &str) -> Result<(), Error> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name == LOCAL {
        return Err(
            Error::usage(format!("`{LOCAL}` is always the local cluster")).hint("choose another name")
        );
    }
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(plain) {
        return Ok(());
    }
    Err(Error::usage(format!("a context's name has 1 to {MAX_NAME_BYTES} letters, digits, `-`, `_` and `.`")))
}

/// Replaces a file atomically by one that only this user can read.
pub fn write_private(path: &Path, text: &str) -> Result<(), Error> {
    let write = || -> std::io::Result<()> {
        if let Some(directory) = path.parent() {
            create_private_directory(directory)?;
        }
        atomic_file::write(path, text.as_bytes(), Readers::Owner)
    };
    write().map_err(|error| Error::io("write", path.display(), &error))
}

impl Contexts {
    /// Reads the contexts of the user and of the machine. A missing file has none.
    pub fn read() -> Result<Contexts, Error> {
        let mut contexts =
            file().map_or_else(|_| Ok(Contexts::default()), |path| Contexts::read_from(&path))?;
        if let Some(path) = provided::machine_file() {
            let Provided { name, addresses, ca, token: _ } = Provided::read(&path)?;
            check_name(&name)
                .map_err(|error| Error::usage(format!("{}: {}", path.display(), error.message)))?;
            contexts.machine =
                Some((name.clone(), Context { addresses, ca, of_machine: Some(name), ..Context::default() }));
        }
        Ok(contexts)
    }

    /// All contexts that have a name.
    pub fn all(&self) -> impl Iterator<Item = (&String, &Context)> {
        let machine = self.machine.iter().filter(|(name, _)| !self.named.contains_key(name));
        self.named.iter().chain(machine.map(|(name, context)| (name, context)))
    }

    /// The user's choice, else the context of the machine. `None` stands for the local cluster.
    pub fn default_name(&self) -> Option<&String> {
        self.current.as_ref().or(self.machine.as_ref().map(|(name, _)| name)).filter(|name| *name != LOCAL)
    }

    /// Stores the token of a context. The machine's one stays out of the user's file, so it follows the operator's
    /// changes.
    pub fn set_token(&mut self, name: &str, context: Context, token: String) -> Result<(), Error> {
        if context.of_machine.is_some() {
            return write_private(&provided::token_path(name)?, &format!("{token}\n"));
        }
        self.named.insert(name.to_owned(), Context { token: Some(token), token_file: None, ..context });
        Ok(())
    }

    fn read_from(path: &Path) -> Result<Contexts, Error> {
        let facts = match path.metadata() {
            Ok(facts) => facts,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Contexts::default()),
            Err(error) => return Err(Error::io("read", path.display(), &error)),
        };
        let shown = path.display();
        if is_open_to_others(&facts) {
            let error = Error::usage(format!("{shown} has tokens, and other users can read or write it"));
            return Err(error.hint(format!("chmod 600 {shown}")));
        }
        let text = text::decode(read_bounded(path, MAX_FILE_BYTES)?)
            .map_err(|error| Error::usage(format!("{shown}: {error}")))?;
        grey_document::typed_toml(&text).map_err(|error| {
            Error::usage(format!("{shown}: {error}"))
                .hint("correct the file, or remove it and create the contexts again with `grey context add`")
        })
    }

    /// Keeps other commands from changing the contexts while the returned file is open. Take it before the read.
    pub fn lock() -> Result<std::fs::File, Error> {
        let path = file()?.with_extension("lock");
        let lock = || {
            path.parent().map(create_private_directory).transpose()?;
            let file = private(std::fs::OpenOptions::new().create(true).append(true)).open(&path)?;
            // Some file systems have no locks.
            drop(file.lock());
            Ok(file)
        };
        lock().map_err(|error| Error::io("write", path.display(), &error))
    }

    /// Replaces the user's file atomically.
    pub fn write(&self) -> Result<(), Error> {
        // A link stays, as managers of dotfiles make them.
        let path = file()?;
        self.write_to(&path.canonicalize().unwrap_or(path))
    }

    fn write_to(&self, path: &Path) -> Result<(), Error> {
        let text = toml::to_string(self).map_err(|error| Error::failed(error.to_string()))?;
        write_private(path, &text)
    }

    pub fn get(&self, name: &str) -> Result<&Context, Error> {
        self.all()
            .find(|(known, _)| *known == name)
            .map(|(_, context)| context)
            .ok_or_else(|| self.unknown(name))
    }

    /// The error for an unknown context.
    pub fn unknown(&self, name: &str) -> Error {
        let shown: String = name.chars().take(MAX_NAME_BYTES).collect();
        let names: Vec<&str> = self.all().map(|(name, _)| name.as_str()).collect();
        let error = Error::usage(format!("there is no context `{shown}`"));
        match closest_match(name, names.iter().copied()) {
            Some(near) => error.hint(format!("did you mean `{near}`?")),
            None if names.is_empty() => error.hint("`grey context add NAME ADDRESS --ca FILE` creates one"),
            None => error.hint(format!("the contexts are {}", names.join(", "))),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn example() -> Contexts {
        let context = Context {
            addresses: vec!["https://a:7654".to_owned()],
            token: Some("secret".to_owned()),
            ca: Some("-----BEGIN CERTIFICATE-----\n".to_owned()),
            ..Context::default()
        };
        let named = BTreeMap::from([("production".to_owned(), context)]);
        Contexts { current: Some("production".to_owned()), named, machine: None }
    }

    #[test]
    fn contexts_file_round_trips_and_is_private_to_user() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("grey/contexts.toml");
        assert!(Contexts::read_from(&path).unwrap().named.is_empty(), "no file is no context");
        example().write_to(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(path.parent().unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o700);
        let read = Contexts::read_from(&path).unwrap();
        assert_eq!(read.current.as_deref(), Some("production"));
        assert_eq!(read.get("production").unwrap().token().unwrap().as_deref(), Some("secret"));
        example().write_to(&path).unwrap();
    }

    #[test]
    fn contexts_file_accessible_to_others_is_refused_with_hint() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("contexts.toml");
        example().write_to(&path).unwrap();
        for mode in [0o640, 0o604, 0o620] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            let error = Contexts::read_from(&path).unwrap_err();
            assert!(error.hint.unwrap().starts_with("chmod 600"), "{mode:o}");
        }
    }

    #[test]
    fn unknown_context_name_gets_suggestion() {
        let hint = |name| example().get(name).unwrap_err().hint.unwrap();
        assert_eq!(hint("prodution"), "did you mean `production`?");
        assert_eq!(hint("staging"), "the contexts are production");
        assert!(Contexts::default().get("a").unwrap_err().hint.unwrap().contains("context add"));
    }

    #[test]
    fn context_names_are_restricted_and_local_is_reserved() {
        for good in ["a", "prod-1.example_x", &"x".repeat(64)] {
            assert!(check_name(good).is_ok(), "{good}");
        }
        for wrong in ["", "local", "a b", "ä", "a/b", &"x".repeat(65)] {
            assert!(check_name(wrong).is_err(), "{wrong}");
        }
    }
}
