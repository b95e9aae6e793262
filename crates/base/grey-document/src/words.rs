//! Values as users write them in task files and on the command line. An amount always has a unit.

use std::path::PathBuf;

use grey_io::units;
pub use grey_io::units::{cpu_millicores, duration_ms, size_bytes};

/// A retention time in milliseconds, such as `30d`, `6mo` or `1y`.
pub fn retention_ms(text: &str) -> Result<u64, String> {
    units::retention_ms(text).map_err(|reason| reason + "; `6mo` and `1y` are months and years")
}

/// A variable: `NAME=VALUE`.
pub fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("a variable is written NAME=VALUE".to_owned()),
    }
}

/// A variable for a task: `NAME=VALUE`, or `NAME` for the value that it has here.
pub fn variable_or_own(text: &str) -> Result<(String, String), String> {
    if text.contains('=') || text.is_empty() {
        return variable(text);
    }
    match std::env::var(text) {
        Ok(value) => Ok((text.to_owned(), value)),
        Err(std::env::VarError::NotPresent) => Err(format!(
            "a variable is written NAME=VALUE, or NAME if it is set in this shell, and `{text}` is not"
        )),
        Err(std::env::VarError::NotUnicode(_)) => {
            Err(format!("the value of `{text}` in this shell is not UTF-8 text"))
        }
    }
}

/// An idempotency key.
pub fn key(text: &str) -> Result<String, String> {
    let visible = text.bytes().all(|byte| byte.is_ascii_graphic());
    if visible && (1..=100).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err("a key has 1 to 100 visible characters without spaces".to_owned())
    }
}

/// A label: `KEY=VALUE`.
pub fn label(text: &str) -> Result<(String, String), String> {
    variable(text).map_err(|_| "a label is written KEY=VALUE, such as zone=a".to_owned())
}

/// Labels that a worker has together: `KEY=VALUE,KEY=VALUE`.
pub fn labels(text: &str) -> Result<std::collections::BTreeMap<String, String>, String> {
    let all: std::collections::BTreeMap<_, _> = text.split(',').map(label).collect::<Result<_, _>>()?;
    if all.len() < text.split(',').count() {
        return Err("a worker has only 1 value of each label; repeat the option for alternatives".to_owned());
    }
    Ok(all)
}

/// Devices of a kind: `KIND=COUNT`.
pub fn devices(text: &str) -> Result<(String, u32), String> {
    let parts = text.split_once('=').and_then(|(kind, count)| Some((kind, count.parse::<u32>().ok()?)));
    match parts {
        Some((kind, count)) if !kind.is_empty() && count > 0 => Ok((kind.to_owned(), count)),
        _ => Err("devices are written KIND=COUNT, such as gpu=1".to_owned()),
    }
}

/// A kind of devices with their number. Without one, the worker finds them.
pub type OfferedDevices = (String, Option<u32>);

/// The devices that a worker offers: `KIND=COUNT`, or `auto` for the GPUs that it finds.
pub fn offered_devices(text: &str) -> Result<OfferedDevices, String> {
    match (text.to_lowercase().as_str(), devices(text)) {
        ("auto" | "gpu=auto", _) => Ok(("gpu".to_owned(), None)),
        (_, Ok((kind, count))) => Ok((kind, Some(count))),
        (_, Err(reason)) => Err(format!("{reason}; `auto` finds the GPUs")),
    }
}

/// A directory that is named, perhaps with a path, and perhaps for writing: `NAME`, `NAME=PATH`, `NAME:rw` or
/// `NAME=PATH:rw`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub name: String,
    pub path: Option<String>,
    pub writable: bool,
}

/// A directory of the worker, for a task.
pub fn mount(text: &str) -> Result<Mount, String> {
    let (rest, writable) = text.strip_suffix(":rw").map_or((text, false), |rest| (rest, true));
    let rest = if writable { rest } else { rest.strip_suffix(":ro").unwrap_or(rest) };
    let (name, path) = rest.split_once('=').map_or((rest, None), |(name, path)| (name, Some(path)));
    let is_wrong =
        name.is_empty() || name.contains(['/', ':']) || path.is_some_and(|path| !path.starts_with('/'));
    if is_wrong {
        return Err(
            "a directory is written NAME or NAME=PATH, then :rw to write to it, such as data=/data:rw"
                .to_owned(),
        );
    }
    Ok(Mount { name: name.to_owned(), path: path.map(str::to_owned), writable })
}

/// An archive with the path at which a task sees it: `PATH=FILE`.
pub fn tree(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((path, file)) if path.starts_with('/') && !file.is_empty() => Ok((path.to_owned(), file.into())),
        _ => Err("an archive is written PATH=FILE, such as /opt/env=env.tar.gz".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_need_units_and_do_not_overflow() {
        assert_eq!(size_bytes("64MiB"), Ok(64 << 20));
        assert_eq!(size_bytes("1 GB"), Ok(1_000_000_000));
        assert_eq!(duration_ms("500ms"), Ok(500));
        assert_eq!(duration_ms("2h"), Ok(7_200_000));
        assert_eq!(cpu_millicores("500m"), Ok(500));
        assert_eq!(cpu_millicores("2"), Ok(2_000));
        for wrong in ["", "64", "MiB", "-1MiB", "1.5.5GiB", "1XB", "99999999999TiB", "18446744073709551616B"]
        {
            assert!(size_bytes(wrong).is_err(), "{wrong} was taken");
        }
        for wrong in ["", "30", "s", "1y", "-1s"] {
            assert!(duration_ms(wrong).is_err(), "{wrong} was taken");
        }
        assert!(cpu_millicores("half").is_err());
        assert_eq!(variable("A=b=c"), Ok(("A".to_owned(), "b=c".to_owned())));
        assert!(variable("=b").is_err() && variable("A").is_err());
    }

    #[test]
    fn directory_has_name_path_and_mode() {
        let mount_of = |name: &str, path: Option<&str>, writable| {
            Ok(Mount { name: name.to_owned(), path: path.map(str::to_owned), writable })
        };
        assert_eq!(mount("data"), mount_of("data", None, false));
        assert_eq!(mount("data:rw"), mount_of("data", None, true));
        assert_eq!(mount("data=/a=b:ro"), mount_of("data", Some("/a=b"), false));
        for wrong in ["", "=/a", "data=a", "/data", "/data:/data", "data:/data"] {
            assert!(mount(wrong).is_err(), "{wrong} was taken");
        }
    }
}
