//! Credentials and addresses of object storage: the usual variables, then the usual profile files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use grey_inputs::read_bounded;
use object_store::aws::AwsCredential;

use crate::error::Error;
use crate::system::home;

/// Maximum size of a profile file.
const MAX_FILE_BYTES: u64 = 1024 * 1024;
/// Exported keys would expire under a server.
const SERVER_HINT: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to permanent keys, use a profile with \
    `credential_process`, or set `content.credentials` to web-identity, container or instance";

/// How requests reach a server, and who sends them.
pub struct Settings {
    /// `None` for requests without a signature, and for a server whose keys have another source.
    pub credential: Option<AwsCredential>,
    /// The profile's `credential_process`.
    pub process: Option<String>,
    pub is_unsigned: bool,
    pub region: Option<String>,
    /// `None` for the address of AWS in the region.
    pub endpoint: Option<String>,
    pub allow_http: bool,
}

/// The places where keys may be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeysFrom {
    /// Variables, or else the profile.
    Profile,
    /// The same, or else the program that the profile names.
    ProfileOrProcess,
    /// A provider of a cloud, so keys of the environment do not count.
    Provider,
}

/// The keys of a profile.
type Profile = BTreeMap<String, String>;

/// The section of a profile file; `None` if the text has none of the names. Indented keys below a key without a value,
/// such as `s3 =`, have names such as `s3.endpoint_url`.
fn section(text: &str, names: &[String]) -> Option<Profile> {
    let mut found: Option<Profile> = None;
    let mut is_inside = false;
    let mut above: Option<(String, usize)> = None;
    for line in text.lines() {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
            (is_inside, above) = (names.iter().any(|wanted| wanted == name.trim()), None);
            if is_inside {
                found.get_or_insert_default();
            }
        } else if let (true, Some((key, value))) =
            (is_inside && !line.starts_with(['#', ';']), line.split_once('='))
        {
            let (key, value) = (key.trim().to_ascii_lowercase(), value.trim());
            let key = match above.as_ref().filter(|(_, outer_indent)| indent > *outer_indent) {
                Some((outer, _)) => format!("{outer}.{key}"),
                None => {
                    above = value.is_empty().then(|| (key.clone(), indent));
                    key
                }
            };
            found.get_or_insert_default().entry(key).or_insert_with(|| value.to_owned());
        }
    }
    found
}

/// The profile from both files, with the keys of the section `services` that it names. A missing file has none.
fn profile(variable: &impl Fn(&str) -> Option<String>) -> Result<Profile, Error> {
    let place = |set: &str, usual: &str| {
        variable(set).map(PathBuf::from).or_else(|| home().map(|home| home.join(".aws").join(usual)))
    };
    let mut texts = Vec::new();
    for path in [place("AWS_SHARED_CREDENTIALS_FILE", "credentials"), place("AWS_CONFIG_FILE", "config")] {
        let Some(path) = path.filter(|path| path.exists()) else { continue };
        let text = grey_io::text::decode(read_bounded(&path, MAX_FILE_BYTES)?);
        texts.push(text.map_err(|error| Error::usage(format!("{}: {error}", path.display())))?);
    }
    // The keys of the first file count.
    let merged = |names: &[String]| {
        let found = texts.iter().filter_map(|text| section(text, names));
        found.reduce(|first, second| second.into_iter().chain(first).collect())
    };
    let named = variable("AWS_PROFILE");
    let name = named.as_deref().unwrap_or("default");
    let mut profile = match merged(&[name.to_owned(), format!("profile {name}")]) {
        Some(profile) => profile,
        None if named.is_none() => Profile::new(),
        None => {
            return Err(Error::usage(format!(
                "AWS_PROFILE names the profile `{name}`, which ~/.aws/credentials and ~/.aws/config do not have"
            )));
        }
    };
    if let Some(services) = profile.get("services") {
        // Without its address, requests would go to AWS instead of the user's server.
        let found = merged(&[format!("services {services}")]).ok_or_else(|| {
            Error::usage(format!(
                "the profile `{name}` names [services {services}], which ~/.aws/config does not have"
            ))
        })?;
        profile.extend(found);
    }
    Ok(profile)
}

/// Whether a variable is switched on.
fn is_on(name: &str, value: Option<String>) -> Result<bool, Error> {
    match value.as_deref().map(str::to_ascii_lowercase).as_deref() {
        None | Some("false" | "0") => Ok(false),
        Some("true" | "1") => Ok(true),
        Some(other) => Err(Error::usage(format!("{name} is `{other}`; write true or false"))),
    }
}

impl Settings {
    /// The settings of this process's environment.
    pub fn read(from: KeysFrom) -> Result<Settings, Error> {
        Settings::of(from, |name| std::env::var(name).ok())
    }

