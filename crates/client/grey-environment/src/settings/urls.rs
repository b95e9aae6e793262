//! Takes credentials out of the URLs in a text.

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;
use toml::{Table, Value};

use crate::recipe::Login;
use crate::text;

/// The length of Cloudsmith's tokens. Those of other indexes are longer.
const MIN_TOKEN_BYTES: usize = 16;

/// The facts about the URLs in the files of a user or of a project.
#[derive(Clone, Default)]
pub(crate) struct Urls {
    pub hosts: BTreeSet<String>,
    /// The credentials that were part of a URL, by host.
    pub logins: BTreeMap<String, Login>,
    /// Hosts whose credentials were written as `${VARIABLE}`.
    pub unexpanded: BTreeSet<String>,
    /// The hosts of uv's named indexes.
    pub named: BTreeMap<String, String>,
}

impl Urls {
    /// Returns the text without the credentials of its HTTP URLs.
    pub fn strip(&mut self, text: &str) -> String {
        let mut pieces = text.split("://");
        let mut clean = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let is_http = clean.ends_with("http") || clean.ends_with("https");
            clean.push_str("://");
            if !is_http {
                clean.push_str(piece);
                continue;
            }
            let (authority, mut rest) = piece.split_at(end_of_authority(piece));
            let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
            let host = host_of(address);
            if user.contains("${") {
                self.unexpanded.insert(host.clone());
            } else if !user.is_empty() {
                let (username, password) = user.split_once(':').unwrap_or((user, ""));
                let [username, password] = [username, password]
                    .map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned());
                self.logins.entry(host.clone()).or_insert(Login::Basic { username, password });
            } else if let Some(path) = rest.strip_prefix("/t/") {
                // Conda's channels have their token at this place.
                let (token, after) = path.split_at(path.find(is_delimiter).unwrap_or(path.len()));
                self.logins.entry(host.clone()).or_insert(Login::CondaToken(token.to_owned()));
                rest = after;
            }
            self.hosts.insert(host);
            clean.extend([address, rest]);
        }
        clean
    }

    /// Notes the named indexes in settings of uv.
    pub fn note_indexes(&mut self, settings: &Table) {
        for index in text::items(settings.get("index")) {
            if let [Some(name), Some(url)] = ["name", "url"].map(|key| index.get(key).and_then(Value::as_str))
            {
                self.note_index(name, url);
            }
        }
    }

    pub fn note_index(&mut self, name: &str, url: &str) {
        // The tools parse URLs in this way, so a crafted one cannot name one host here and another there.
        if let Some(host) = reqwest::Url::parse(url).ok().as_ref().and_then(reqwest::Url::host_str) {
            self.named.entry(super::variable_name(name)).or_insert(host.to_owned());
        }
    }
}

/// The host of the first URL in a JSON text that seems to have a token in its path or its query.
pub(super) fn host_with_token(text: &str) -> Option<String> {
    for piece in text.split("://").skip(1) {
        let url = piece.split(['"', '\\', ' ']).next().unwrap_or(piece);
        let (address, rest) = url.split_once('/').unwrap_or((url, ""));
        if grey_variables::shell::is_credential("", rest) || rest.split(['/', '=', '&']).any(is_random) {
            return Some(host_of(address));
        }
    }
    None
}

/// Whether a word was drawn by chance. Names that people choose have few capitals, or only capitals.
fn is_random(word: &str) -> bool {
    let capitals = word.bytes().filter(u8::is_ascii_uppercase).count();
    word.len() >= MIN_TOKEN_BYTES
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        && word.bytes().any(|byte| byte.is_ascii_lowercase())
        && capitals * 4 >= word.len()
}

/// People paste tokens without escaping their `/`. The text before it is then no host with a port.
fn end_of_authority(text: &str) -> usize {
    let end_from = |start: usize| text[start..].find(is_delimiter).map_or(text.len(), |end| start + end);
    let usual = &text[..end_from(0)];
    let is_cut = !usual.contains(['@', '['])
        && usual.split_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let url = text.split(|character| character != '/' && is_delimiter(character)).next().unwrap_or_default();
    url.find('@').filter(|_| is_cut).map_or(usual.len(), end_from)
}

fn is_delimiter(character: char) -> bool {
    matches!(character, '/' | '"' | ' ' | '\t' | '\n')
}

/// The host of `HOST` or `HOST:PORT`.
pub(super) fn host_of(address: &str) -> String {
    let host =
        address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(address, |(host, _)| host);
    host.to_ascii_lowercase()
}
