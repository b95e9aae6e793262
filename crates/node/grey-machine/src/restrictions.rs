//! The restrictions of a container or a service that explain why a trial of the sandbox has failed.

use grey_core::{Abilities, FullObstacle, LimitsObstacle};
use rustix::fs::StatVfsMountFlags;
use rustix::thread::CapabilitySet;

/// The capabilities that root needs for the level `full`. A position is announced as a bit, so it never changes.
const NEEDED: [(CapabilitySet, &str); 8] = [
    (CapabilitySet::SYS_ADMIN, "CAP_SYS_ADMIN"),
    (CapabilitySet::NET_ADMIN, "CAP_NET_ADMIN"),
    (CapabilitySet::SETUID, "CAP_SETUID"),
    (CapabilitySet::SETGID, "CAP_SETGID"),
    (CapabilitySet::CHOWN, "CAP_CHOWN"),
    (CapabilitySet::DAC_OVERRIDE, "CAP_DAC_OVERRIDE"),
    (CapabilitySet::FOWNER, "CAP_FOWNER"),
    (CapabilitySet::KILL, "CAP_KILL"),
];
const NO_SYS_ADMIN: u16 = 1;
const READ_ONLY_CGROUPS: u16 = 1 << 8;
const SECCOMP: u16 = 1 << 9;
const APPARMOR: u16 = 1 << 10;
const BITS: u16 = 0x0fff;
/// The first of the numbers by which a worker announces these bits among its abilities. Servers only store them.
const FIRST_NUMBER: u16 = 0xe000;

/// The capabilities that this thread can use.
pub fn own_capabilities() -> CapabilitySet {
    rustix::thread::capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.effective)
}

/// The restrictions of a worker. They decide nothing, because only a trial shows what works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restrictions(u16);

impl Restrictions {
    pub fn here() -> Restrictions {
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        // Other users get their capabilities from a user namespace.
        let own =
            if rustix::process::geteuid().is_root() { own_capabilities() } else { CapabilitySet::all() };
        let lacking = NEEDED.iter().enumerate().map(|(bit, (needed, _))| (1 << bit, !own.contains(*needed)));
        // In version 1, the directory above the hierarchies is read-only on most machines.
        let cgroups = rustix::fs::statvfs("/sys/fs/cgroup/memory/tasks")
            .or_else(|_| rustix::fs::statvfs("/sys/fs/cgroup/cgroup.procs"));
        let others = [
            (READ_ONLY_CGROUPS, cgroups.is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))),
            (SECCOMP, read("/proc/self/status").contains("\nSeccomp:\t2")),
            (APPARMOR, read("/proc/self/attr/current").contains("(enforce)")),
        ];
        Restrictions(lacking.chain(others).filter(|(_, holds)| *holds).map(|(bit, _)| bit).sum())
    }

    /// The restrictions that a worker has announced.
    pub fn of(abilities: &Abilities) -> Restrictions {
        let announced = abilities.numbers().iter().find(|number| **number & !BITS == FIRST_NUMBER);
        Restrictions(announced.map_or(0, |number| number & BITS))
    }

    pub fn added_to(self, abilities: &Abilities) -> Abilities {
        let own = (self.0 != 0).then_some(FIRST_NUMBER | self.0);
        Abilities::of_numbers(abilities.numbers().iter().copied().chain(own).collect())
    }

    /// The reason why the level `limits` is missing, with its remedy.
    pub fn explain_limits(self, obstacle: LimitsObstacle) -> String {
        let causes = match obstacle {
            LimitsObstacle::NotDelegated => READ_ONLY_CGROUPS,
            LimitsObstacle::NoNamespace => NO_SYS_ADMIN | SECCOMP | APPARMOR,
            LimitsObstacle::NoControlGroups
            | LimitsObstacle::MissingController
            | LimitsObstacle::SharedGroup => 0,
        };
        Restrictions(self.0 & causes).explain(obstacle.explanation())
    }

    /// The same for the level `full`.
    pub fn explain_full(self, obstacle: FullObstacle) -> String {
        match obstacle {
            FullObstacle::UnknownProcessor | FullObstacle::DataIsVisible => obstacle.explanation().to_owned(),
            _ => self.explain(obstacle.explanation()),
        }
    }

    /// A certain cause replaces the `general` advice. A profile may allow everything, so it is only a suspect.
    fn explain(self, general: &str) -> String {
        let has = |bit: u16| self.0 & bit != 0;
        let lacking = NEEDED.iter().enumerate().filter(|(bit, _)| has(1 << bit));
        let lacking: Vec<&str> = lacking.map(|(_, (_, name))| *name).collect();
        let mut causes = Vec::new();
        if !lacking.is_empty() {
            causes.push(format!(
                "the worker lacks {}, which its container or service must grant",
                lacking.join(", ")
            ));
        }
        if has(READ_ONLY_CGROUPS) {
            causes.push(
                "the cgroups are mounted read-only, so root must remount them before Grey starts".to_owned(),
            );
        }
        if causes.is_empty() {
            let lead = if has(SECCOMP | APPARMOR) { "if that does not help, " } else { "" };
            causes.push(format!("{lead}{general}"));
        }
        for (_, name) in
            [(SECCOMP, "seccomp"), (APPARMOR, "AppArmor")].into_iter().filter(|(bit, _)| has(*bit))
        {
            causes.insert(
                0,
                format!("the worker's {name} profile may forbid the sandbox, so set it to Unconfined"),
            );
        }
        causes.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_restrictions_are_read_back_and_mean_no_ability() {
        for restrictions in (0..=BITS).map(Restrictions) {
            let abilities = restrictions.added_to(&Abilities::default());
            assert_eq!((Restrictions::of(&abilities), abilities.iter().next()), (restrictions, None));
        }
    }

    #[test]
    fn only_a_certain_cause_replaces_the_general_advice() {
        let said = |bits| Restrictions(bits).explain_full(FullObstacle::NoNamespaces);
        assert_eq!(said(0), FullObstacle::NoNamespaces.explanation());
        assert!(
            said(0b1_0010).contains("lacks CAP_NET_ADMIN, CAP_CHOWN,") && !said(0b10).contains("as root")
        );
        assert!(said(APPARMOR).starts_with("the worker's AppArmor") && said(APPARMOR).ends_with(&said(0)));
        assert!(!Restrictions(BITS).explain_full(FullObstacle::DataIsVisible).contains("CAP_"));
    }
}
