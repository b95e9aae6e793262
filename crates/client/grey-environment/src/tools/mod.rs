//! Runs uv, pixi and micromamba inside of a build task, with the user's settings.

mod download;

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use base64::Engine;
pub(crate) use download::conda_platform;
use grey_image_manifest::layer::PREFIX_BYTES;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::EnvironmentError;
use crate::recipe::{CREDENTIALS_VARIABLE, Credentials, Login, ToolSettings};
use crate::settings::Urls;
use crate::text;

/// Older versions on a worker are passed over, because the build is not tested with them.
const OLDEST_UV: [u32; 2] = [0, 12];
const OLDEST_PIXI: [u32; 2] = [0, 69];
const OLDEST_MICROMAMBA: [u32; 2] = [2, 9];
/// The places at which systems keep their certificates of authorities.
const CERTIFICATES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];
const MAX_OUTPUT_BYTES: u64 = 16 << 20;
const MAX_WARNINGS: usize = 20;
const NETRC: &str = "home/.netrc";
const PIXI_LOGINS: &str = "home/.pixi/credentials.json";

/// The task in which this process runs.
pub(crate) struct BuildTask {
    pub inputs: PathBuf,
    pub out: PathBuf,
    /// A private directory, which the worker removes with the attempt.
    pub scratch: PathBuf,
    pub settings: ToolSettings,
    credentials: Credentials,
    uv: OnceLock<Tool>,
    pixi: OnceLock<Tool>,
    micromamba: OnceLock<Tool>,
    warnings: Mutex<Vec<String>>,
}

/// A copy of a tool.
#[derive(Clone)]
struct Tool {
    program: PathBuf,
    version: String,
}

impl Tool {
    fn at(program: PathBuf) -> Option<Tool> {
        let ran = Command::new(&program).arg("--version").env_remove(CREDENTIALS_VARIABLE).output().ok()?;
        let printed = String::from_utf8_lossy(&ran.stdout);
        let is_version = |word: &&str| word.starts_with(|first: char| first.is_ascii_digit());
        let version = printed.split_whitespace().find(is_version)?.to_owned();
        Some(Tool { program, version })
    }
}

impl BuildTask {
    /// `settings_file` is the input with the settings.
    pub fn of_process(settings_file: &str) -> Result<BuildTask, EnvironmentError> {
        let unsupported = |problem: &str| EnvironmentError::Unsupported(problem.to_owned());
        let out = std::env::var_os(grey_variables::OUT)
            .ok_or_else(|| unsupported("this command runs only inside of a task"))?;
        let inputs = std::env::current_dir().map_err(EnvironmentError::io(Path::new(".")))?;
        let scratch = tempfile::Builder::new()
            .prefix("build")
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir()
            .and_then(|directory| directory.keep().canonicalize())
            .map_err(EnvironmentError::io(&std::env::temp_dir()))?;
        let credentials = match std::env::var(CREDENTIALS_VARIABLE) {
            Ok(json) => serde_json::from_str(&json)
                .map_err(|_| unsupported("the credentials of the build are damaged"))?,
            Err(_) => Credentials::default(),
        };
        let settings: ToolSettings = read_json(&inputs.join(settings_file))?;
        write(&scratch.join("home/.config/uv/uv.toml"), settings.uv.to_string())?;
        write(&scratch.join("home/.pixi/config.toml"), settings.pixi.to_string())?;
        // The search of uv for a project's settings ends here, and never reaches the worker's directories.
        write(&scratch.join("uv.toml"), "")?;
        write(&scratch.join(NETRC), netrc(&credentials))?;
        write(&scratch.join(PIXI_LOGINS), text::json(&credentials.hosts)?)?;
        write(&scratch.join("home/.mamba/auth/authentication.json"), mamba_logins(&credentials))?;
        for (variable, text) in &settings.files {
            write(&scratch.join("settings").join(variable), text)?;
        }
        Ok(BuildTask {
            inputs,
            out: out.into(),
            scratch,
            settings,
            credentials,
            uv: OnceLock::new(),
            pixi: OnceLock::new(),
            micromamba: OnceLock::new(),
            warnings: Mutex::default(),
        })
    }

