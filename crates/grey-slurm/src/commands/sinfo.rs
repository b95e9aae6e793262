//! `sinfo`.

use std::collections::BTreeMap;

use grey_api::{Capacity, EqualWorkers};
use grey_sbatch::{Parsed, values};

use crate::cluster::{Connect, DEFAULT_PARTITION, partitions_of};
use crate::error::Result;
use crate::text::table::{Field, Table};
use crate::text::time::short;
use crate::text::{print, variable};

pub(super) const OPTIONS: &str =
    "p,partitions= n,nodes= t,states= o,format= O,Format= N,Node s,summarize l,long h,noheader a,all e,exact";

/// Nodes of a partition that look alike. Each has 1 name.
pub(super) struct Nodes {
    pub(super) partition: String,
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

pub(super) fn generic_resources(node: &EqualWorkers) -> String {
    listed(node.devices.iter().map(|(kind, count)| format!("{kind}:{count}")))
}

pub(super) fn max_time() -> String {
    short(grey_request::limits::TIMEOUT_MS / 1_000)
}

impl Nodes {
    /// All partitions with their nodes.
    pub(super) fn of(capacity: Capacity) -> Vec<Nodes> {
        let mut partitions = BTreeMap::from([(DEFAULT_PARTITION.to_owned(), BTreeMap::new())]);
        for mut workers in capacity.workers {
            for name in std::mem::take(&mut workers.names) {
                for partition in partitions_of(&workers) {
                    let node = EqualWorkers { names: vec![name.clone()], ..workers.clone() };
                    partitions.entry(partition.to_owned()).or_default().insert(name.clone(), node);
                }
            }
        }
        partitions
            .into_iter()
            .map(|(partition, nodes)| Nodes { partition, nodes: nodes.into_values().collect() })
            .collect()
    }

    pub(super) fn names(&self) -> String {
        self.nodes.iter().map(|node| node.names.concat()).collect::<Vec<_>>().join(",")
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
        line.partition.clone() + if line.partition == DEFAULT_PARTITION { "*" } else { "" }
    }),
    Field('R', "PartitionName", "PARTITION", |line| line.partition.clone()),
    Field('a', "Available", "AVAIL", |_| "up".to_owned()),
    Field('l', "Time", "TIMELIMIT", |_| max_time()),
    Field('D', "Nodes", "NODES", |line| line.nodes.len().to_string()),
    Field('N', "NodeList", "NODELIST", Nodes::names),
    Field('n', "NodeHost", "HOSTNAMES", Nodes::names),
    Field('t', "StateCompact", "STATE", |line| line.each(|node| state(node).0)),
    Field('T', "StateLong", "STATE", |line| line.each(|node| state(node).1)),
    Field('c', "CPUs", "CPUS", |line| line.each(|node| node.cpu_millicores / 1_000)),
    Field('m', "Memory", "MEMORY", |line| line.each(|node| node.memory_bytes >> 20)),
    Field('G', "Gres", "GRES", |line| line.each(generic_resources)),
    Field('f', "Features", "AVAIL_FEATURES", |line| {
        line.each(|node| {
            listed(node.labels.iter().filter(|(_, value)| *value == "true").map(|(key, _)| key.clone()))
        })
    }),
    Field('F', "NodeAIOT", "NODES(A/I/O/T)", |line| line.sums(|node| (node.held_cpu_millicores, 1))),
    Field('C', "CPUsState", "CPUS(A/I/O/T)", |line| {
        line.sums(|node| (node.held_cpu_millicores.div_ceil(1_000), node.cpu_millicores / 1_000))
    }),
];

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let chosen = variable("SINFO_FORMAT");
    let usual = match (given.has("Node"), given.has("summarize"), given.has("long")) {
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
        Nodes::of(connect()?.capacity(None)?).into_iter().filter(|all| has(&partitions, &all.partition))
    {
        let without_nodes = (nodes.is_empty() && !given.has("Node")).then(Vec::new);
        nodes.retain(|node| {
            has(&names, &node.names.concat()) && (has(&states, state(node).0) || has(&states, state(node).1))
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
        line.nodes.sort();
        line.nodes.dedup();
    }
    if chosen.is_none() && !given.has("format") && !given.has("Format") {
        for column in table.columns.iter_mut().filter(|column| column.width > 0) {
            column.width = lines.iter().map(|line| column.field.3(line).len()).fold(column.width, usize::max);
        }
    }
    print(table.text(&lines, !given.has("noheader"))).map(|()| 0)
}
