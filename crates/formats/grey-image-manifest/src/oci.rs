//! The manifests of container images, and the rule for choosing among their platforms. The command line applies it to
//! a registry, and a worker to an archive.

use std::cmp::Reverse;
use std::fmt;

use serde::Deserialize;

/// The most manifests and indexes that are read for one image. Indexes can contain one another, so this also limits
/// their depth.
pub const MAX_MANIFESTS: usize = 256;
/// The media types of indexes and manifests.
pub const MANIFEST_TYPES: [&str; 4] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];
/// The media types of an image's configuration. Other artifacts have their own.
const CONFIG_TYPES: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// The manifest of one image, or an index of manifests.
#[derive(Debug, Default, Deserialize)]
pub struct Manifest {
    pub manifests: Option<Vec<Descriptor>>,
    pub config: Option<Descriptor>,
    pub layers: Option<Vec<Descriptor>>,
    /// The image that a signature or a list of software describes.
    subject: Option<Descriptor>,
}

impl Manifest {
    /// Whether it describes something that does not run, such as a signature or a Helm chart.
    pub fn is_artifact(&self) -> bool {
        let config_type = self.config.as_ref().and_then(|config| config.media_type.as_deref());
        self.subject.is_some() || config_type.is_some_and(|found| !CONFIG_TYPES.contains(&found))
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    pub digest: String,
    pub size: Option<u64>,
    pub platform: Option<Platform>,
    media_type: Option<String>,
}

impl Descriptor {
    /// `None` for an entry of an index that cannot lead to an image for Linux.
    pub fn fit(&self, worker: &Platform) -> Option<Fit> {
        let is_manifest = self
            .media_type
            .as_deref()
            .is_none_or(|found| found.is_empty() || MANIFEST_TYPES.contains(&found));
        self.platform.as_ref().map_or(is_manifest.then_some(Fit::Unstated), |platform| platform.fit(worker))
    }
}

/// The numbers of a variant: `(8, 2)` for `v8.2`.
type Level = (u32, u32);

/// How an image suits a worker. The lowest value is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    /// The worker's variant, or an older one.
    Runs(Reverse<Level>),
    /// The index names no platform, so only the entry's own documents can tell.
    Unstated,
    /// It needs instructions that the worker may lack.
    NewerVariant(Level),
    OtherArchitecture,
}

#[derive(Debug, Clone, Deserialize)]
pub struct Platform {
    os: String,
    architecture: String,
    pub variant: Option<String>,
}

impl Platform {
    pub fn linux(architecture: &str, variant: Option<&str>) -> Platform {
        let (architecture, variant) = (architecture.to_owned(), variant.map(str::to_owned));
        Platform { os: "linux".to_owned(), architecture, variant }
    }

    /// The name that images use, also where the platform has that of `uname` or Rust.
    pub fn architecture(&self) -> &str {
        match self.architecture.as_str() {
            "x86_64" | "x86-64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        }
    }

    /// A platform without a variant has the one that Docker assumes.
    fn level(&self) -> Level {
        let parts =
            self.variant.as_deref().unwrap_or_default().split(|letter: char| !letter.is_ascii_digit());
        let mut numbers = parts.filter_map(|digits| digits.parse::<u32>().ok());
        let baseline = match self.architecture() {
            "amd64" => 1,
            "arm" => 7,
            "arm64" => 8,
            _ => 0,
        };
        (numbers.next().unwrap_or(baseline), numbers.next().unwrap_or(0))
    }

    /// `None` for other systems, and for documents such as attestations, whose system is `unknown`.
    pub fn fit(&self, worker: &Platform) -> Option<Fit> {
        (self.os == worker.os).then(|| match self.level() {
            _ if self.architecture() != worker.architecture() => Fit::OtherArchitecture,
            level if level <= worker.level() => Fit::Runs(Reverse(level)),
            level => Fit::NewerVariant(level),
        })
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.os, self.architecture())?;
        self.variant.iter().try_for_each(|variant| write!(formatter, "/{variant}"))
    }
}
