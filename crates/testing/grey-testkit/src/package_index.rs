//! A Python package index on the loopback interface, with tiny generated wheels.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock};

use axum::body::Bytes;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grey_proof::Digest;

/// The program uv. Without it, the test is reported as not run.
pub fn uv() -> Option<PathBuf> {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    let path =
        FOUND.get().cloned().or_else(|| crate::conda_program("uv", "0.12", "uv").map(PathBuf::from))?;
    Some(FOUND.get_or_init(|| path).clone())
}

/// A package whose module has `__version__`, and a `main` that prints its name and version.
pub struct Wheel {
    name: String,
    stem: String,
    files: BTreeMap<String, String>,
}

impl Wheel {
    pub fn new(name: &str, version: &str) -> Wheel {
        let module = name.replace('-', "_");
        let code = format!("__version__ = '{version}'\ndef main() -> None:\n    print('{name} {version}')\n");
        Wheel { name: name.replace('_', "-"), stem: format!("{module}-{version}"), files: BTreeMap::new() }
            .file(&format!("{module}/__init__.py"), &code)
            .note("METADATA", &format!("Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"))
            .note("WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
            .note("entry_points.txt", "[console_scripts]\n")
            .note("RECORD", "")
    }

    pub fn requires(self, requirement: &str) -> Wheel {
        self.note("METADATA", &format!("Requires-Dist: {requirement}\n"))
    }

    pub fn script(self, name: &str, function: &str) -> Wheel {
        self.note("entry_points.txt", &format!("{name} = {function}\n"))
    }

    pub fn file(mut self, path: &str, text: &str) -> Wheel {
        self.files.insert(path.to_owned(), text.to_owned());
        self
    }

    fn note(mut self, file: &str, text: &str) -> Wheel {
        self.files.entry(format!("{}.dist-info/{file}", self.stem)).or_default().push_str(text);
        self
    }

    /// The ZIP archive, without compression.
    pub fn bytes(self) -> Vec<u8> {
        let record = self.files.keys().fold(String::new(), |record, path| record + path + ",,\n");
        let files = self.note("RECORD", &record).files;
        let short = |number: usize| u16::try_from(number).unwrap().to_le_bytes();
        let long = |number: usize| u32::try_from(number).unwrap().to_le_bytes();
        let (mut archive, mut directory) = (Vec::new(), Vec::new());
        for (path, text) in &files {
            let (name, size) = (path.as_bytes(), long(text.len()));
            // Version 2.0, no flags, stored, on 1980-01-01.
            let start = [20, 0, 0, 0, 0, 0, 0, 0, 33, 0];
            let fields =
                [&start[..], &crc32(text).to_le_bytes(), &size, &size, &short(name.len()), &[0; 2]].concat();
            directory
                .extend([&b"PK\x01\x02\x14\0"[..], &fields, &[0; 10], &long(archive.len()), name].concat());
            archive.extend([&b"PK\x03\x04"[..], &fields, name, text.as_bytes()].concat());
        }
        let count = short(files.len());
        let end = [
            &b"PK\x05\x06\0\0\0\0"[..],
            &count,
            &count,
            &long(directory.len()),
            &long(archive.len()),
            &[0; 2],
        ]
        .concat();
        [archive, directory, end].concat()
    }
}

fn crc32(text: &str) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ (0xedb8_8320 * (crc & 1));
    !text.bytes().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(byte), shift))
}

#[derive(Default)]
struct Inner {
    authorization: Option<String>,
    pages: BTreeMap<String, String>,
    files: BTreeMap<String, Bytes>,
    downloads: usize,
}

impl Inner {
    fn answer(&mut self, method: &Method, path: &str, headers: &HeaderMap) -> Response {
        let given = headers.get("authorization").and_then(|value| value.to_str().ok());
        if self.authorization.as_deref().is_some_and(|wanted| given != Some(wanted)) {
            return StatusCode::UNAUTHORIZED.into_response();
        }
        if let Some(file) = self.files.get(path) {
            self.downloads += usize::from(method == Method::GET);
            return file.clone().into_response();
        }
        self.pages.get(path).cloned().map(Html).ok_or(StatusCode::NOT_FOUND).into_response()
    }
}

/// The index stops when it is dropped.
pub struct PackageIndex {
    address: SocketAddr,
    /// `USER:PASSWORD@`, if it needs them.
    login: String,
    inner: Arc<Mutex<Inner>>,
    _runtime: tokio::runtime::Runtime,
}

impl PackageIndex {
    pub fn start() -> PackageIndex {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let inner = Arc::new(Mutex::new(Inner::default()));
        let shared = inner.clone();
        let routes =
            axum::Router::new().fallback(async move |method: Method, uri: Uri, headers: HeaderMap| {
                shared.lock().unwrap().answer(&method, uri.path(), &headers)
            });
        runtime.spawn(async move { axum::serve(listener, routes).await });
        PackageIndex { address, login: String::new(), inner, _runtime: runtime }
    }

    pub fn with_password(user: &str, password: &str) -> PackageIndex {
        let (index, login) = (PackageIndex::start(), format!("{user}:{password}"));
        index.inner.lock().unwrap().authorization = Some(format!("Basic {}", STANDARD.encode(&login)));
        PackageIndex { login: login + "@", ..index }
    }

    pub fn add(&self, wheel: Wheel) {
        self.add_file(&wheel.name.clone(), &format!("{}-py3-none-any.whl", wheel.stem), wheel.bytes());
    }

    /// Lists any file on the page of a package, and returns its URL.
    pub fn add_file(&self, package: &str, name: &str, bytes: Vec<u8>) -> String {
        let mut inner = self.inner.lock().unwrap();
        let link = format!("<a href=\"../../files/{name}#sha256={}\">{name}</a>\n", Digest::of(&bytes));
        inner.pages.entry(format!("/simple/{package}/")).or_default().push_str(&link);
        inner.files.insert(format!("/files/{name}"), bytes.into());
        format!("http://{}/files/{name}", self.address)
    }

    /// Its URL, without credentials.
    pub fn url(&self) -> String {
        format!("http://{}/simple", self.address)
    }

    /// The number of requests for files so far.
    pub fn downloads(&self) -> usize {
        self.inner.lock().unwrap().downloads
    }

    /// Variables for `grey` and uv, with which they find uv, and use nothing but this index with its password.
    pub fn variables(&self) -> Vec<(String, String)> {
        let tools = uv().expect("the test has checked for uv").parent().unwrap().display().to_string();
        let variables = [
            ("UV_DEFAULT_INDEX", format!("http://{}{}/simple", self.login, self.address)),
            ("UV_PYTHON_DOWNLOADS", "never".to_owned()),
            ("UV_NO_CACHE", "1".to_owned()),
            ("PIP_CONFIG_FILE", "/dev/null".to_owned()),
            ("NETRC", "/dev/null".to_owned()),
            ("RATTLER_AUTH_FILE", "/dev/null".to_owned()),
            ("PATH", format!("{tools}:{}", std::env::var("PATH").unwrap())),
            ("GREY_BUILD_PATH", tools),
        ];
        variables.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// Runs uv with this index, and returns its stdout.
    pub fn uv(&self, directory: &Path, arguments: &[&str]) -> String {
        let ran = Command::new("uv")
            .args(arguments)
            .current_dir(directory)
            .envs(self.variables())
            .output()
            .unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        String::from_utf8(ran.stdout).unwrap()
    }

    /// Runs `uv lock`.
    pub fn lock(&self, directory: &Path) {
        self.uv(directory, &["lock"]);
    }
}