    /// The worker's uv, or else a downloaded one.
    pub fn uv(&self) -> Result<Command, EnvironmentError> {
        let mut command = self.tool(&self.uv, "uv", OLDEST_UV, download::uv)?;
        command
            .env("UV_CACHE_DIR", self.scratch.join("cache"))
            .env("UV_LINK_MODE", "hardlink")
            .env("UV_SYSTEM_CERTS", "1")
            .env_remove("UV_PYTHON");
        Ok(command)
    }

    /// The same of pixi.
    pub fn pixi(&self) -> Result<Command, EnvironmentError> {
        let mut command = self.tool(&self.pixi, "pixi", OLDEST_PIXI, download::pixi)?;
        command
            .env("RATTLER_AUTH_FILE", self.scratch.join(PIXI_LOGINS))
            .env("PIXI_CACHE_DIR", self.scratch.join("pixi-cache"))
            .env("PIXI_TLS_ROOT_CERTS", "system");
        Ok(command)
    }

    /// The same of micromamba.
    pub fn micromamba(&self) -> Result<Command, EnvironmentError> {
        let mut command =
            self.tool(&self.micromamba, "micromamba", OLDEST_MICROMAMBA, download::micromamba)?;
        command.env("MAMBA_ROOT_PREFIX", self.scratch.join("mamba"));
        for (option, value) in &self.settings.pip {
            command.env(format!("PIP_{}", option.to_ascii_uppercase().replace('-', "_")), value);
        }
        if !self.settings.pip.contains_key("index-url") {
            command.env("PIP_INDEX_URL", download::default_index(&self.settings));
        }
        if let Some(file) = self.certificates() {
            command.env("CONDA_SSL_VERIFY", file);
        }
        Ok(command)
    }

    /// A program with the user's settings, and with a home of its own.
    pub fn program(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .envs(&self.settings.variables)
            .envs(&self.credentials.proxies)
            .env("HOME", self.scratch.join("home"))
            .env("NO_COLOR", "1");
        for variable in self.settings.files.keys() {
            command.env(variable, self.scratch.join("settings").join(variable));
        }
        // These programs would trust only the certificates that they bring.
        if let Some(file) = self.certificates() {
            command.env("REQUESTS_CA_BUNDLE", file).env("NODE_EXTRA_CA_CERTS", file);
        }
        command
    }

    fn certificates(&self) -> Option<&str> {
        let own = self.settings.variables.get("SSL_CERT_FILE").map(String::as_str);
        own.into_iter().chain(CERTIFICATES).find(|file| Path::new(file).is_file())
    }

    /// Gives the files below `root` the logins that the client has taken out of their URLs.
    pub fn restore_logins(&self, root: &Path) -> Result<(), EnvironmentError> {
        for (path, text) in &self.credentials.files {
            // No cache key covers a secret, so it must not change anything else.
            if text::read(&root.join(path))? != Urls::default().strip(text) {
                return Err(EnvironmentError::Unsupported(
                    "the credentials of the build are damaged".to_owned(),
                ));
            }
            write(&root.join(path), text)?;
        }
        Ok(())
    }

