//! Everything that a worker announces about itself by a number, in one table.

use serde::{Deserialize, Serialize};

use super::network::NetworkObstacle;
use super::sandbox::{FullObstacle, LimitsObstacle, SandboxLevel};
use crate::model::tagged::tail::Tail;

/// Declares [`Ability`] with its numbers. It does not compile if an ability has no number, or if a number has 2 meanings.
macro_rules! abilities {
    (
        $($(#[$doc:meta])* $name:ident = $number:literal,)+
        ;
        $($(#[$reason_doc:meta])* $reason:ident($kind:ident) { $($case:ident = $case_number:literal,)+ })+
    ) => {
        /// Something that a worker can do, or the reason why it cannot. A number never changes its meaning.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Ability {
            $($(#[$doc])* $name,)+
            $($(#[$reason_doc])* $reason($kind),)+
            Architecture(Architecture),
        }

        impl Ability {
            pub const fn number(self) -> u16 {
                match self {
                    $(Ability::$name => $number,)+
                    $($(Ability::$reason($kind::$case) => $case_number,)+)+
                    Ability::Architecture(Architecture(low)) => u16::from_be_bytes([0xf6, low]),
                }
            }

            /// `None` for the numbers of later versions.
            #[deny(unreachable_patterns, reason = "a number has 2 meanings")]
            fn of_number(number: u16) -> Option<Ability> {
                match number {
                    0xf600..=0xf6ff => Some(Ability::Architecture(Architecture(number.to_be_bytes()[1]))),
                    $($number => Some(Ability::$name),)+
                    $($($case_number => Some(Ability::$reason($kind::$case)),)+)+
                    _ => None,
                }
            }
        }
    };
}

abilities! {
    // Each of these carries out the task option of that name. Its number is also the tag of the option.
    StopGrace = 1,
    Limits = 2,
    FullIsolation = 5,
    Secrets = 6,
    Mounts = 8,
    Trees = 9,
    Internet = 13,
    HostNetwork = 14,
    ArrayPart = 20,
    Directories = 22,
    OptionalOutputs = 23,
    ImageLayers = 24,
    Links = 27,
    Placeholders = 28,
    Gang = 31,
    Resume = 32,
    CardPart = 33,
    Rendezvous = 34,
    SavedState = 35,
    SharedCard = 36,
    Workdir = 42,
    Warning = 43,
    Requeue = 44,
    Restarts = 45,
    SecretEnv = 46,
    OwnBinary = 47,
    OutputPaths = 50,
    NoIndex = 53,
    PlaceholdersEverywhere = 54,
    EnvironmentLayers = 68,
    RunAs = 76,
    DownloadCache = 90,
    Separated = 92,
    ClosedNetwork = 93,
    GatewayNetwork = 94,
    OfferedInput = 95,
    EnvironmentParts = 96,
    SizedPools = 256,
    LargeOutputs = 257,
    ReadCheck = 258,
    Channel = 259,
    User = 260,
    KeepOnCancel = 264,
    ApiAccess = 268,
    WorkerName = 270,
    GangNames = 271,
    InputTimes = 280,
    ListChanges = 281,
    BestEffortOutputs = 282,
    InputsInPlace = 283,
    AtMostOnce = 284,
    Person = 285,
    PrivateInputs = 286,
    TimeOrder = 287,
    AbsentFiles = 288,
    OutputDirectories = 289,
    KeepAll = 290,

    /// It signs statements of version 2.
    SignVersion2 = 0xf101,
    /// It starts programs inside of attempts.
    Exec = 0xf301,
    /// It connects to ports of attempts.
    Port = 0xf302,
    /// It keeps track of entered attempts, and takes the option `entered`.
    TrackEntering = 0xf303,
    /// Its guards enforce a [`Tolerance`](crate::Tolerance).
    Tolerance = 0xf501,
    /// It runs on the machine and in the directory of the last incarnation that has registered. It has found all attempts
    /// of that one, so an attempt that it does not hold is gone.
    Successor = 0xf502,
    /// It samples the resources that its attempts use.
    Samples = 0xf503,
    /// It can interrupt attempts.
    Interruption = 0xf504,
    /// It is drained, and asks to be removed from the cluster.
    Deregister = 0xf505,
    /// It asks for tolerances while it fetches inputs, and returns attempts with a reason.
    Return = 0xf50a,
    /// It states the facts in the messages of results as [notes](crate::Note).
    Notes = 0xf50b,
    /// It can stop attempts as Ctrl-C does.
    KeyboardInterrupt = 0xf50c,
    /// It takes separated tasks without separating them, because its operator trusts all submitters.
    TrustsSubmitters = 0xf50d,
    /// It samples the GPUs that its attempts hold.
    GpuSamples = 0xf50e,
    /// Its statements name the owner that its certificate names.
    SignOwner = 0xf701,
    ;
    /// It cannot enforce limits.
    NoLimits(LimitsObstacle) {
        NoControlGroups = 0xf001,
        MissingController = 0xf002,
        NotDelegated = 0xf003,
        SharedGroup = 0xf004,
        NoNamespace = 0xf005,
    }
    /// It cannot enforce the level `full`.
    NoFullIsolation(FullObstacle) {
        NoNamespaces = 0xf102,
        NoPrivateRoot = 0xf103,
        NoOwnUser = 0xf104,
        NoFilter = 0xf105,
        UnknownProcessor = 0xf106,
        DataIsVisible = 0xf107,
        NoLimits = 0xf108,
    }
    /// It cannot give tasks the network `internet`.
    NoInternet(NetworkObstacle) {
        NoDevice = 0xf201,
        Refused = 0xf202,
    }
    /// It offers no slots.
    Closed(Closure) {
        Stopping = 0xf401,
        DiskFull = 0xf402,
    }
}

/// The architecture of a worker's CPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Architecture(u8);

impl Architecture {
    /// A position never changes, because it is announced.
    pub const NAMES: [&str; 8] =
        ["x86_64", "aarch64", "riscv64", "powerpc64", "s390x", "loongarch64", "x86", "arm"];

    /// The architecture that Rust calls by this name.
    pub fn named(name: &str) -> Architecture {
        Architecture((1..).zip(Self::NAMES).find(|(_, known)| *known == name).map_or(0, |(number, _)| number))
    }

    pub fn name(self) -> Option<&'static str> {
        Self::NAMES.get(usize::from(self.0).checked_sub(1)?).copied()
    }
}

/// The reason why a worker offers no slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closure {
    /// The worker's process ends soon.
    Stopping,
    DiskFull,
}

impl Closure {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Closure::Stopping => "stopping",
            Closure::DiskFull => "disk_full",
        }
    }
}

/// The abilities of a worker. It keeps the numbers that this version does not know, because all servers must store the
/// same.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Abilities(Vec<u16>);

impl Abilities {
    pub fn of_numbers(numbers: Vec<u16>) -> Abilities {
        Abilities(numbers)
    }

    pub fn numbers(&self) -> &[u16] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, ability: Ability) -> bool {
        self.0.contains(&ability.number())
    }

    /// The abilities that this version knows.
    pub fn iter(&self) -> impl Iterator<Item = Ability> {
        self.0.iter().copied().filter_map(Ability::of_number)
    }

    /// These abilities and further ones.
    #[must_use]
    pub fn with(mut self, further: impl IntoIterator<Item = Ability>) -> Abilities {
        self.0.extend(further.into_iter().map(Ability::number));
        self
    }

    /// The same abilities, ascending by number and each once.
    #[must_use]
    pub fn sorted(mut self) -> Abilities {
        self.0.sort_unstable();
        self.0.dedup();
        self
    }

    /// The isolation that the worker can enforce. `sandbox` is the level that it states beside its abilities.
    pub fn isolation(&self, sandbox: SandboxLevel) -> SandboxLevel {
        if sandbox < SandboxLevel::PidNamespace || !self.has(Ability::Limits) {
            sandbox
        } else if self.has(Ability::FullIsolation) {
            SandboxLevel::Full
        } else {
            sandbox.max(SandboxLevel::Limits)
        }
    }

    pub fn limits_obstacle(&self) -> Option<LimitsObstacle> {
        self.iter().find_map(|one| if let Ability::NoLimits(obstacle) = one { Some(obstacle) } else { None })
    }

    pub fn full_obstacle(&self) -> Option<FullObstacle> {
        // Released workers announce only the obstacle to limits in this case.
        if self.limits_obstacle().is_some() {
            return Some(FullObstacle::NoLimits);
        }
        self.iter().find_map(|one| if let Ability::NoFullIsolation(why) = one { Some(why) } else { None })
    }

    pub fn internet_obstacle(&self) -> Option<NetworkObstacle> {
        self.iter()
            .find_map(|one| if let Ability::NoInternet(obstacle) = one { Some(obstacle) } else { None })
    }

    pub fn closure(&self) -> Option<Closure> {
        self.iter().find_map(|one| if let Ability::Closed(closure) = one { Some(closure) } else { None })
    }
}

impl FromIterator<Ability> for Abilities {
    fn from_iter<I: IntoIterator<Item = Ability>>(abilities: I) -> Abilities {
        Abilities::default().with(abilities)
    }
}

impl Tail for Abilities {
    type Item = u16;

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn of_items(numbers: Vec<u16>) -> Option<Abilities> {
        Some(Abilities(numbers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ability_of_each_number_has_that_number() {
        let known = (0..=u16::MAX).filter_map(|number| Some((number, Ability::of_number(number)?)));
        known.for_each(|(number, ability)| assert_eq!(ability.number(), number, "{ability:?}"));
    }

    #[test]
    fn numbers_of_released_workers_keep_their_meaning() {
        let of = |numbers: &[u16]| Abilities::of_numbers(numbers.to_vec());
        let signs = of(&[0xf101]);
        assert!(signs.has(Ability::SignVersion2) && signs.full_obstacle().is_none());
        assert_eq!(of(&[0xf101, 0xf103]).full_obstacle(), Some(FullObstacle::NoPrivateRoot));
        let no_limits = of(&[0xf003, 0xf101]);
        assert_eq!(no_limits.limits_obstacle(), Some(LimitsObstacle::NotDelegated));
        assert_eq!(no_limits.full_obstacle(), Some(FullObstacle::NoLimits));
        assert_eq!(of(&[0xf201]).internet_obstacle(), Some(NetworkObstacle::NoDevice));
        assert_eq!(of(&[0xf402]).closure(), Some(Closure::DiskFull));
        assert!(of(&[0xf602]).has(Ability::Architecture(Architecture::named("aarch64"))));
    }

    #[test]
    fn unknown_numbers_are_stored_and_mean_nothing() {
        let later = Abilities::of_numbers(vec![0xfffe, 2, 2]).sorted();
        assert_eq!(later.numbers(), [2, 0xfffe]);
        assert_eq!(later.iter().collect::<Vec<_>>(), [Ability::Limits]);
    }
}
