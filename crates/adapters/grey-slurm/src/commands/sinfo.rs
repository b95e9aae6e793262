//! `sinfo`.

use std::collections::BTreeMap;

use grey_api::{Capacity, EqualWorkers, PartitionTerms};
use grey_request::GPU_MODEL_LABEL;
use grey_sbatch::{Parsed, values};

use crate::cluster::Connect;
use crate::error::Result;
use crate::submit::max_seconds;
use crate::text::table::{Field, Table};
use crate::text::time::short;
use crate::text::{print, variable};

pub(super) const OPTIONS: &str = "p,partitions/partition= n,nodes= t,states= d,dead r,responding R,list-reasons \
    o,format= O,Format= N,Node s,summarize l,long h,noheader a,all hide e,exact";
pub(super) const REFUSED: &str = "i,iterate= S,sort= T,reservation json yaml";

/// Stands for an amount that only a public queue shows.
const UNKNOWN: &str = "N/A";

/// Nodes of a partition that look alike. Each has 1 name.
pub(super) struct Nodes {
    pub(super) partition: PartitionTerms,
    pub(super) nodes: Vec<EqualWorkers>,
}

/// The short and the long name of a node's state.
pub(super) fn state(node: &EqualWorkers) -> (&'static str, &'static str) {
    match (node.present, node.open, node.held_cpu_millicores) {
        (false, ..) => ("down", "down"),
        (_, false, 0) => ("drain", "drained"),
        (_, false, _) => ("drng", "draining"),
        (.., 0) => ("idle", "idle"),
        (.., held) if held < node.cpu_millicores => ("mix", "mixed"),
        _ => ("alloc", "allocated"),
    }
}

fn listed(entries: impl Iterator<Item = String>) -> String {
    entries.reduce(|all, next| format!("{all},{next}")).unwrap_or("(null)".to_owned())
}

/// Amounts of a node's devices. GPUs have their model as their type, spelled as Slurm detects it.
fn typed(node: &EqualWorkers, devices: &BTreeMap<String, u32>) -> String {
    let model =
        node.labels.get(GPU_MODEL_LABEL).map(|model| model.to_lowercase().replace([' ', ':', ','], "_"));
    listed(devices.iter().map(|(kind, count)| match &model {
        Some(model) if kind == "gpu" => format!("{kind}:{model}:{count}"),
        _ => format!("{kind}:{count}"),
    }))
}

pub(super) fn generic_resources(node: &EqualWorkers) -> String {
    typed(node, &node.devices)
}

pub(super) fn used_resources(node: &EqualWorkers) -> String {
    node.held_devices.as_ref().map_or(UNKNOWN.to_owned(), |held| typed(node, held))
}

pub(super) fn used_memory(node: &EqualWorkers) -> String {
    node.held_memory_bytes.map_or(UNKNOWN.to_owned(), |bytes| (bytes >> 20).to_string())
}

pub(super) fn features(node: &EqualWorkers) -> String {
    listed(node.labels.iter().filter(|(_, value)| *value == "true").map(|(key, _)| key.clone()))
}

/// The reason why a node takes no jobs.
fn reason(node: &EqualWorkers) -> Option<&'static str> {
    if node.present { (!node.open).then_some("Takes no tasks") } else { Some("Not responding") }
}

fn sort(nodes: &mut [EqualWorkers]) {
    fn order(node: &EqualWorkers) -> (Option<(&str, Option<u32>)>, &EqualWorkers) {
        (node.names.first().map(|name| values::host_order(name)), node)
    }
    nodes.sort_by(|one, next| order(one).cmp(&order(next)));
}

/// A node for each of the workers, in the order of their names.
pub(super) fn single_nodes(kinds: Vec<EqualWorkers>) -> Vec<EqualWorkers> {
    let mut nodes = Vec::new();
    for mut workers in kinds {
        let names = std::mem::take(&mut workers.names).into_iter();
        nodes.extend(names.map(|name| EqualWorkers { names: vec![name], ..workers.clone() }));
    }
    sort(&mut nodes);
    nodes
}

impl Nodes {
    /// All partitions with their nodes.
    pub(super) fn of(capacity: Capacity) -> Vec<Nodes> {
        let all = single_nodes(capacity.workers);
        let with_nodes = |partition: PartitionTerms| Nodes {
            nodes: all.iter().filter(|node| node.partitions.contains(&partition.name)).cloned().collect(),
            partition,
        };
        capacity.partitions.into_iter().map(with_nodes).collect()
    }

    pub(super) fn names(&self) -> String {
        values::host_list(&self.nodes.iter().flat_map(|node| &node.names).collect::<Vec<_>>())
    }

    fn each<T: ToString>(&self, value: fn(&EqualWorkers) -> T) -> String {
        self.nodes.first().map_or("n/a".to_owned(), |node| value(node).to_string())
    }

    /// The allocated, idle, other and total amount, from the allocated and the total one of each node.
    fn sums(&self, amounts: fn(&EqualWorkers) -> (u64, u64)) -> String {
        let (mut held, mut idle, mut total) = (0, 0, 0);
        for node in &self.nodes {
            let (own, all) = amounts(node);
            (held, idle, total) = (
                held + own.min(all),
                idle + if node.open { all.saturating_sub(own) } else { 0 },
                total + all,
            );
        }
        format!("{held}/{idle}/{}/{total}", total - held - idle)
    }
}

/// The letters of the fields that sum up the nodes of a line. Nodes share a line if all other fields are equal.
const SUMS: [char; 4] = ['D', 'N', 'F', 'C'];