    fn tool(
        &self,
        known: &OnceLock<Tool>,
        name: &str,
        oldest: [u32; 2],
        download: fn(&ToolSettings, &Credentials) -> Result<Vec<u8>, EnvironmentError>,
    ) -> Result<Command, EnvironmentError> {
        let is_suitable = |tool: &Tool| match self.settings.versions.get(name) {
            Some(chosen) => tool.version == *chosen,
            None => numbers(&tool.version)[..] >= oldest[..],
        };
        let search = || {
            self.search_path().iter().filter_map(|directory| Tool::at(directory.join(name))).find(is_suitable)
        };
        let tool = match known.get().cloned().or_else(search) {
            Some(tool) => tool,
            None => {
                let program = self.scratch.join("tools").join(name);
                write(&program, download(&self.settings, &self.credentials)?)?;
                fs::set_permissions(&program, fs::Permissions::from_mode(0o755))
                    .map_err(EnvironmentError::io(&program))?;
                Tool::at(program).ok_or_else(|| {
                    EnvironmentError::Unsupported(format!(
                        "the download of {name} does not run here; install {name} on the worker"
                    ))
                })?
            }
        };
        Ok(self.program(&known.get_or_init(|| tool).program))
    }

    /// The version of the pixi that has run.
    pub fn pixi_version(&self) -> &str {
        self.pixi.get().map_or("", |pixi| &pixi.version)
    }

    /// The warnings that the tools have printed.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }

    /// The directories in which programs are searched.
    pub fn search_path(&self) -> Vec<PathBuf> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        self.settings.search_path.iter().cloned().chain(std::env::split_paths(&path)).collect()
    }

    /// A new directory whose path is as long as a prefix must be.
    pub fn placeholder(&self) -> Result<PathBuf, EnvironmentError> {
        self.padded_directory(0)
    }

    /// A new directory whose path has that length after `rest_bytes` more.
    pub fn padded_directory(&self, rest_bytes: usize) -> Result<PathBuf, EnvironmentError> {
        const RANDOM_BYTES: usize = 6;
        let used = self.scratch.as_os_str().len() + 1 + RANDOM_BYTES + rest_bytes;
        let padding = "_".repeat(PREFIX_BYTES.saturating_sub(used));
        let made = tempfile::Builder::new()
            .prefix("")
            .suffix(&padding)
            .rand_bytes(RANDOM_BYTES)
            .tempdir_in(&self.scratch);
        made.map(tempfile::TempDir::keep).map_err(EnvironmentError::io(&self.scratch))
    }

    /// Runs a program, and passes its output on to stderr without credentials.
    pub fn run(&self, command: &mut Command) -> Result<(), EnvironmentError> {
        self.execute(command, |stdout| self.forward(stdout))
    }

    /// Runs a program whose failure is no error, and drops its output.
    pub fn succeeds(&self, command: &mut Command) -> Result<bool, EnvironmentError> {
        let program = PathBuf::from(command.get_program());
        command
            .env_remove(CREDENTIALS_VARIABLE)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok(command.status().map_err(EnvironmentError::io(&program))?.success())
    }

    /// Like [`BuildTask::run`], but returns its stdout.
    pub fn output(&self, command: &mut Command) -> Result<String, EnvironmentError> {
        self.execute(command, |stdout| io::read_to_string(stdout.take(MAX_OUTPUT_BYTES)))
    }

    fn execute<T: Default>(
        &self,
        command: &mut Command,
        take: impl FnOnce(std::process::ChildStdout) -> io::Result<T>,
    ) -> Result<T, EnvironmentError> {
        let program = PathBuf::from(command.get_program());
        command
            .env_remove(CREDENTIALS_VARIABLE)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().map_err(EnvironmentError::io(&program))?;
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let taken = std::thread::scope(|scope| {
            scope.spawn(|| stderr.map(|stderr| self.forward(stderr)));
            stdout.map(take).transpose()
        });
        let status = child.wait().map_err(EnvironmentError::io(&program))?;
        if !status.success() {
            let subcommand = command
                .get_args()
                .take_while(|word| word.as_encoded_bytes().first().is_some_and(u8::is_ascii_lowercase));
            let words: Vec<_> = program
                .file_name()
                .into_iter()
                .chain(subcommand)
                .map(|word| word.to_string_lossy())
                .collect();
            let tool = [&self.uv, &self.pixi, &self.micromamba]
                .into_iter()
                .filter_map(OnceLock::get)
                .find(|tool| tool.program == program);
            let version = tool.map(|tool| format!(", version {}", tool.version)).unwrap_or_default();
            return Err(EnvironmentError::Tool {
                command: words.join(" "),
                status: format!("{status}{version}"),
            });
        }
        taken.map(Option::unwrap_or_default).map_err(EnvironmentError::io(&program))
    }

    fn forward(&self, stream: impl Read) -> io::Result<()> {
        let logins = self.credentials.hosts.values().map(|login| match login {
            Login::Basic { username, password } if password.is_empty() => username,
            Login::Basic { password: secret, .. }
            | Login::BearerToken(secret)
            | Login::CondaToken(secret) => secret,
        });
        let proxies = self.credentials.proxies.values().filter(|url| url.contains('@'));
        let secrets: Vec<_> = logins.chain(proxies).filter(|secret| !secret.is_empty()).collect();
        let (mut stream, mut line) = (BufReader::new(stream), Vec::new());
        while stream.by_ref().take(MAX_OUTPUT_BYTES).read_until(b'\n', &mut line)? > 0 {
            let text = String::from_utf8_lossy(&line).into_owned();
            let text = secrets.iter().fold(text, |text, secret| text.replace(*secret, "****"));
            // The padding of a prefix would fill 3 lines of a terminal.
            let text = text.replace(&"_".repeat(16), "").replace(&*self.scratch.to_string_lossy(), "$BUILD");
            io::stderr().write_all(text.as_bytes())?;
            if let Some(warning) =
                ["warning:", "WARN "].iter().find_map(|start| text.trim().strip_prefix(start))
            {
                let mut warnings = self.warnings.lock();
                let warning: String = warning.trim().chars().take(500).collect();
                if warnings.len() < MAX_WARNINGS && !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
            line.clear();
        }
        Ok(())
    }
}

