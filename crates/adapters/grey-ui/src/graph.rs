//! The graph of a job's stages, drawn in columns: each stage is to the right of those that it waits for.

use grey_api::StageStatus;

use crate::bar::Bar;
use crate::text::{count, number};

/// The most stages that are drawn.
const MAX_DRAWN: usize = 150;
const NODE_WIDTH: u64 = 184;
const NODE_HEIGHT: u64 = 56;
const COLUMN_GAP: u64 = 56;
const ROW_GAP: u64 = 16;
const MARGIN: u64 = 4;
/// Letters of a name that fit into a node.
const NAME_LETTERS: usize = 21;

/// A stage at its place.
pub(crate) struct Node {
    pub(crate) x: u64,
    pub(crate) y: u64,
    pub(crate) icon: &'static str,
    pub(crate) name: String,
    pub(crate) detail: String,
    /// All of it in words.
    pub(crate) label: String,
    pub(crate) first_task: String,
    pub(crate) bar: Bar,
    /// Whether all of its tasks were cache hits.
    pub(crate) is_cached: bool,
}

impl Node {
    /// Whether the name needs the whole width of the node. The browser then fits it in, whatever the font.
    pub(crate) fn is_full(&self) -> bool {
        self.name.chars().count() + 3 >= NAME_LETTERS
    }
}

/// A name without its middle, if it is too long. Names of stages often differ only at their end.
fn shortened(name: &str) -> String {
    let letters = name.chars().count();
    if letters <= NAME_LETTERS {
        return name.to_owned();
    }
    let half = NAME_LETTERS / 2;
    name.chars().take(half).chain(['…']).chain(name.chars().skip(letters - half)).collect()
}

/// A drawing of stages.
pub(crate) struct Graph {
    pub(crate) width: u64,
    pub(crate) height: u64,
    pub(crate) nodes: Vec<Node>,
    /// Paths from stages to those that wait for them.
    pub(crate) edges: Vec<String>,
}

/// The column of each stage: one more than the last column of those that it waits for.
pub(crate) fn columns(stages: &[StageStatus]) -> Vec<usize> {
    let mut columns = vec![0usize; stages.len()];
    // A stage may stand before those that it waits for. There are no circles, so this ends after the longest path.
    for _ in 0..stages.len() {
        let mut is_done = true;
        for (place, stage) in stages.iter().enumerate() {
            let after = stage.after.iter().filter_map(|other| columns.get(*other as usize));
            let column = after.map(|column| column + 1).max().unwrap_or(0);
            if let Some(known) = columns.get_mut(place).filter(|known| **known != column) {
                *known = column;
                is_done = false;
            }
        }
        if is_done {
            break;
        }
    }
    columns
}

/// The row of each stage. Stages stand beside those that they wait for, so that few lines cross.
fn rows(stages: &[StageStatus], columns: &[usize]) -> Vec<usize> {
    let mut rows = vec![0usize; stages.len()];
    for column in 0..=columns.iter().copied().max().unwrap_or(0) {
        let mut members: Vec<(usize, usize)> = Vec::new();
        for (place, _) in columns.iter().enumerate().filter(|(_, found)| **found == column) {
            let after = stages.get(place).map(|stage| stage.after.as_slice()).unwrap_or_default();
            let sum: usize = after.iter().filter_map(|other| rows.get(*other as usize)).sum();
            members.push(((sum * 1_000).checked_div(after.len()).unwrap_or(place), place));
        }
        members.sort_unstable();
        for (row, (_, place)) in members.into_iter().enumerate() {
            rows.get_mut(place).into_iter().for_each(|known| *known = row);
        }
    }
    rows
}

