//! A real registry of container images on the loopback interface: CNCF Distribution.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{free_port, require, wait_until};

/// The only login, as `USER:PASSWORD`.
pub const LOGIN: &str = "puller:pass:word";
/// The same as the registry stores it, with bcrypt.
const PASSWORD_FILE: &str = "puller:$2b$04$wC01bFegfU3leWqGrkay.u.6a.mMdaAnPoyCZ6/STbbzYhjj0xXuK\n";

/// A registry that demands [`LOGIN`].
pub struct TestRegistry {
    pub port: u16,
    directory: TempDir,
    process: Child,
}

impl TestRegistry {
    /// `None` if this machine lacks the program.
    pub fn start() -> Option<TestRegistry> {
        if !require("docker-registry") || !require("curl") {
            return None;
        }
        let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
        let path = |name: &str| directory.path().join(name);
        let config = json!({
            "version": "0.1",
            "storage": { "filesystem": { "rootdirectory": path("images") } },
            "http": { "addr": format!("127.0.0.1:{port}") },
            "auth": { "htpasswd": { "realm": "test", "path": path("passwords") } },
        });
        std::fs::write(path("config.yml"), config.to_string()).unwrap();
        std::fs::write(path("passwords"), PASSWORD_FILE).unwrap();
        let (mut command, log) = (Command::new("docker-registry"), File::create(path("log")).unwrap());
        command.arg("serve").arg(path("config.yml")).env("OTEL_TRACES_EXPORTER", "none").stdin(Stdio::null());
        let process = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let registry = TestRegistry { port, directory, process };
        wait_until("the registry answers", || registry.request("/v2/", &[]).is_some());
        Some(registry)
    }

    /// The headers of a successful answer.
    fn request(&self, path: &str, arguments: &[&str]) -> Option<String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--include", "--noproxy", "*", "--user", LOGIN]).args(arguments);
        let ran = curl.arg(format!("http://127.0.0.1:{}{path}", self.port)).output().unwrap();
        ran.status.success().then(|| String::from_utf8_lossy(&ran.stdout).into_owned())
    }

    /// Returns the descriptor of the content. `path` gets its digest.
    fn put(&self, path: impl Fn(&str) -> String, media_type: &str, content: &[u8]) -> Value {
        let hash: String =
            digest(&SHA256, content).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let (digest, file) = (format!("sha256:{hash}"), self.directory.path().join("upload"));
        std::fs::write(&file, content).unwrap();
        let sent_as = if media_type.contains("manifest") || media_type.contains("index") {
            media_type
        } else {
            "application/octet-stream"
        };
        let put = [
            "-X",
            "PUT",
            "--header",
            &format!("content-type: {sent_as}"),
            "--data-binary",
            &format!("@{}", file.display()),
        ];
        self.request(&path(&digest), &put).unwrap();
        json!({ "mediaType": media_type, "digest": digest, "size": content.len() })
    }

    fn push_blob(&self, repository: &str, media_type: &str, content: &[u8]) -> Value {
        let begun = self.request(&format!("/v2/{repository}/blobs/uploads/"), &["-X", "POST"]).unwrap();
        let location =
            begun.lines().find(|line| line.to_ascii_lowercase().starts_with("location")).unwrap().trim();
        self.put(
            |digest| format!("{}&digest={digest}", &location[location.find("/v2/").unwrap()..]),
            media_type,
            content,
        )
    }

    /// Pushes an image of these tar archives for this machine, in a list behind one for another platform.
    /// Returns the descriptor of the list.
    pub fn push(&self, repository: &str, tag: &str, settings: &Value, layers: &[&[u8]]) -> Value {
        let own = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let manifests = [("s390x", &layers[..1]), (own, layers)].map(|(architecture, layers)| {
            let config =
                json!({ "architecture": architecture, "os": "linux", "config": settings }).to_string();
            let config =
                self.push_blob(repository, "application/vnd.oci.image.config.v1+json", config.as_bytes());
            let layers: Vec<Value> = layers
                .iter()
                .map(|layer| self.push_blob(repository, "application/vnd.oci.image.layer.v1.tar", layer))
                .collect();
            let media_type = "application/vnd.oci.image.manifest.v1+json";
            let manifest =
                json!({ "schemaVersion": 2, "mediaType": media_type, "config": config, "layers": layers });
            let mut listed = self.put(
                |digest| format!("/v2/{repository}/manifests/{digest}"),
                media_type,
                manifest.to_string().as_bytes(),
            );
            listed["platform"] = json!({ "os": "linux", "architecture": architecture });
            listed
        });
        self.push_index(repository, tag, &manifests)
    }

    /// Pushes a list of these descriptors, and returns its own.
    pub fn push_index(&self, repository: &str, tag: &str, manifests: &[Value]) -> Value {
        let media_type = "application/vnd.oci.image.index.v1+json";
        let index = json!({ "schemaVersion": 2, "mediaType": media_type, "manifests": manifests });
        self.put(|_| format!("/v2/{repository}/manifests/{tag}"), media_type, index.to_string().as_bytes())
    }
}

impl Drop for TestRegistry {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
