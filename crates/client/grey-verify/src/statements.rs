//! The circumstances under which an attempt ran, and the reader's requirements for them.

use grey_proof::{Digest, Flag, Proof, USER_FLAG};
use grey_request::{SandboxLevel, TaskSpec, Tier};

use crate::verdict::{Door, Findings, Gap};

/// The name of the check of requirements.
pub(crate) const REQUIRED: &str = "required";
/// The same for `--reproduced`.
pub(crate) const OWNERS: &str = "owners";

/// The signed circumstances of an attempt.
#[derive(PartialEq, Eq)]
pub(crate) struct Circumstances {
    pub(crate) tenant: String,
    /// The name and the id of its Unix user, as in `ada:1500`.
    pub(crate) user: Option<String>,
    pub(crate) worker: Digest,
    pub(crate) owner: Option<String>,
    pub(crate) tier: String,
    pub(crate) isolation: String,
    /// Its start, its duration, its CPU time and its peak memory.
    pub(crate) usage: [u64; 4],
    pub(crate) is_noop: bool,
    /// `None` for a flag of a later version.
    flags: Vec<Option<Flag>>,
}

impl Circumstances {
    pub(crate) fn of(proof: &Proof) -> Circumstances {
        let (claims, known) =
            (proof.claims(), |name| Flag::ALL.iter().copied().find(|flag| flag.name() == name));
        Circumstances {
            tenant: claims.tenant.to_owned(),
            user: proof.user().map(str::to_owned),
            worker: claims.worker_id,
            owner: proof.owner().map(str::to_owned),
            tier: proof.tier().to_owned(),
            isolation: proof.isolation().to_owned(),
            usage: [claims.started_at_ms, claims.duration_us, claims.cpu_time_us, claims.peak_memory_bytes],
            is_noop: proof.executor() == "noop",
            flags: proof.flags().filter(|flag| !flag.starts_with(USER_FLAG)).map(known).collect(),
        }
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&Some(flag))
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let names: usize = self.owner.iter().chain(&self.user).map(String::len).sum();
        self.tenant.len() + names + self.tier.len() + self.isolation.len() + self.flags.capacity()
    }

    /// Notes the gaps and the open doors of a task that ran like this.
    pub(crate) fn note(&self, task: u64, findings: &mut Findings) {
        let is_untracked = !(self.is_noop || self.has(Flag::Entered) || self.has(Flag::NotEntered));
        for (applies, gap, predicate) in [
            (
                self.has(Flag::Entered),
                Gap::Entered,
                "had somebody enter, as with `grey task exec`, who could change the result",
            ),
            (
                self.has(Flag::Channel),
                Gap::Channel,
                "had a channel or streamed input, by which the tenant could send any data",
            ),
            (
                self.has(Flag::UndeclaredReads),
                Gap::UndeclaredReads,
                "had undeclared reads: data of the worker that no hash covers",
            ),
            (is_untracked, Gap::Unknown, "ran before an upgrade, so it is unknown whether somebody entered"),
            (self.flags.contains(&None), Gap::Unknown, "had a flag that only a later version of Grey knows"),
        ] {
            if applies {
                findings.gap_of_task(gap, task, predicate);
            }
        }
        let is_open = !self.is_noop && self.isolation != SandboxLevel::Full.name();
        for (applies, door, predicate) in [
            (
                is_open,
                Door::Isolation,
                "ran below the isolation level `full`, within reach of the worker's files and other tasks",
            ),
            (
                self.has(Flag::UndeclaredReads),
                Door::UndeclaredReads,
                "had undeclared reads: files of the worker that are not among the inputs",
            ),
            (
                self.has(Flag::Warning),
                Door::Warning,
                "could get a signal before the timeout, and finish early",
            ),
        ] {
            if applies {
                findings.door(door, task, predicate);
            }
        }
    }
}

/// The Unix user of a statement, for people.
pub(crate) fn shown_user(signed: &str) -> String {
    signed.split_once(':').map_or_else(|| signed.to_owned(), |(name, uid)| format!("{name} (uid {uid})"))
}