fn node(stage: &StageStatus, cached: u64, x: u64, y: u64) -> Node {
    let (icon, state) = match stage.state.as_str() {
        "completed" => ("ok", "completed"),
        "failed" => ("bad", "failed"),
        "cancelled" => ("off", "cancelled"),
        "active" => ("run", "active"),
        _ => ("wait", "waiting"),
    };
    let name = if stage.name.is_empty() { &stage.first_task } else { &stage.name };
    let is_cached = cached > 0 && cached >= stage.tasks;
    let detail = match stage.completed {
        _ if is_cached && stage.tasks == 1 => "cached".to_owned(),
        _ if is_cached => format!("{}, cached", count(stage.tasks, "task")),
        _ if cached > 0 && state != "active" => {
            format!("{} of {} cached", number(cached), number(stage.tasks))
        }
        _ if stage.tasks == 1 => state.to_owned(),
        Some(completed) if completed < stage.tasks => {
            format!("{} of {}", number(completed), count(stage.tasks, "task"))
        }
        _ => count(stage.tasks, "task"),
    };
    let label = format!("{name}: {state}, {detail}");
    let done = stage.completed.unwrap_or(0);
    let class = if icon == "bad" { "bad" } else { "ok" };
    Node {
        x,
        y,
        icon,
        name: shortened(name),
        detail,
        bar: Bar::new(&[(class, done)], stage.tasks, String::new()),
        label,
        is_cached,
        first_task: stage.first_task.clone(),
    }
}

impl Graph {
    /// Draws the stages of a job, unless there are too many. `cached` has the cache hits of each.
    pub(crate) fn new(stages: &[StageStatus], cached: &[u64]) -> Option<Graph> {
        if stages.len() < 2 || stages.len() > MAX_DRAWN {
            return None;
        }
        let (columns, mut widest) = (columns(stages), 0u64);
        let rows = rows(stages, &columns);
        let place = |number: usize| {
            let column = columns.get(number).copied().unwrap_or(0) as u64;
            let row = rows.get(number).copied().unwrap_or(0) as u64;
            (MARGIN + column * (NODE_WIDTH + COLUMN_GAP), MARGIN + row * (NODE_HEIGHT + ROW_GAP))
        };
        let (mut nodes, mut edges, mut height) = (Vec::new(), Vec::new(), 0u64);
        for (number, stage) in stages.iter().enumerate() {
            let (x, y) = place(number);
            (widest, height) = (widest.max(x + NODE_WIDTH), height.max(y + NODE_HEIGHT));
            for other in &stage.after {
                let (from_x, from_y) = place(*other as usize);
                let (from_x, from_y) = (from_x + NODE_WIDTH, from_y + NODE_HEIGHT / 2);
                let (to_y, half) = (y + NODE_HEIGHT / 2, (x.saturating_sub(from_x)) / 2);
                let (near, far) = (from_x + half, x.saturating_sub(half));
                edges.push(format!("M{from_x} {from_y}C{near} {from_y} {far} {to_y} {x} {to_y}"));
            }
            nodes.push(node(stage, cached.get(number).copied().unwrap_or(0), x, y));
        }
        // Keyboards visit the stages from left to right.
        nodes.sort_by_key(|node| (node.x, node.y));
        Some(Graph { width: widest + MARGIN, height: height + MARGIN, nodes, edges })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage(name: &str, after: &[u32]) -> StageStatus {
        StageStatus {
            name: name.to_owned(),
            first_task: "t1".to_owned(),
            tasks: 2,
            completed: Some(1),
            state: "active".to_owned(),
            after: after.to_vec(),
        }
    }

    #[test]
    fn stage_is_right_of_all_that_it_waits_for() {
        // `d` waits for `c`, which stands after it.
        let stages =
            [stage("a", &[]), stage("b", &[0]), stage("d", &[1, 3]), stage("c", &[1]), stage("e", &[])];
        assert_eq!(columns(&stages), [0, 1, 3, 2, 0]);
        let graph = Graph::new(&stages, &[]).unwrap();
        assert_eq!((graph.nodes.len(), graph.edges.len()), (5, 4));
        let mut places: Vec<(u64, u64)> = graph.nodes.iter().map(|node| (node.x, node.y)).collect();
        places.dedup();
        assert_eq!(places.len(), 5, "no 2 stages lie on one another");
        assert!(graph.nodes.iter().all(|node| node.x + NODE_WIDTH < graph.width));
    }

    #[test]
    fn long_name_keeps_both_ends() {
        let node = node(&stage("test_payment_gateway_eu_west_primary", &[]), 0, 0, 0);
        assert_eq!((node.name.as_str(), node.is_full()), ("test_payme…st_primary", true));
    }

    #[test]
    fn graph_needs_stages_and_not_too_many() {
        assert!(Graph::new(&[stage("a", &[])], &[]).is_none());
        assert!(Graph::new(&vec![stage("a", &[]); MAX_DRAWN + 1], &[]).is_none());
    }
}
