//! Trial attempts, which decide what a worker offers. Each takes the steps of a real one, from its cgroup to the removal
//! of its files, with a stand-in for the program.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::OnceLock;

use grey_core::{FullObstacle, LimitsObstacle, NetworkObstacle, UnixUser};
use rustix::fs::AtFlags;

use crate::cgroup::{Caps, Groups, Unenforceable};
use crate::directory::{TEMPORARY, WORK, WorkDirectory, open_writable};
use crate::guard::enter_sandbox::{FILTER_REFUSED, NETWORK_REFUSED, ROOT_REFUSED};
use crate::guard::stand_in::{LEFT, LOCKED};
use crate::os::fence::Fence;
use crate::probe::{Answer, ask, plan};
use crate::protocol::message::PROBE;
use crate::protocol::plan::{Plan, ResourceCaps};
use crate::sandbox::image_root;
use crate::sandbox::network::namespace::open_devices;
use crate::sandbox::network::spec::{Gateway, Network};
use crate::sandbox::prepare::{Confiner, Sees, Unconfinable};
use crate::sandbox::seccomp::{self, Sockets};
use crate::sandbox::spec::Confinement;
use crate::separation::separator::{Inseparable, Needed, Separator};
use crate::separation::{SeparationOptions, Submitters};
use crate::shim_client::ShimClient;
use crate::user::{self, Identity, Login};

const CAPS: Caps = Caps { cpu_millicores: None, memory_bytes: 64 * 1024 * 1024, processes: 8 };
/// The user that stands in for a mapped one, or for that of a tenant. It needs no account.
const MAPPED_USER: u32 = 60_999;

/// Why tasks cannot have the network `internet` here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", .obstacle.explanation())]
pub(crate) struct Unconnectable {
    pub(crate) obstacle: NetworkObstacle,
    /// The system's error.
    pub(crate) detail: String,
}

/// The results of the trials. One is unset while the shim is too old for it, or if it builds on one that has failed.
#[derive(Default)]
pub(crate) struct Tried {
    pub(crate) full: OnceLock<Result<Confiner, Unconfinable>>,
    pub(crate) internet: OnceLock<Result<(), Unconnectable>>,
    pub(crate) images: OnceLock<Result<(), String>>,
    pub(crate) mapped_users: OnceLock<Result<(), String>>,
    pub(crate) separation: OnceLock<Result<Separator, Inseparable>>,
    /// The network rules `none` and `internet` below the level `full`.
    pub(crate) closed_network: OnceLock<Result<(), String>>,
    pub(crate) gateway_network: OnceLock<Result<(), String>>,
}

impl Tried {
    pub(crate) fn confiner(&self) -> Option<&Confiner> {
        self.full.get()?.as_ref().ok()
    }

    /// The separator for the tasks of these submitters, or why there is none. `Ok(None)` if they run without one.
    pub(crate) fn separator(&self, submitters: Submitters) -> Result<Option<&Separator>, &Inseparable> {
        let tried = self.separation.get().map_or(Err(&Inseparable::EarlierShim), Result::as_ref);
        match submitters {
            Submitters::Untrusted => tried.map(Some),
            Submitters::TrustedIfNeeded => Ok(tried.ok()),
            Submitters::Trusted => Ok(None),
        }
    }
}

fn failed(obstacle: FullObstacle, step: &'static str) -> impl Fn(io::Error) -> Unconfinable {
    move |error| Unconfinable { obstacle, detail: format!("a trial could not {step}: {error}") }
}

/// The parts of an executor with which it runs trials.
pub(crate) struct Trial<'a> {
    pub(crate) shim_client: &'a ShimClient,
    pub(crate) fence: Fence,
    pub(crate) work: &'a WorkDirectory,
    pub(crate) separation: &'a SeparationOptions,
}

