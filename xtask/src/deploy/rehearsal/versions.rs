//! The versions that a rehearsal deploys. Broken ones are this version behind the scripts in `deploy/rehearsal/broken`.

use crate::deploy::engine::SERVERS;
use crate::deploy::rollout::Change;
use crate::upgrade::LAST_RELEASE;

#[derive(Debug, Clone, Copy)]
pub enum Content {
    /// The binary and the scripts of the release with the version's tag.
    Released,
    Sound,
    /// It has this fault from its start.
    Broken(&'static str),
    /// Nobody has pushed the images.
    Missing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Fails,
    Slow,
    Crashes,
    Diverges,
}

impl Fault {
    /// Its name in the scripts.
    pub const fn name(self) -> &'static str {
        match self {
            Fault::Fails => "fails",
            Fault::Slow => "slow",
            Fault::Crashes => "crashes",
            Fault::Diverges => "diverges",
        }
    }

    const fn reason(self) -> &'static str {
        match self {
            Fault::Fails => "% of the tasks fail",
            Fault::Slow => "tasks take",
            Fault::Crashes => "restarted",
            Fault::Diverges => "differs from that of the other servers",
        }
    }
}

/// A fault that shows only after a step, in a pod or in all pods of a set.
#[derive(Debug, Clone, Copy)]
pub struct Outbreak {
    pub fault: Fault,
    pub after: Change,
    pub place: &'static str,
}

#[derive(Debug, Clone, Copy)]
pub struct Version {
    pub tag: &'static str,
    pub content: Content,
    pub outbreak: Option<Outbreak>,
    /// Part of the reason for its rollback.
    pub reason: &'static str,
}

const fn version(tag: &'static str, content: Content, reason: &'static str) -> Version {
    Version { tag, content, outbreak: None, reason }
}

pub const fn latent(fault: Fault, after: Change, place: &'static str) -> Version {
    let outbreak = Some(Outbreak { fault, after, place });
    Version { tag: "latent", content: Content::Broken("none"), outbreak, reason: fault.reason() }
}

pub const RELEASED: Version = version(LAST_RELEASE, Content::Released, "");
pub const NEW: Version = version("new", Content::Sound, "");
pub const NEWER: Version = version("newer", Content::Sound, "");
pub const MISSING: Version = version("missing", Content::Missing, "cannot pull the image");
pub const FAILING: Version = version("failing", Content::Broken(Fault::Fails.name()), Fault::Fails.reason());
/// Its workers are sound, and its servers do not start.
pub const NO_SERVER: Version = version("no-server", Content::Broken("no-server"), "is not ready");
/// The last server crashes, once all of them have been updated.
pub const CRASHING: Version = latent(Fault::Crashes, Change::Servers(3), "grey-server-0");
/// The same for all servers, so that nobody answers the rollback.
pub const ALL_CRASHING: Version = latent(Fault::Crashes, Change::Servers(3), SERVERS);
