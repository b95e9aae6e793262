//! The matrix of the rehearsal. Each scenario begins with the release, so only the last one of a part may leave it.

use super::installation::apply_manifests;
use super::site::{POD_LIMIT, Site, check};
use super::versions::Fault::{Crashes, Diverges, Fails, Slow};
use super::versions::{
    ALL_CRASHING, CRASHING, FAILING, MISSING, NEW, NEWER, NO_SERVER, RELEASED, Version, latent,
};
use crate::deploy::cluster::{grey, levels, members, wait_for};
use crate::deploy::engine::{CANARY, EDGE, Engine, GREEN_SERVERS, GREEN_WORKERS, Operator, SERVERS, WORKERS};
use crate::deploy::rollout::Change;

const STAGING: &str = "staging";
const PRODUCTION: &str = "production";

pub enum Scenario {
    /// A broken version, and the environment that must refuse it.
    Refused(&'static str, Version),
    /// Several calls, with sound versions.
    Sound(fn(&Site<'_>) -> Result<(), String>),
}

use Scenario::{Refused, Sound};

impl Scenario {
    pub fn versions(&self) -> &[Version] {
        match self {
            Refused(_, version) => std::slice::from_ref(version),
            Sound(_) => &[NEW, NEWER],
        }
    }

    pub fn run(&self, site: &Site<'_>) -> Result<(), String> {
        match self {
            Refused(environment, version) => site.refuse(environment, version),
            Sound(calls) => calls(site),
        }
    }
}

/// Scenarios that share an installation.
pub struct Part {
    pub name: &'static str,
    pub overlay: &'static str,
    pub scenarios: &'static [(&'static str, Scenario)],
}

impl Part {
    pub fn namespace(&self) -> String {
        format!("grey-{}", self.name)
    }
}

pub const PARTS: &[Part] = &[
    Part {
        name: STAGING,
        overlay: STAGING,
        scenarios: &[
            ("green-fails", Refused(STAGING, FAILING)),
            ("green-diverges", Refused(STAGING, latent(Diverges, Change::Green, "grey-server-green-1"))),
            ("switch-slow", Refused(STAGING, latent(Slow, Change::Switch, GREEN_WORKERS))),
            ("switch-crashes", Refused(STAGING, latent(Crashes, Change::Switch, GREEN_SERVERS))),
            ("staging-upgrade", Sound(upgrade_staging)),
        ],
    },
    Part {
        name: "faults",
        overlay: PRODUCTION,
        scenarios: &[
            ("last-server-crashes", Refused(PRODUCTION, CRASHING)),
            ("all-servers-crash", Refused(PRODUCTION, ALL_CRASHING)),
            (
                "second-server-diverges",
                Refused(PRODUCTION, latent(Diverges, Change::Servers(2), "grey-server-1")),
            ),
            ("first-server-exits", Refused(PRODUCTION, NO_SERVER)),
            ("last-step-fails", Refused(PRODUCTION, latent(Fails, Change::Edge, EDGE))),
        ],
    },
    Part {
        name: PRODUCTION,
        overlay: PRODUCTION,
        scenarios: &[
            ("canary-fails", Refused(PRODUCTION, FAILING)),
            ("image-missing", Refused(PRODUCTION, MISSING)),
            ("half-slow", Refused(PRODUCTION, latent(Slow, Change::Workers(50), CANARY))),
            ("workers-crash", Refused(PRODUCTION, latent(Crashes, Change::Workers(100), WORKERS))),
            ("edge-fails", Refused("edge", FAILING)),
            ("edge-upgrade", Sound(upgrade_edge)),
            ("interrupted", Sound(interrupt_rollout_and_rollback)),
            ("production-upgrade", Sound(upgrade_production)),
        ],
    },
];

fn upgrade_staging(site: &Site<'_>) -> Result<(), String> {
    site.ship(STAGING, NEW.tag)?;
    replace_server(site, "grey-server-green-1")?;
    // The next version takes the place of the release. Blue is active then, and so can take new manifests.
    site.ship(STAGING, NEWER.tag)?;
    apply_manifests(site, STAGING, NEWER.tag)?;
    // Each of these tasks takes all the CPU of a worker, also of one that has just joined.
    let long = r#"{"version": 1, "task": [{"name": "long", "count": 20, "command": ["sleep", "3600"]}]}"#;
    let job = site.engine.operate(&format!("echo '{long}' | grey-operate --quiet submit -"))?;
    let there_and_back = site.ship(STAGING, NEW.tag).and_then(|()| site.roll_back(STAGING, NEWER.tag));
    there_and_back.and(grey(&site.engine, &format!("cancel {job}")).map(drop))
}

/// Follows the manual for a server that lost its disk. Its successor must vote, although its set has joined as spares.
fn replace_server(site: &Site<'_>, server: &str) -> Result<(), String> {
    let member = || members(&site.engine).map(|all| all.into_iter().find(|member| member["name"] == server));
    let lost = member()?.ok_or_else(|| format!("{server} is no member"))?;
    grey(&site.engine, &format!("node remove {server}"))?;
    site.engine.run(&["delete", "pvc", &format!("data-{server}"), "--wait=false"])?;
    site.engine.run(&["delete", "pod", server])?;
    wait_for(&format!("the new {server} votes"), POD_LIMIT, || {
        Ok(member()?.filter(|new| new["id"] != lost["id"] && new["replication"]["votes"] == true).map(drop))
    })
}

fn upgrade_edge(site: &Site<'_>) -> Result<(), String> {
    site.ship("edge", NEW.tag)?;
    site.roll_back("edge", RELEASED.tag)?;
    site.runs(PRODUCTION, RELEASED.tag)
}

fn interrupt_rollout_and_rollback(site: &Site<'_>) -> Result<(), String> {
    let before = site.sets()?;
    site.interrupt(PRODUCTION, NEW.tag, &Change::Servers(1).name())?;
    site.call(PRODUCTION, NEWER.tag, |_, _| Ok(()))?.exited(1, "the rollout of new has not ended")?;
    site.interrupt(PRODUCTION, "--rollback", "restarting grey-server-2")?;
    site.roll_back(PRODUCTION, RELEASED.tag)?;
    check(site.sets()? == before, "every set is as before")
}

fn upgrade_production(site: &Site<'_>) -> Result<(), String> {
    let (before, workers) = (levels(&site.engine)?, site.engine.existing(WORKERS)?.size);
    site.interrupt(PRODUCTION, NEW.tag, &Change::Workers(10).name())?;
    site.ship(PRODUCTION, NEW.tag)?;
    check(site.engine.existing(WORKERS)?.size == workers, "the workers have their number again")?;
    let now = levels(&site.engine)?;
    check(now.0 == now.1 && now.0 > before.1, &format!("the level rises from {before:?} to {now:?}"))?;
    // The release would refuse the servers' disks now.
    site.call(PRODUCTION, "--rollback", |_, _| Ok(()))?.exited(1, "the servers stay")?;
    check(site.engine.existing(SERVERS)?.version == NEW.tag, "the servers keep the new version")?;
    apply_manifests(site, PRODUCTION, NEW.tag)?;
    site.ship(PRODUCTION, NEW.tag)
}
