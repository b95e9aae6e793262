//! The graph of a job's stages, drawn in columns: each stage is to the right of those that it waits for.

use grey_api::StageStatus;
use grey_io::escapes::plain;

use crate::bar::Bar;
use crate::text::{count, number, shortened};

/// The most stages that are drawn.
const MAX_DRAWN: usize = 150;
const NODE_WIDTH: u64 = 184;
/// The height of a node without its lines of counts, and that of each line.
const BARE_HEIGHT: u64 = 40;
const LINE_HEIGHT: u64 = 16;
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
    /// Its counts, a line for each.
    pub(crate) details: Vec<String>,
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

/// A drawing of stages.
pub(crate) struct Graph {
    pub(crate) width: u64,
    pub(crate) height: u64,
    /// All nodes are as high as the one with the most lines.
    pub(crate) node_height: u64,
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

/// The tasks of a stage in words, a line for each state that some of them have reached.
fn details(stage: &StageStatus, state: &str, cached: u64) -> Vec<String> {
    if stage.tasks == 1 {
        return vec![if cached > 0 { "cached" } else { state }.to_owned()];
    }
    let all = count(stage.tasks, "task");
    if cached >= stage.tasks {
        return vec![format!("{all}, cached")];
    }
    let unsuccessful = stage.unsuccessful();
    let finished = stage.completed.unwrap_or(0) + unsuccessful.iter().map(|(tasks, _)| tasks).sum::<u64>();
    let mut lines = Vec::new();
    match stage.completed {
        _ if state == "waiting" => lines.push(format!("{all}, waiting")),
        Some(completed) if finished < stage.tasks => {
            lines.push(format!("{} of {} completed", number(completed), number(stage.tasks)));
        }
        Some(0) => {}
        Some(completed) => lines.push(format!("{} completed", number(completed))),
        None => lines.push(all),
    }
    for (tasks, state) in &unsuccessful {
        lines.push(format!("{} {state}", number(*tasks)));
    }
    // The server could not count them in time.
    if unsuccessful.is_empty() && matches!(state, "failed" | "cancelled") {
        lines.push(format!("some {state}"));
    }
    if cached > 0 {
        lines.push(format!("{} from the cache", number(cached)));
    }
    lines
}

/// A stage, not yet at its place.
fn node(stage: &StageStatus, cached: u64) -> Node {
    let (icon, state) = match stage.state.as_str() {
        "completed" => ("ok", "completed"),
        "failed" => ("bad", "failed"),
        "cancelled" => ("off", "cancelled"),
        "active" => ("run", "active"),
        _ => ("wait", "waiting"),
    };
    let name = plain(if stage.name.is_empty() { &stage.first_task } else { &stage.name });
    let details = details(stage, state, cached);
    let mut label = format!("{name}: {state}");
    if details != [state] {
        label += &format!(", {}", details.join(", "));
    }
    let amounts = [("ok", stage.completed), ("bad", stage.failed), ("off", stage.cancelled)];
    Node {
        x: 0,
        y: 0,
        icon,
        name: shortened(&name, NAME_LETTERS),
        bar: Bar::new(&amounts.map(|(class, tasks)| (class, tasks.unwrap_or(0))), stage.tasks, String::new()),
        label,
        details,
        is_cached: cached > 0 && cached >= stage.tasks,
        first_task: stage.first_task.clone(),
    }
}

impl Graph {
    /// Draws the stages of a job, unless there are too many. `cached` has the cache hits of each.
    pub(crate) fn new(stages: &[StageStatus], cached: &[u64]) -> Option<Graph> {
        if stages.len() < 2 || stages.len() > MAX_DRAWN {
            return None;
        }
        let mut nodes = Vec::new();
        for (number, stage) in stages.iter().enumerate() {
            nodes.push(node(stage, cached.get(number).copied().unwrap_or(0)));
        }
        let most_lines = nodes.iter().map(|node| node.details.len()).max().unwrap_or(1);
        let node_height = BARE_HEIGHT + LINE_HEIGHT * most_lines as u64;
        let columns = columns(stages);
        for ((node, column), row) in nodes.iter_mut().zip(&columns).zip(rows(stages, &columns)) {
            node.x = MARGIN + *column as u64 * (NODE_WIDTH + COLUMN_GAP);
            node.y = MARGIN + row as u64 * (node_height + ROW_GAP);
        }
        let mut edges = Vec::new();
        for (stage, to) in stages.iter().zip(&nodes) {
            for from in stage.after.iter().filter_map(|other| nodes.get(*other as usize)) {
                edges.push(edge(from, to, node_height));
            }
        }
        let width = nodes.iter().map(|node| node.x).max().unwrap_or(0) + NODE_WIDTH + MARGIN;
        let height = nodes.iter().map(|node| node.y).max().unwrap_or(0) + node_height + MARGIN;
        // Keyboards visit the stages from left to right.
        nodes.sort_by_key(|node| (node.x, node.y));
        Some(Graph { width, height, node_height, nodes, edges })
    }
}

/// A curve from the right side of a node to the left side of another one.
fn edge(from: &Node, to: &Node, node_height: u64) -> String {
    let from_x = from.x + NODE_WIDTH;
    let from_y = from.y + node_height / 2;
    let to_y = to.y + node_height / 2;
    let middle = from_x.midpoint(to.x);
    format!("M{from_x} {from_y}C{middle} {from_y} {middle} {to_y} {} {to_y}", to.x)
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
            failed: Some(0),
            cancelled: Some(0),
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
    fn stage_has_its_counts_in_words() {
        for (state, tasks, [completed, failed, cancelled], expected) in [
            ("cancelled", 3, [2, 0, 1].map(Some), "2 completed; 1 cancelled"),
            ("failed", 80, [79, 1, 0].map(Some), "79 completed; 1 failed"),
            ("failed", 80, [10, 1, 0].map(Some), "10 of 80 completed; 1 failed"),
            ("cancelled", 5, [0, 0, 5].map(Some), "5 cancelled"),
            ("waiting", 5, [0, 0, 0].map(Some), "5 tasks, waiting"),
            ("failed", 2_000, [None; 3], "2,000 tasks; some failed"),
        ] {
            let stage = StageStatus { tasks, completed, failed, cancelled, ..stage("a", &[]) };
            assert_eq!(details(&stage, state, 0).join("; "), expected);
        }
    }

    #[test]
    fn long_name_keeps_both_ends() {
        let node = node(&stage("test_payment_gateway_eu_west_primary", &[]), 0);
        assert_eq!((node.name.as_str(), node.is_full()), ("test_payme…st_primary", true));
    }

    #[test]
    fn graph_needs_stages_and_not_too_many() {
        assert!(Graph::new(&[stage("a", &[])], &[]).is_none());
        assert!(Graph::new(&vec![stage("a", &[]); MAX_DRAWN + 1], &[]).is_none());
    }
}