fn netrc(credentials: &Credentials) -> String {
    // Older versions of curl, which Git uses, know no quotes.
    let word = |text: &str| {
        let is_plain =
            !text.is_empty() && !text.contains(|one: char| one.is_whitespace() || "\"\\#".contains(one));
        if is_plain {
            text.to_owned()
        } else {
            format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        }
    };
    let entry = |(host, login): (&String, &Login)| match login {
        Login::Basic { username, password } => {
            Some(format!("machine {} login {} password {}\n", word(host), word(username), word(password)))
        }
        Login::BearerToken(_) | Login::CondaToken(_) => None,
    };
    credentials.hosts.iter().filter_map(entry).collect()
}

fn mamba_logins(credentials: &Credentials) -> String {
    let mut hosts = serde_json::Map::new();
    for (host, login) in &credentials.hosts {
        let written = match login {
            Login::Basic { username, password } => {
                let password = base64::engine::general_purpose::STANDARD.encode(password);
                json!({ "type": "BasicHTTPAuthentication", "user": username, "password": password })
            }
            Login::BearerToken(token) => json!({ "type": "BearerToken", "token": token }),
            Login::CondaToken(token) => json!({ "type": "CondaToken", "token": token }),
        };
        hosts.insert(host.clone(), written);
    }
    json!(hosts).to_string()
}

/// The numbers in a text such as `uv 0.9.1`, by which versions are compared.
pub(crate) fn numbers(text: &str) -> Vec<u32> {
    text.split(|one: char| !one.is_ascii_digit()).filter_map(|number| number.parse().ok()).collect()
}

/// Writes a file, and the directories above it.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), EnvironmentError> {
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(path, content)).map_err(EnvironmentError::io(path))
}

/// Reads an input that the client has written.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, EnvironmentError> {
    serde_json::from_str(&text::read(path)?).map_err(|error| {
        EnvironmentError::invalid(path, format!("{error}; upgrade the worker to the client's version"))
    })
}