    fn of(from: KeysFrom, variable: impl Fn(&str) -> Option<String>) -> Result<Settings, Error> {
        // Secrets of CI systems and `.env` files often end with a line end.
        let set = |name: &str| {
            variable(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let is_unsigned = is_on("AWS_SKIP_SIGNATURE", set("AWS_SKIP_SIGNATURE"))?;
        let allow_http = is_on("AWS_ALLOW_HTTP", set("AWS_ALLOW_HTTP"))?;
        let profile = profile(&set)?;
        let kept = |key: &str| profile.get(key).filter(|value| !value.is_empty()).cloned();
        let process =
            kept("credential_process").filter(|_| from == KeysFrom::ProfileOrProcess && !is_unsigned);
        let credential = match (set("AWS_ACCESS_KEY_ID"), set("AWS_SECRET_ACCESS_KEY")) {
            _ if is_unsigned || from == KeysFrom::Provider => None,
            (Some(key_id), Some(secret_key)) => {
                Some(AwsCredential { key_id, secret_key, token: set("AWS_SESSION_TOKEN") })
            }
            (Some(_), None) => {
                return Err(Error::usage("AWS_ACCESS_KEY_ID is set, and AWS_SECRET_ACCESS_KEY is not"));
            }
            (None, Some(_)) => {
                return Err(Error::usage("AWS_SECRET_ACCESS_KEY is set, and AWS_ACCESS_KEY_ID is not"));
            }
            (None, None) => match (kept("aws_access_key_id"), kept("aws_secret_access_key")) {
                (Some(key_id), Some(secret_key)) => {
                    Some(AwsCredential { key_id, secret_key, token: kept("aws_session_token") })
                }
                _ if process.is_some() => None,
                _ if from == KeysFrom::Profile => return Err(without_credentials(&profile)),
                _ => return Err(without_credentials(&profile).hint(SERVER_HINT)),
            },
        };
        let endpoint = set("AWS_ENDPOINT_URL_S3").or_else(|| set("AWS_ENDPOINT_URL"));
        let endpoint = endpoint.or_else(|| kept("s3.endpoint_url")).or_else(|| kept("endpoint_url"));
        if let Some(address) = endpoint.as_deref().filter(|address| !address.starts_with("https://")) {
            if !address.starts_with("http://") {
                let message = format!("the endpoint of the object storage, `{address}`, is not a URL");
                return Err(Error::usage(message).hint("AWS_ENDPOINT_URL=https://s3.example.com"));
            }
            if !allow_http {
                let message = format!("{address} is not encrypted, and AWS_ALLOW_HTTP is not set");
                return Err(Error::usage(message)
                    .hint("write https://, or set AWS_ALLOW_HTTP=true for a server on this machine"));
            }
        }
        let region = set("AWS_REGION").or_else(|| set("AWS_DEFAULT_REGION")).or_else(|| kept("region"));
        Settings { credential, process, is_unsigned, region, endpoint, allow_http }.checked()
    }

    /// Refuses values that no request can have, because the library panics at them.
    fn checked(self) -> Result<Settings, Error> {
        let is_visible = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
        let is_region =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let is_url = |text: &str| {
            is_visible(text)
                && !text.contains(['"', '<', '>', '`', '\\', '^'])
                && reqwest::Url::parse(text).is_ok()
        };
        let credential = self.credential.as_ref();
        for (name, is_usable) in [
            ("AWS_ACCESS_KEY_ID", credential.is_none_or(|credential| is_visible(&credential.key_id))),
            (
                "AWS_SESSION_TOKEN",
                credential.and_then(|credential| credential.token.as_deref()).is_none_or(is_visible),
            ),
            ("AWS_REGION", self.region.as_deref().is_none_or(is_region)),
            ("AWS_ENDPOINT_URL", self.endpoint.as_deref().is_none_or(is_url)),
        ] {
            if !is_usable {
                let error = Error::usage(format!("{name}, or its key in the profile, has an invalid value"));
                return Err(error.hint("remove spaces, line ends and quotation marks from it"));
            }
        }
        Ok(self)
    }
}

fn without_credentials(profile: &Profile) -> Error {
    let indirect = ["sso_session", "sso_start_url", "role_arn", "credential_process", "login_session"];
    if let Some(key) = indirect.iter().find(|key| profile.contains_key(**key)) {
        return Error::usage(format!(
            "the profile gets its keys by `{key}`, which this command does not follow"
        ))
        .hint("put them into variables: eval \"$(aws configure export-credentials --format env)\"");
    }
    Error::usage("there are no credentials for object storage").hint(
        "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE for a profile of ~/.aws/credentials; \
         AWS_SKIP_SIGNATURE=true reads public objects",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The settings that `variables` make, with profile files of a directory.
    fn settings(directory: &std::path::Path, variables: &[(&str, &str)]) -> Result<Settings, Error> {
        Settings::of(KeysFrom::Profile, |name| match name {
            "AWS_SHARED_CREDENTIALS_FILE" => Some(directory.join("credentials").display().to_string()),
            "AWS_CONFIG_FILE" => Some(directory.join("config").display().to_string()),
            name => variables.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned()),
        })
    }

    const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")];

    #[test]
    fn missing_credentials_are_refused_with_the_variables_to_set() {
        let directory = tempfile::tempdir().unwrap();
        let error = settings(directory.path(), &[]).err().unwrap();
        assert!(error.hint.unwrap().contains("AWS_ACCESS_KEY_ID"));
        for (variable, missing) in
            [(KEYS[0], "AWS_SECRET_ACCESS_KEY is not"), (KEYS[1], "AWS_ACCESS_KEY_ID is not")]
        {
            let error = settings(directory.path(), &[variable]).err().unwrap();
            assert!(error.message.contains(missing), "{}", error.message);
        }
        let public = settings(directory.path(), &[("AWS_SKIP_SIGNATURE", "true")]).ok().unwrap();
        assert!(public.credential.is_none());
    }

    #[test]
    fn profile_files_have_credentials_and_region_and_variables_override_them() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        write(
            "credentials",
            "[default]\naws_access_key_id = d\naws_secret_access_key = e\n\n[team]\naws_access_key_id=t\naws_secret_access_key=u=v\n",
        );
        write("config", "[default]\nregion = eu-west-1\n[profile team]\nregion = eu-central-1\n");
        let read = |variables: &[(&str, &str)]| {
            let found = settings(directory.path(), variables).ok().unwrap();
            let credential = found.credential.unwrap();
            (credential.key_id, credential.secret_key, found.region.unwrap())
        };
        let expected =
            |key: &str, secret: &str, region: &str| (key.to_owned(), secret.to_owned(), region.to_owned());
        assert_eq!(read(&[]), expected("d", "e", "eu-west-1"));
        assert_eq!(read(&[("AWS_PROFILE", "team")]), expected("t", "u=v", "eu-central-1"));
        assert_eq!(read(&[KEYS[0], KEYS[1], ("AWS_REGION", "r")]), expected("a", "b", "r"));
        let error = settings(directory.path(), &[("AWS_PROFILE", "absent")]).err().unwrap();
        assert!(error.message.contains("`absent`"), "{}", error.message);
    }

    #[test]
    fn profile_leads_to_the_address_of_its_services_and_names_keys_that_it_cannot_give() {
        let directory = tempfile::tempdir().unwrap();
        let config = "[profile own]\nservices = lab\nendpoint_url = https://all.example\n\
                      [services lab]\nsqs =\n  endpoint_url = https://sqs.example\ns3 =\n  endpoint_url = https://s3.example\n\
                      [profile lost]\nservices = absent\n[profile sso]\nsso_session = corp\n";
        std::fs::write(directory.path().join("config"), config).unwrap();
        let read = |name: &str| settings(directory.path(), &[("AWS_PROFILE", name), KEYS[0], KEYS[1]]);
        assert_eq!(read("own").ok().unwrap().endpoint.as_deref(), Some("https://s3.example"));
        assert!(read("lost").err().unwrap().message.contains("[services absent]"));
        let error = settings(directory.path(), &[("AWS_PROFILE", "sso")]).err().unwrap();
        assert!(error.hint.unwrap().contains("aws configure export-credentials"));
    }

    #[test]
    fn line_end_of_a_value_is_dropped_and_one_inside_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let read = |variable: (&str, &str)| settings(directory.path(), &[variable, KEYS[0], KEYS[1]]);
        assert_eq!(read(("AWS_REGION", "r\r\n")).ok().unwrap().region.as_deref(), Some("r"));
        for variable in [
            ("AWS_ACCESS_KEY_ID", "a\nb"),
            ("AWS_SESSION_TOKEN", "a\nb"),
            ("AWS_REGION", "\"r\""),
            ("AWS_ENDPOINT_URL", "https://a b"),
            ("AWS_ENDPOINT_URL", "https://a:port"),
        ] {
            assert!(read(variable).err().unwrap().message.starts_with(variable.0), "{variable:?}");
        }
    }

    #[test]
    fn unencrypted_address_needs_permission() {
        let directory = tempfile::tempdir().unwrap();
        let read = |variables: &[(&str, &str)]| settings(directory.path(), &[&KEYS[..], variables].concat());
        let local = ("AWS_ENDPOINT_URL", "http://127.0.0.1:9000");
        assert!(read(&[local]).err().unwrap().hint.unwrap().contains("AWS_ALLOW_HTTP=true"));
        assert!(read(&[local, ("AWS_ALLOW_HTTP", "true")]).is_ok());
        assert!(read(&[local, ("AWS_ALLOW_HTTP", "yes")]).is_err());
        assert!(read(&[("AWS_ENDPOINT_URL", "127.0.0.1:9000")]).is_err());
        assert!(read(&[("AWS_ENDPOINT_URL", "https://s3.example.com")]).is_ok());
    }
}