impl Trial<'_> {
    /// Tries the level `limits`.
    pub(crate) fn limits(&self, groups: &Groups) -> Result<(), Unenforceable> {
        let enter = |caps| self.run(&Plan { resource_caps: Some(caps), ..plan(self.fence, Path::new("/")) });
        in_group(groups, enter)
            .map_err(|why| Unenforceable { obstacle: LimitsObstacle::NotDelegated, detail: why.detail })
    }

    /// Runs the trials that have no result yet. `held` are the surroundings of attempts that go on.
    pub(crate) fn complete(&self, tried: &Tried, groups: Option<&Groups>, held: &[&Confinement]) {
        tried.mapped_users.get_or_init(|| self.mapped_user());
        if let Ok(confiner) = tried.full.get_or_init(|| self.full(groups, held)) {
            tried.internet.get_or_init(|| self.internet(confiner));
            tried.images.get_or_init(|| self.image(confiner).map_err(|why| why.detail));
        }
        if !self.shim_client.takes_new_plans() {
            return;
        }
        let Ok(separator) = tried.separation.get_or_init(|| self.separation()) else { return };
        // A new network is slow, and the trial at the level `full` has taken the same steps.
        let has_networks = matches!(tried.internet.get(), Some(Ok(())));
        let with_network = |network| {
            if has_networks {
                return Ok(());
            }
            self.separated(separator, |plan| plan.set_own_network(network)).map_err(|why| why.detail)
        };
        tried.closed_network.get_or_init(|| with_network(None));
        tried.gateway_network.get_or_init(|| with_network(Some(Network::Internet(Gateway::default()))));
    }

    fn separation(&self) -> Result<Separator, Inseparable> {
        let mut hidden = self.separation.hidden.clone();
        hidden.push(self.work.path().to_owned());
        let separator = Separator::new(self.fence, hidden, self.separation.reserved.clone())?;
        self.separated(&separator, |_| {}).map_err(|why| Inseparable::Refused(why.detail))?;
        Ok(separator)
    }

    /// Runs a separated attempt, whose plan `adapt` prepares.
    fn separated(&self, separator: &Separator, adapt: impl FnOnce(&mut Plan)) -> Result<(), Unconfinable> {
        self.in_directory(|directory| {
            let mut plan = plan(self.fence, directory);
            adapt(&mut plan);
            separator
                .separate("", Some(UnixUser::with_own_group(MAPPED_USER)), Needed::default(), &mut plan)
                .map_err(failed(FullObstacle::NoPrivateRoot, "find the files to hide"))?;
            self.run(&plan)
        })
    }

    fn full(&self, groups: Option<&Groups>, held: &[&Confinement]) -> Result<Confiner, Unconfinable> {
        let refused = |obstacle, detail: &str| Err(Unconfinable { obstacle, detail: detail.to_owned() });
        let Some(groups) = groups else { return refused(FullObstacle::NoLimits, "see above") };
        if seccomp::with_sockets(Sockets::Internet).is_none() {
            return refused(FullObstacle::UnknownProcessor, std::env::consts::ARCH);
        }
        if self.fence == Fence::UserNamespaces && rustix::process::geteuid().is_root() {
            // Files in `/proc/sys` would belong to the tasks.
            return refused(FullObstacle::NoOwnUser, "Grey has only a user namespace");
        }
        let confiner = Confiner::new(self.fence, self.work.path());
        let view = confiner.view_of(self.work.path());
        if let Some(view) = view.map_err(failed(FullObstacle::NoPrivateRoot, "list the mounts"))? {
            return refused(FullObstacle::DataIsVisible, &view.to_string_lossy());
        }
        held.iter().for_each(|confinement| confiner.reserve(confinement));
        let takes_prepared = in_group(groups, |caps| {
            let attempt = |sees| {
                self.confined(&confiner, None, sees, |plan| {
                    Ok(Plan { resource_caps: Some(caps.clone()), ..plan })
                })
            };
            attempt(Sees::Own)?;
            Ok(confiner.switches_users() && attempt(Sees::Common(Vec::new())).is_ok())
        })?;
        Ok(if takes_prepared { confiner } else { confiner.without_prepared_root() })
    }

    /// Sends no packet.
    fn internet(&self, confiner: &Confiner) -> Result<(), Unconnectable> {
        let refused = |obstacle, detail: String| Unconnectable { obstacle, detail };
        open_devices().map_err(|error| refused(NetworkObstacle::NoDevice, error.to_string()))?;
        self.confined(confiner, Some(Network::Internet(Gateway::default())), Sees::Own, Ok)
            .map_err(|why| refused(NetworkObstacle::Refused, why.detail))
    }

    /// An empty directory serves as the image. The worker's network saves the time for a new one.
    fn image(&self, confiner: &Confiner) -> Result<(), Unconfinable> {
        self.confined(confiner, Some(Network::Host), Sees::Own, |mut plan| {
            if let Some(Confinement { entries, .. }) = &mut plan.confinement {
                *entries = image_root::adapted(std::mem::take(entries), &plan.directory.join(TEMPORARY))?;
            }
            Ok(plan)
        })
    }

    fn mapped_user(&self) -> Result<(), String> {
        user::obstacle(self.fence).map_or(Ok(()), Err)?;
        let identity = Identity { user: UnixUser::with_own_group(MAPPED_USER), groups: Vec::new() };
        let tried = self.in_directory(|directory| {
            let login =
                Login { identity, home: None, closed: Vec::new(), reached: vec![directory.to_owned()] };
            self.run(&Plan { login: Some(login), workdir: Some("/".into()), ..plan(self.fence, directory) })
        });
        tried.map_err(|why| why.detail)
    }

    /// Runs an attempt at the level `full`, whose plan `adapt` completes.
    fn confined(
        &self,
        confiner: &Confiner,
        network: Option<Network>,
        sees: Sees,
        adapt: impl FnOnce(Plan) -> io::Result<Plan>,
    ) -> Result<(), Unconfinable> {
        self.in_directory(|directory| {
            let (confinement, _confined) = confiner
                .confine(None, directory, CAPS.memory_bytes, network.as_ref(), sees)
                .map_err(failed(FullObstacle::NoNamespaces, "create its network"))?;
            let (resource_caps, confinement) = (Some(ResourceCaps::default()), Some(confinement));
            let adapted = adapt(Plan { resource_caps, confinement, network, ..plan(self.fence, directory) });
            self.run(&adapted.map_err(failed(FullObstacle::NoPrivateRoot, "prepare its files"))?)
        })
    }

    fn in_directory(
        &self,
        attempt: impl FnOnce(&Path) -> Result<(), Unconfinable>,
    ) -> Result<(), Unconfinable> {
        let directory = self.work.create(PROBE, None);
        let directory = directory.map_err(failed(FullObstacle::NoPrivateRoot, "create its directory"))?;
        let ran = attempt(&directory.path);
        let work = directory.path.join(WORK);
        let emptied = match remove_left(&work) {
            // Not every stand-in leaves files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            emptied => emptied,
        };
        if emptied.is_err() {
            // The next worker would not start beside files that it cannot remove. As their owner, it can.
            for path in [&work, &work.join(LOCKED)] {
                let _ = rustix::fs::chown(path, Some(rustix::process::geteuid()), None);
            }
        }
        let removed = emptied.and(self.work.discard(PROBE));
        ran.and(removed.map_err(failed(FullObstacle::NoOwnUser, "remove the files of its user")))
    }

    fn run(&self, plan: &Plan) -> Result<(), Unconfinable> {
        let answer = ask(self.shim_client, plan).map_err(io::Error::other);
        let answer = answer.map_err(failed(FullObstacle::NoNamespaces, "start"))?;
        let Answer::Refused(error, position) = answer else { return Ok(()) };
        let (obstacle, step) = match position {
            ROOT_REFUSED => (FullObstacle::NoPrivateRoot, "enter its root file system"),
            NETWORK_REFUSED => (FullObstacle::NoNamespaces, "enter its network"),
            FILTER_REFUSED => (FullObstacle::NoFilter, "filter system calls"),
            _ => (FullObstacle::NoOwnUser, "start and kill a process with a task's rights"),
        };
        Err(failed(obstacle, step)(error))
    }
}

fn in_group<T>(
    groups: &Groups,
    attempt: impl FnOnce(ResourceCaps) -> Result<T, Unconfinable>,
) -> Result<T, Unconfinable> {
    let group = groups.take(CAPS, 1_000).map_err(failed(FullObstacle::NoLimits, "create its cgroup"))?;
    let ran =
        attempt(ResourceCaps { cgroup_files: groups.cgroup_files(&group), group, ..ResourceCaps::default() });
    // A process that is still exiting keeps its group busy, which says nothing about the worker's rights.
    if let Err(error) = groups.discard(&group) {
        tracing::debug!(%error, "the cgroup of a trial stays until the worker exits");
    }
    ran
}

/// Removes the file of the stand-in as the clean-up after a task does, but moves nothing, so that a failure can be undone.
fn remove_left(work: &Path) -> io::Result<()> {
    let locked = open_writable(&OwnedFd::from(File::open(work)?), &CString::new(LOCKED)?)?;
    Ok(rustix::fs::unlinkat(&locked, LEFT, AtFlags::empty())?)
}
