//! Messages about deployments to the channel #grey-deploys.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::json;

/// Address of the channel's incoming webhook, which is a secret.
const VARIABLE: &str = "GREY_DEPLOYS_WEBHOOK";

pub struct Notifier {
    webhook: Option<String>,
}

impl Notifier {
    pub fn from_environment() -> Notifier {
        Notifier { webhook: std::env::var(VARIABLE).ok().filter(|webhook| !webhook.is_empty()) }
    }

    /// Prints and posts a message. A channel that does not answer stops no deployment.
    pub fn tell(&self, text: &str) {
        println!("{text}");
        if let Some(webhook) = &self.webhook
            && let Err(error) = post(webhook, text)
        {
            eprintln!("the channel was not told: {error}");
        }
    }
}

fn post(webhook: &str, text: &str) -> Result<(), String> {
    if webhook.contains(['"', '\\', '\n']) {
        return Err(format!("{VARIABLE} is no address"));
    }
    let body = json!({"text": text}).to_string();
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--max-time", "20", "--output", "/dev/null"]);
    curl.args(["--header", "Content-Type: application/json", "--data-raw", &body]);
    // Other users of the machine can read arguments, so that the address comes as a configuration.
    let mut child = curl
        .args(["--config", "-"])
        .stdin(Stdio::piped())
        .spawn()
        .map_err(|error| format!("curl does not run: {error}"))?;
    if let Some(mut input) = child.stdin.take() {
        writeln!(input, "url = \"{webhook}\"").map_err(|error| format!("curl reads nothing: {error}"))?;
    }
    let status = child.wait().map_err(|error| format!("curl does not end: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("curl ended with {status}")) }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn channel_hears_what_a_notifier_tells() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let webhook = Some(format!("http://{}/deploys", listener.local_addr().unwrap()));
        let (sender, heard) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let (mut stream, mut request) = (listener.accept().unwrap().0, Vec::new());
            BufReader::new(&stream).read_until(b'}', &mut request).unwrap();
            sender.send(String::from_utf8(request).unwrap()).unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
        });
        Notifier { webhook }.tell("production: \"1\" is there");
        let request = heard.try_recv().unwrap();
        assert!(request.starts_with("POST /deploys "), "{request}");
        assert!(request.ends_with(r#"{"text":"production: \"1\" is there"}"#), "{request}");
    }
}
