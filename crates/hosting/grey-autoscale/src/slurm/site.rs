//! The pools that suit a site. They follow from its partitions, and from the requests that `sbatch` accepts.

use std::cmp::Reverse;

use grey_client::units;
use serde::{Deserialize, Serialize};

use super::{Request, cluster_option, fixes_size};
use crate::command::{CommandError, run};
use crate::size::{GPU, Size};

const MINUTE_MS: u64 = 60_000;
/// The times that are tried unless the user names one, in minutes. A QOS can allow less than its partition.
const USUAL_MINUTES: [u64; 7] = [1_440, 720, 480, 240, 120, 60, 30];
/// The parts of a node's memory and of its CPUs and GPUs that are tried, in percent. Sites keep some memory for the
/// system, and can limit the size of a job.
const PARTS: [(u64, u32); 7] = [(100, 100), (95, 100), (90, 100), (85, 90), (45, 50), (22, 25), (11, 12)];
/// The most kinds of nodes of a partition that get a pool.
const MAX_KINDS: usize = 6;
const MAX_NAME_BYTES: usize = 28;

#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    #[error("{0}; log in to a host on which Slurm's commands work")]
    NoSlurm(CommandError),
    #[error("Slurm has no partition `{name}`; its partitions are {known}")]
    UnknownPartition { name: String, known: String },
    #[error("Slurm has no default partition; choose among {known} with --partition")]
    NoDefault { known: String },
    #[error(
        "the partition `{partition}` allows jobs of at most {limit}; lower --time, or choose another --partition"
    )]
    TooLong { partition: String, limit: String },
    #[error(
        "Slurm refuses a job in the partition `{partition}`: {error}; check --account, --partition, --time and --sbatch"
    )]
    Refused { partition: String, error: CommandError },
}

/// The choices of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteWish {
    pub account: Option<String>,
    /// Without any: the default partition, and one with GPUs if that has none.
    pub partitions: Vec<String>,
    pub time_ms: Option<u64>,
    /// Further options of `sbatch`.
    pub options: Vec<String>,
}

/// A pool whose smallest and largest allocations Slurm accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SitePool {
    pub name: String,
    pub partition: String,
    pub size: Size,
    pub gpu_type: Option<String>,
    /// The nodes of its partition that are at least as large.
    pub nodes: u32,
    pub time_ms: u64,
    pub is_whole: bool,
    pub is_for_gpus: bool,
    /// All of its options of `sbatch`.
    pub options: Vec<String>,
}

/// Equal nodes of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Kind {
    size: Size,
    gpu_type: Option<String>,
    nodes: u32,
}

#[derive(Debug, Default)]
struct Partition {
    name: String,
    is_default: bool,
    is_exclusive: bool,
    max_time_ms: Option<u64>,
    kinds: Vec<Kind>,
}

/// A time such as `2-00:00:00` or `30:00`. `None` for `infinite`.
fn time_ms(text: &str) -> Option<u64> {
    let (days, clock) = text.split_once('-').unwrap_or(("0", text));
    let mut seconds = 0u64;
    for part in clock.split(':') {
        seconds = seconds.checked_mul(60)?.checked_add(part.parse().ok()?)?;
    }
    days.parse::<u64>().ok()?.checked_mul(86_400)?.checked_add(seconds)?.checked_mul(1_000)
}

/// The types and numbers of GPUs in a text such as `gpu:a100:4(S:0,1),shard:8`.
fn gpus_in(resources: &str) -> Vec<(Option<String>, u32)> {
    let mut found = Vec::new();
    for resource in resources.split(',') {
        let fields = Vec::from_iter(resource.split('(').next().unwrap_or_default().split(':'));
        let (kind, count) = match fields[..] {
            [GPU, count] => (None, count),
            [GPU, kind, .., count] => (Some(kind.to_owned()), count),
            _ => continue,
        };
        found.extend(count.parse().ok().filter(|count| *count > 0).map(|count| (kind, count)));
    }
    found
}

