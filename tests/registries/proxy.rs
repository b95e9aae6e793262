//! A proxy in front of a real registry. It demands tokens as public registries do, and misbehaves on request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_testkit::registry::{LOGIN, TestRegistry};

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Fault {
    /// Answers with this status line, which headers may follow.
    Status(&'static str),
    /// Closes the connection without an answer.
    Close,
    /// Closes it after so many bytes of the body.
    Cut(usize),
    /// The same, and the token expires.
    CutAndExpire(usize),
    /// Asks the registry for the bytes from here on, or for all, whatever the client wants.
    Range(Option<usize>),
    /// Changes a byte of the body.
    Damage,
    WithoutDigest,
}

#[derive(Default)]
struct State {
    /// Each one hits the next request that contains its text.
    faults: Vec<(String, Fault)>,
    /// The requests with a valid token, as `METHOD PATH RANGE`.
    requests: Vec<String>,
    token: u32,
}

pub struct Proxy {
    pub host: String,
    state: Arc<Mutex<State>>,
}

fn reply(status: &str, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

impl State {
    fn answer(&mut self, lines: &[String], registry_port: u16) -> Vec<u8> {
        let header = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let (request, mut range) = (lines[0].trim_end_matches(" HTTP/1.1"), header("range: ").to_owned());
        let is_login = request.starts_with("GET /token");
        if !is_login {
            if header("authorization: Bearer ") != self.token.to_string() {
                let realm = format!("http://{}/token", header("host: "));
                return reply(&format!("401 No\r\nwww-authenticate: Bearer realm=\"{realm}\""), "");
            }
            self.requests.push(format!("{request} {range}").trim().to_owned());
        }
        let due = self.faults.iter().position(|(text, _)| request.contains(text));
        let fault = due.map(|position| self.faults.remove(position).1);
        match fault {
            Some(Fault::Status(status)) => return reply(status, ""),
            Some(Fault::Close) => return Vec::new(),
            Some(Fault::Range(from)) => range = from.map(|from| format!("bytes={from}-")).unwrap_or_default(),
            Some(Fault::CutAndExpire(_)) => self.token += 1,
            _ if is_login => return reply("200 OK", &format!(r#"{{"token":"{}"}}"#, self.token)),
            _ => {}
        }
        let (login, accept) = (STANDARD.encode(LOGIN), header("accept: "));
        let headers = format!("authorization: Basic {login}\r\naccept: {accept}\r\nrange: {range}");
        let (mut registry, mut answer) =
            (TcpStream::connect(("127.0.0.1", registry_port)).unwrap(), Vec::new());
        registry.write_all(format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes()).unwrap();
        registry.read_to_end(&mut answer).unwrap();
        let body = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
        match fault {
            Some(Fault::Cut(bytes) | Fault::CutAndExpire(bytes)) => answer.truncate(body + bytes),
            Some(Fault::Damage) => answer[body] ^= 1,
            Some(Fault::WithoutDigest) => {
                return String::from_utf8(answer).unwrap().replace("Docker-Content-Digest", "Other").into();
            }
            _ => {}
        }
        answer
    }
}

impl Proxy {
    pub fn before(registry: &TestRegistry) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy { host: listener.local_addr().unwrap().to_string(), state: Arc::default() };
        let (state, port) = (proxy.state.clone(), registry.port);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut client = BufReader::new(stream.unwrap());
                // The first try is with TLS.
                if !client.fill_buf().is_ok_and(|bytes| bytes.first().is_some_and(u8::is_ascii_uppercase)) {
                    continue;
                }
                let lines: Vec<String> =
                    (&mut client).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
                let answer = state.lock().unwrap().answer(&lines, port);
                // The client may leave an answer unread, and send its next request.
                std::thread::spawn(move || client.get_mut().write_all(&answer));
            }
        });
        proxy
    }

    /// The next requests that contain `text` get these faults, one each.
    pub fn plan(&self, text: &str, faults: &[Fault]) {
        self.state.lock().unwrap().faults.extend(faults.iter().map(|fault| (text.to_owned(), *fault)));
    }

    /// The requests since the last call. Every planned fault must have happened.
    pub fn requests(&self) -> Vec<String> {
        let mut state = self.state.lock().unwrap();
        assert!(state.faults.is_empty(), "{:?} are left after {:?}", state.faults, state.requests);
        std::mem::take(&mut state.requests)
    }
}
