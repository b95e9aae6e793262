//! Selects the cluster of a command: from the command line, then the environment, then the current context.

use std::ffi::OsString;
use std::path::PathBuf;

use super::contexts::LOCAL;
use crate::error::Error;

/// Options and variables that select the cluster.
#[derive(Debug, Default, Clone)]
pub struct Said {
    /// `--addr`.
    pub flag_address: Option<String>,
    /// `--context`.
    pub flag_context: Option<String>,
    /// `--data-dir`.
    pub flag_data: Option<PathBuf>,
    /// A token and a file of root certificates that a program has given. They override all others.
    pub token: Option<String>,
    pub ca: Option<PathBuf>,
    /// `GREY_ADDR`.
    pub address: Option<String>,
    /// `GREY_CONTEXT`.
    pub context: Option<String>,
    /// `GREY_DATA`.
    pub data: Option<PathBuf>,
}

/// The selected cluster.
#[derive(Debug, PartialEq, Eq)]
pub enum Choice {
    /// The cluster at these addresses.
    Addresses(String),
    Context {
        name: String,
        /// Whether the command line names it. Its settings then override those of the environment.
        by_flag: bool,
    },
    /// The local cluster.
    Local,
}

impl Said {
    /// Adds the variables of the environment to the options.
    pub fn with_environment(
        flag_address: Option<String>,
        flag_context: Option<String>,
        flag_data: Option<PathBuf>,
    ) -> Result<Said, Error> {
        let text = |name: &str| match std::env::var(name) {
            Ok(value) => Ok(Some(value)),
            Err(std::env::VarError::NotPresent) => Ok(None),
            Err(std::env::VarError::NotUnicode(_)) => Err(Error::usage(format!("{name} is not UTF-8 text"))),
        };
        let data = std::env::var_os(grey_variables::DATA).filter(|value: &OsString| !value.is_empty());
        Ok(Said {
            flag_address,
            flag_context,
            flag_data: flag_data.filter(|directory| !directory.as_os_str().is_empty()),
            address: text(grey_variables::ADDR)?,
            context: text(grey_variables::CONTEXT)?,
            data: data.map(PathBuf::from),
            ..Said::default()
        })
    }

    /// Data directory of the local cluster, if an option or a variable names it.
    pub fn data_dir(&self) -> Option<PathBuf> {
        self.flag_data.clone().or_else(|| self.data.clone())
    }

    /// Selects the cluster. Calls `current` for the current context only when no option and no variable selects one.
    pub fn choice(&self, current: impl FnOnce() -> Result<Option<String>, Error>) -> Result<Choice, Error> {
        let named = |name: &String, by_flag| match name.as_str() {
            LOCAL => Choice::Local,
            _ => Choice::Context { name: name.clone(), by_flag },
        };
        match (&self.flag_address, &self.flag_context) {
            (Some(_), Some(_)) => {
                return Err(Error::usage("--addr and --context both select a cluster").hint("leave one out"));
            }
            (Some(address), None) => return Ok(Choice::Addresses(address.clone())),
            (None, Some(name)) => return Ok(named(name, true)),
            (None, None) => {}
        }
        if self.flag_data.is_some() {
            return Ok(Choice::Local);
        }
        match (&self.address, &self.context) {
            (Some(_), Some(_)) => {
                return Err(Error::usage("GREY_ADDR and GREY_CONTEXT both select a cluster")
                    .hint("unset one, or give --addr or --context"));
            }
            (Some(address), None) => return Ok(Choice::Addresses(address.clone())),
            (None, Some(name)) => return Ok(named(name, false)),
            (None, None) => {}
        }
        if self.data.is_some() {
            return Ok(Choice::Local);
        }
        Ok(current()?.map_or(Choice::Local, |name| named(&name, false)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_choice_prefers_flags_then_environment_then_context() {
        // Flags --addr, --context, --data-dir; then GREY_ADDR, GREY_CONTEXT, GREY_DATA; then the current context.
        for (said, expected) in [
            ("a......", "address a"),
            ("a..AXDc", "address a"),
            (".x.AXDc", "flag x"),
            ("..d....", "local"),
            ("..dA.Dc", "local"),
            ("a.d....", "address a"),
            ("...A.Dc", "address A"),
            ("....XDc", "context X"),
            ("...AX..", "refused"),
            ("ax.....", "refused"),
            (".....Dc", "local"),
            ("......c", "context c"),
            (".......", "local"),
        ] {
            let mut letters = said.chars().map(|letter| (letter != '.').then(|| letter.to_string()));
            let mut next = || letters.next().unwrap();
            let said_here = Said {
                flag_address: next(),
                flag_context: next(),
                flag_data: next().map(PathBuf::from),
                address: next(),
                context: next(),
                data: next().map(PathBuf::from),
                ..Said::default()
            };
            let current = next();
            let found = match said_here.choice(|| Ok(current)) {
                Ok(Choice::Addresses(text)) => format!("address {text}"),
                Ok(Choice::Context { name, by_flag: true }) => format!("flag {name}"),
                Ok(Choice::Context { name, by_flag: false }) => format!("context {name}"),
                Ok(Choice::Local) => "local".to_owned(),
                Err(_) => "refused".to_owned(),
            };
            assert_eq!(found, expected, "{said}");
        }
    }

    #[test]
    fn context_name_local_selects_local_cluster() {
        let local = || Some(LOCAL.to_owned());
        let by_flag = Said { flag_context: local(), address: Some("a".to_owned()), ..Said::default() };
        let by_variable = Said { context: local(), ..Said::default() };
        for said in [by_flag, by_variable] {
            assert_eq!(said.choice(|| Ok(Some("c".to_owned()))).ok(), Some(Choice::Local));
        }
    }

    #[test]
    fn explicit_address_ignores_damaged_contexts_file() {
        let said = Said { address: Some("a".to_owned()), ..Said::default() };
        assert!(said.choice(|| Err(Error::failed("damaged"))).is_ok());
        assert!(Said::default().choice(|| Err(Error::failed("damaged"))).is_err());
    }
}