fn partitions_in(listed: &str) -> Vec<Partition> {
    let mut partitions = Vec::<Partition>::new();
    for line in listed.lines() {
        let fields = Vec::from_iter(line.split('|').map(|field| field.trim().trim_end_matches('+')));
        let [marked, time, sharing, nodes, cpus, memory_mib, resources] = fields[..] else { continue };
        let (Ok(nodes @ 1..), Ok(cpus), Ok(memory_mib)) =
            (nodes.parse(), cpus.parse(), memory_mib.parse::<u64>())
        else {
            continue;
        };
        let name = marked.trim_end_matches('*');
        if partitions.iter().all(|known| known.name != name) {
            partitions.push(Partition {
                name: name.to_owned(),
                is_default: marked != name,
                is_exclusive: sharing == "EXCLUSIVE",
                max_time_ms: time_ms(time),
                kinds: Vec::new(),
            });
        }
        let Some(partition) = partitions.iter_mut().find(|known| known.name == name) else { continue };
        let mut gpus = gpus_in(resources);
        if gpus.is_empty() {
            gpus.push((None, 0));
        }
        for (gpu_type, count) in gpus {
            let size = Size { cpus, memory_bytes: memory_mib.saturating_mul(1 << 20), ..Size::default() }
                .with_gpus(count);
            match partition.kinds.iter_mut().find(|kind| kind.size == size && kind.gpu_type == gpu_type) {
                Some(kind) => kind.nodes = kind.nodes.saturating_add(nodes),
                None => partition.kinds.push(Kind { size, gpu_type, nodes }),
            }
        }
    }
    partitions
}

impl Partition {
    fn has_gpus(&self) -> bool {
        self.kinds.iter().any(|kind| kind.size.gpus() > 0)
    }

    /// The most common kind first, where the wait is shortest, and then each that offers something more.
    fn useful_kinds(&self) -> Vec<&Kind> {
        let mut kinds = Vec::from_iter(&self.kinds);
        kinds.sort_by_key(|kind| Reverse(kind.nodes));
        let mut useful = Vec::<&Kind>::new();
        for kind in kinds {
            let covers =
                |other: &&Kind| other.gpu_type == kind.gpu_type && kind.size.lack(&other.size).is_none();
            if !useful.iter().any(covers) {
                useful.push(kind);
            }
        }
        useful.truncate(MAX_KINDS);
        useful
    }

    fn too_long(&self) -> SiteError {
        let limit = units::shown_span(self.max_time_ms.unwrap_or(0));
        SiteError::TooLong { partition: self.name.clone(), limit }
    }

    /// The times to try, the longest first.
    fn times_ms(&self, wish: &SiteWish) -> Vec<u64> {
        let usual = USUAL_MINUTES.map(|minutes| minutes * MINUTE_MS);
        let mut times = wish.time_ms.map_or_else(|| usual.to_vec(), |time_ms| vec![time_ms]);
        times.iter_mut().for_each(|time_ms| *time_ms = self.max_time_ms.unwrap_or(u64::MAX).min(*time_ms));
        times.dedup();
        times
    }

    /// The pool for a kind of nodes, with the longest time and the largest size that Slurm accepts.
    fn pool(&self, kind: &Kind, wish: &SiteWish, accepts: Accepts<'_>) -> Result<SitePool, CommandError> {
        let mut options = vec![format!("--partition={}", self.name)];
        options.extend(wish.account.iter().map(|account| format!("--account={account}")));
        options.extend_from_slice(&wish.options);
        let gpu_type = kind.gpu_type.as_deref();
        let test = |size: &Size, time_ms| accepts(&Request { size, gpu_type, time_ms, options: &options });
        let without_gpu = kind.size.part_for(&grey_api::WorkerShape::default());
        let smallest = without_gpu.clone().with_gpus(kind.size.gpus().min(1));
        let time_ms = first_accepted(self.times_ms(wish), |time_ms| test(&smallest, *time_ms))?;
        let sizes = PARTS.map(|(memory_percent, percent)| {
            let part = |count: u32| (count.saturating_mul(percent) / 100).max(1).min(count);
            let memory_bytes = ((kind.size.memory_bytes >> 20) * memory_percent / 100) << 20;
            Size { cpus: part(kind.size.cpus), memory_bytes, ..Size::default() }
                .with_gpus(part(kind.size.gpus()))
        });
        let size = first_accepted(sizes.into(), |size| test(size, time_ms)).unwrap_or(smallest);
        let is_as_large = |other: &&Kind| other.gpu_type == kind.gpu_type && size.lack(&other.size).is_none();
        Ok(SitePool {
            nodes: self
                .kinds
                .iter()
                .filter(is_as_large)
                .fold(0, |sum, other| other.nodes.saturating_add(sum)),
            name: String::new(),
            partition: self.name.clone(),
            is_for_gpus: size.gpus() > 0 && test(&without_gpu, time_ms).is_err(),
            is_whole: self.is_exclusive || fixes_size(&options),
            size,
            gpu_type: kind.gpu_type.clone(),
            time_ms,
            options,
        })
    }