/// The requirements of a reader, from flags or from a task file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Requirements {
    pub tenant: Option<String>,
    /// The name of a Unix user.
    pub user: Option<String>,
    /// The lowest trust tier, and the lowest isolation level.
    pub tier: Option<String>,
    pub isolation: Option<String>,
    /// The number of other owners whose workers must have reproduced each result.
    pub reproduced: Option<u32>,
}

/// Whether a name comes before the required one. An unknown name, such as a laboratory's tier, counts as the lowest.
fn is_below(ascending: &[&str], own: &str, required: &str) -> bool {
    let rank = |name| ascending.iter().position(|known| *known == name).unwrap_or(0);
    rank(own) < rank(required)
}

impl Requirements {
    pub(crate) fn of_task(spec: &TaskSpec, tenant: Option<String>) -> Requirements {
        let isolation = match (spec.options.full_isolation, spec.options.limits) {
            (Some(()), _) => SandboxLevel::Full,
            (None, Some(_)) => SandboxLevel::Limits,
            (None, None) => spec.constraints.sandbox,
        };
        let tier = Some(spec.constraints.tier.name().to_owned());
        Requirements {
            tenant,
            user: None,
            tier,
            isolation: Some(isolation.name().to_owned()),
            reproduced: None,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.tenant.is_none() && self.user.is_none() && self.tier.is_none() && self.isolation.is_none()
    }

    /// Whether some workers would not meet them. Every program runs at least in a process group of its own.
    pub(crate) fn excludes_workers(&self) -> bool {
        let (tiers, levels) = (Tier::ASKED_FOR.map(Tier::name), SandboxLevel::ALL.map(SandboxLevel::name));
        self.tier.as_ref().is_some_and(|tier| is_below(&tiers, Tier::Software.name(), tier))
            || self
                .isolation
                .as_ref()
                .is_some_and(|level| is_below(&levels, SandboxLevel::ProcessGroup.name(), level))
    }

    /// The requirements that an attempt fails, each as the rest of a sentence about it.
    pub(crate) fn unmet(&self, own: &Circumstances) -> Vec<String> {
        let (tiers, levels) = (Tier::ASKED_FOR.map(Tier::name), SandboxLevel::ALL.map(SandboxLevel::name));
        let isolation = self.isolation.as_ref().filter(|_| !own.is_noop);
        let name = own.user.as_deref().and_then(|user| user.split(':').next());
        let user = self.user.as_deref().filter(|user| name != Some(*user)).map(|user| {
            let own = name
                .map_or_else(|| "without a mapped user".to_owned(), |name| format!("as the user `{name}`"));
            format!("ran {own}, where `{user}` is required")
        });
        let unmet = [
            ("for the tenant", &own.tenant, self.tenant.as_ref().filter(|tenant| **tenant != own.tenant)),
            ("at the tier", &own.tier, self.tier.as_ref().filter(|tier| is_below(&tiers, &own.tier, tier))),
            (
                "at the isolation level",
                &own.isolation,
                isolation.filter(|level| is_below(&levels, &own.isolation, level)),
            ),
        ];
        unmet
            .into_iter()
            .filter_map(|(what, own, required)| {
                Some(format!("ran {what} `{own}`, where `{}` is required", required?))
            })
            .chain(user)
            .collect()
    }

    /// Ends the check, which shows as holding only if the reader has asked for it.
    pub(crate) fn end(&self, findings: &mut Findings) {
        let all = [
            ("tenant", &self.tenant),
            ("user", &self.user),
            ("tier", &self.tier),
            ("isolation level", &self.isolation),
        ];
        let given = Vec::from_iter(
            all.iter().filter_map(|(what, value)| Some(format!("the {what} `{}`", value.as_ref()?))),
        );
        findings.end(REQUIRED, given.len(), format!("each task meets {}", given.join(" and ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tier_of_a_laboratory_meets_only_the_lowest_requirement() {
        let tiers = Tier::ASKED_FOR.map(Tier::name);
        let met = |own| tiers.iter().filter(|required| !is_below(&tiers, own, required)).count();
        assert_eq!(["software", "lab-hardware", "hardware-degraded", "hardware"].map(met), [1, 1, 3, 4]);
    }
}