static FIELDS: &[Field<Nodes>] = &[
    Field('P', "Partition", "PARTITION", |line| {
        line.partition.name.clone() + if line.partition.default { "*" } else { "" }
    }),
    Field('R', "PartitionName", "PARTITION", |line| line.partition.name.clone()),
    Field('a', "Available", "AVAIL", |_| "up".to_owned()),
    Field('l', "Time", "TIMELIMIT", |line| short(max_seconds(&line.partition))),
    Field('L', "DefaultTime", "DEFAULTTIME", |line| {
        line.partition.default_timeout_ms.map_or("n/a".to_owned(), |time_ms| short(time_ms / 1_000))
    }),
    Field('p', "PriorityTier", "PRIO_TIER", |_| "1".to_owned()),
    Field('E', "Reason", "REASON", |line| line.each(|node| reason(node).unwrap_or("none"))),
    Field('u', "User", "USER", |_| "Unknown".to_owned()),
    Field('H', "TimeStamp", "TIMESTAMP", |_| "Unknown".to_owned()),
    Field('D', "Nodes", "NODES", |line| line.nodes.len().to_string()),
    Field('N', "NodeList", "NODELIST", Nodes::names),
    Field('n', "NodeHost", "HOSTNAMES", Nodes::names),
    Field('t', "StateCompact", "STATE", |line| line.each(|node| state(node).0)),
    Field('T', "StateLong", "STATE", |line| line.each(|node| state(node).1)),
    Field('c', "CPUs", "CPUS", |line| line.each(|node| node.cpu_millicores / 1_000)),
    Field('m', "Memory", "MEMORY", |line| line.each(|node| node.memory_bytes >> 20)),
    Field('G', "Gres", "GRES", |line| line.each(generic_resources)),
    Field(' ', "GresUsed", "GRES_USED", |line| line.each(used_resources)),
    Field(' ', "AllocMem", "ALLOCMEM", |line| line.each(used_memory)),
    Field('f', "Features", "AVAIL_FEATURES", |line| line.each(features)),
    Field('b', "features_act", "ACTIVE_FEATURES", |line| line.each(features)),
    Field('F', "NodeAIOT", "NODES(A/I/O/T)", |line| line.sums(|node| (node.held_cpu_millicores, 1))),
    Field('C', "CPUsState", "CPUS(A/I/O/T)", |line| {
        line.sums(|node| (node.held_cpu_millicores.div_ceil(1_000), node.cpu_millicores / 1_000))
    }),
];

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let chosen = variable("SINFO_FORMAT");
    let usual = match (given.has("Node"), given.has("summarize"), given.has("long")) {
        (false, false, _) if given.has("list-reasons") => "%20E %9u %19H %N",
        (true, _, true) => "%8N %.6D %.9P %.11T %4c %.6m %f",
        (true, ..) => "%8N %.6D %.9P %6t",
        (_, true, _) => "%9P %.5a %.10l %.16F %N",
        (.., true) => "%9P %.5a %.10l %.6D %.11T %N",
        _ => "%9P %.5a %.10l %.6D %.6t %N",
    };
    let mut table = Table::of(FIELDS, given, chosen.as_deref().unwrap_or(usual))?;
    let names = given
        .get("nodes")
        .map(|list| values::hosts(&list.value).ok_or_else(|| list.invalid("names of nodes")))
        .transpose()?;
    let (partitions, states, names) =
        (given.list("partitions"), given.list("states"), names.unwrap_or_default());
    let has = |list: &[String], value: &str| {
        list.is_empty() || list.iter().any(|one| one.eq_ignore_ascii_case(value))
    };
    let mut lines = BTreeMap::<Vec<String>, Nodes>::new();
    for Nodes { partition, mut nodes } in
        Nodes::of(connect()?.capacity(None)?).into_iter().filter(|all| has(&partitions, &all.partition.name))
    {
        let without_nodes =
            (nodes.is_empty() && !given.has("Node") && !given.has("list-reasons")).then(Vec::new);
        nodes.retain(|node| {
            has(&names, &node.names.concat())
                && (has(&states, state(node).0) || has(&states, state(node).1))
                && !given.has(if node.present { "dead" } else { "responding" })
                && (!given.has("list-reasons") || reason(node).is_some())
        });
        for nodes in nodes.into_iter().map(|node| vec![node]).chain(without_nodes) {
            let alone = Nodes { partition: partition.clone(), nodes };
            let fields =
                table.columns.iter().map(|column| column.field).filter(|field| !SUMS.contains(&field.0));
            let key = given
                .has("Node")
                .then(|| alone.names())
                .into_iter()
                .chain(fields.map(|field| field.3(&alone)));
            lines
                .entry(key.collect())
                .or_insert(Nodes { partition: alone.partition, nodes: Vec::new() })
                .nodes
                .extend(alone.nodes);
        }
    }
    let mut lines: Vec<Nodes> = lines.into_values().collect();
    for line in &mut lines {
        // A node may be in 2 partitions.
        sort(&mut line.nodes);
        line.nodes.dedup();
    }
    if chosen.is_none() && !given.has("format") && !given.has("Format") {
        for column in table.columns.iter_mut().filter(|column| column.width > 0) {
            column.width = lines.iter().map(|line| column.field.3(line).len()).fold(column.width, usize::max);
        }
    }
    print(table.text(&lines, !given.has("noheader"))).map(|()| 0)
}