    /// Fails only if Slurm accepts none of its kinds of nodes. A constraint of the user can exclude some.
    fn pools(&self, wish: &SiteWish, accepts: Accepts<'_>) -> Result<Vec<SitePool>, SiteError> {
        if self.max_time_ms.is_some_and(|time_ms| time_ms < 2 * MINUTE_MS) {
            return Err(self.too_long());
        }
        let mut pools = Vec::new();
        let mut refusal = None;
        for kind in self.useful_kinds() {
            match self.pool(kind, wish, accepts) {
                Ok(pool) => pools.push(pool),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        match refusal {
            Some(error) if pools.is_empty() => {
                Err(SiteError::Refused { partition: self.name.clone(), error })
            }
            _ => Ok(pools),
        }
    }
}

/// Tells whether Slurm would accept a request.
type Accepts<'a> = &'a dyn Fn(&Request<'_>) -> Result<(), CommandError>;

/// The first candidate that passes, or else the refusal of the last one, which asks for the least.
fn first_accepted<T: Default>(
    candidates: Vec<T>,
    test: impl Fn(&T) -> Result<(), CommandError>,
) -> Result<T, CommandError> {
    let mut outcome = Ok(T::default());
    for candidate in candidates {
        outcome = test(&candidate).map(|()| candidate);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Gives each pool a name of its own that can begin the name of a node.
fn name_pools(pools: &mut [SitePool]) {
    let mut names = Vec::new();
    for pool in pools {
        let wanted =
            pool.partition.to_ascii_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        let mut stem = if wanted.starts_with(char::is_alphabetic) { wanted } else { format!("p{wanted}") };
        stem.truncate(MAX_NAME_BYTES);
        pool.name.clone_from(&stem);
        for number in 2.. {
            if !names.contains(&pool.name) {
                break;
            }
            pool.name = format!("{stem}-{number}");
        }
        names.push(pool.name.clone());
    }
}

fn choose(
    partitions: &[Partition],
    wish: &SiteWish,
    accepts: Accepts<'_>,
) -> Result<Vec<SitePool>, SiteError> {
    let known = Vec::from_iter(partitions.iter().map(|partition| partition.name.as_str())).join(", ");
    let mut chosen = Vec::new();
    for name in &wish.partitions {
        let found = partitions.iter().find(|partition| partition.name == *name);
        chosen.push(
            found.ok_or_else(|| SiteError::UnknownPartition { name: name.clone(), known: known.clone() })?,
        );
    }
    if chosen.is_empty() {
        let default = partitions.iter().find(|partition| partition.is_default);
        chosen.push(default.ok_or(SiteError::NoDefault { known })?);
    }
    let mut pools = Vec::new();
    for partition in &chosen {
        if partition.max_time_ms.is_some() && wish.time_ms > partition.max_time_ms {
            return Err(partition.too_long());
        }
        pools.extend(partition.pools(wish, accepts)?);
    }
    if wish.partitions.is_empty() && pools.iter().all(|pool| pool.size.gpus() == 0) {
        // Other names often stand for partitions with special terms, such as preemption.
        let mut others = Vec::from_iter(partitions.iter().filter(|partition| partition.has_gpus()));
        others.sort_by_key(|other| {
            (other.name != GPU, !other.name.contains(GPU), Reverse(other.max_time_ms.unwrap_or(u64::MAX)))
        });
        pools.extend(others.iter().find_map(|other| other.pools(wish, accepts).ok()).unwrap_or_default());
    }
    // Tasks without GPUs keep off the nodes that have some, if there are others.
    if pools.iter().any(|pool| pool.size.gpus() == 0) {
        pools.iter_mut().for_each(|pool| pool.is_for_gpus = pool.size.gpus() > 0);
    }
    name_pools(&mut pools);
    Ok(pools)
}

/// Asks Slurm for its partitions, and returns the pools for a wish.
pub fn pools_for(wish: &SiteWish) -> Result<Vec<SitePool>, SiteError> {
    let mut words =
        ["sinfo", "--noheader", "--exact", "--format=%P|%l|%h|%D|%c|%m|%G"].map(str::to_owned).to_vec();
    // A hidden partition can be used by its name.
    words.extend((!wish.partitions.is_empty()).then(|| "--all".to_owned()));
    words.extend(cluster_option(&wish.options));
    let listed = run(&words, "", "").map_err(SiteError::NoSlurm)?;
    choose(&partitions_in(&listed), wish, &|request| request.test())
}

/// The address of some compute node, to find the interface through which such nodes reach this host.
pub fn address_of_a_node() -> Option<String> {
    let listed = run(&["sinfo", "--noheader", "--Node", "--format=%o"].map(str::to_owned), "", "").ok()?;
    listed.split_whitespace().next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: &str = "\
        standard*|2-00:00:00|NO|2|128|2000000|(null)\n\
        standard*|2-00:00:00|NO|90|48|191000|(null)\n\
        standard*|2-00:00:00|NO|10|48|191005|(null)\n\
        preempt|infinite|NO|4|64|500000|gpu:h100:8\n\
        GPU_long|4:00:00|EXCLUSIVE|8|32|256000|gpu:a100:4(S:0,1),shard:16\n\
        gpu|30:00|NO|3|16|64000|gpu:2\n";

    fn refusal() -> CommandError {
        CommandError::Start { program: "sbatch".to_owned(), error: std::io::Error::other("refused") }
    }

    fn shown(wish: &SiteWish, accepts: impl Fn(&Request<'_>) -> bool) -> Result<Vec<String>, String> {
        let test = |request: &Request<'_>| if accepts(request) { Ok(()) } else { Err(refusal()) };
        let pools = choose(&partitions_in(SITE), wish, &test).map_err(|error| error.to_string())?;
        let line = |pool: &SitePool| {
            let Size { cpus, memory_bytes, .. } = pool.size;
            let marks = [(pool.is_whole, " whole"), (pool.is_for_gpus, " gpus-only")];
            let marks = String::from_iter(marks.iter().filter(|(is_set, _)| *is_set).map(|(_, mark)| *mark));
            let minutes = pool.time_ms / MINUTE_MS;
            format!("{} {cpus} {} {} {minutes}{marks}", pool.name, memory_bytes >> 20, pool.size.gpus())
        };
        Ok(pools.iter().map(line).collect())
    }

    #[test]
    fn default_partition_gets_a_pool_for_each_useful_kind_and_gpus_come_from_another() {
        let expected =
            ["standard 48 191000 0 1440", "standard-2 128 2000000 0 1440", "gpu 16 64000 2 30 gpus-only"];
        assert_eq!(shown(&SiteWish::default(), |_| true).unwrap(), expected);
    }

    #[test]
    fn pool_shrinks_to_the_time_and_the_size_that_slurm_accepts() {
        let wish = SiteWish { partitions: vec!["GPU_long".to_owned()], ..SiteWish::default() };
        let accepts = |request: &Request<'_>| {
            request.time_ms <= 150 * MINUTE_MS
                && (1..=2).contains(&request.size.gpus())
                && request.gpu_type == Some("a100")
        };
        assert_eq!(shown(&wish, accepts).unwrap(), ["gpu-long 16 115200 2 120 whole gpus-only"]);
    }

    #[test]
    fn wrong_wish_is_refused_with_its_remedy() {
        let of = |partition: &str, time_ms| SiteWish {
            partitions: vec![partition.to_owned()],
            time_ms,
            ..Default::default()
        };
        assert!(shown(&of("cpu", None), |_| true).unwrap_err().contains("standard, preempt, GPU_long, gpu"));
        assert!(shown(&of("gpu", Some(60 * MINUTE_MS)), |_| true).unwrap_err().contains("at most 30"));
        assert!(shown(&of("gpu", None), |_| false).unwrap_err().contains("check --account"));
    }
}
