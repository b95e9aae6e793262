//! The timeline of a job: a row for each worker, with a lane for each attempt that ran at the same time.

use grey_api::{JobTimeline, TimelineSpan};
use grey_io::escapes::plain;

use crate::tasks::state_of;
use crate::text::{count, duration};

const LENGTH: u64 = 1_000;
const MIN_LENGTH: u64 = 3;
/// Further attempts of a worker overlap in these lanes.
const MAX_LANES: usize = 32;
/// Lanes get thinner, so that a worker's row stays below this height.
const MAX_ROW_HEIGHT: usize = 128;
const MAX_LANE_HEIGHT: usize = 16;

pub(super) struct Block {
    pub(super) class: &'static str,
    pub(super) start: u64,
    pub(super) length: u64,
    pub(super) lane: usize,
    pub(super) task: String,
    pub(super) label: String,
}

pub(super) struct WorkerRow {
    pub(super) name: String,
    pub(super) summary: String,
    pub(super) lanes: usize,
    pub(super) height: usize,
    pub(super) blocks: Vec<Block>,
}

pub(super) struct Workers {
    pub(super) rows: Vec<WorkerRow>,
    pub(super) summary: String,
    pub(super) half: String,
    pub(super) whole: String,
}

/// The time at which the worker began to fetch the inputs.
fn begin_ms(span: &TimelineSpan) -> u64 {
    span.started_at_ms.saturating_sub(span.input_wait_ms.unwrap_or(0))
}

fn end_ms(span: &TimelineSpan) -> u64 {
    span.started_at_ms.saturating_add(span.duration_ms)
}

fn attempts(spans: &[TimelineSpan]) -> String {
    count(spans.iter().map(|span| span.attempts).sum(), "attempt")
}

fn row(spans: &[TimelineSpan], from_ms: u64, whole_ms: u64) -> WorkerRow {
    let scaled = |at_ms: u64| (at_ms.saturating_sub(from_ms).saturating_mul(LENGTH) / whole_ms).min(LENGTH);
    let (mut ends_ms, mut blocks) = ([0; MAX_LANES], Vec::new());
    for span in spans {
        // The first free lane, or else the one that is free soonest.
        let lanes = ends_ms.iter_mut().enumerate();
        let Some((lane, free_ms)) = lanes.min_by_key(|(_, free_ms)| begin_ms(span).max(**free_ms)) else {
            break;
        };
        *free_ms = end_ms(span).max(*free_ms);
        let start = scaled(span.started_at_ms).min(LENGTH - MIN_LENGTH);
        let mut label = format!("{} {}", span.task, plain(&span.name)).trim_end().to_owned();
        label.extend((span.attempts > 1).then(|| format!(" and {}", count(span.attempts - 1, "other"))));
        blocks.extend(span.input_wait_ms.map(|wait_ms| Block {
            class: "inputs",
            start: scaled(begin_ms(span)).min(start),
            length: start.saturating_sub(scaled(begin_ms(span))),
            lane,
            task: span.task.clone(),
            label: format!("{label}: waited {} for its inputs", duration(wait_ms)),
        }));
        blocks.push(Block {
            class: state_of(&span.state).0,
            start,
            length: scaled(end_ms(span)).saturating_sub(start).max(MIN_LENGTH),
            lane,
            task: span.task.clone(),
            label: format!("{label}: {}, {}", span.state, duration(span.duration_ms)),
        });
    }
    // Nothing may cover a failure.
    blocks.sort_by_key(|block| block.class == "bad");
    let lanes = blocks.iter().map(|block| block.lane + 1).max().unwrap_or(1);
    WorkerRow {
        name: spans.first().map(|span| span.node.clone()).unwrap_or_default(),
        summary: attempts(spans),
        lanes,
        height: lanes * (MAX_ROW_HEIGHT / lanes).min(MAX_LANE_HEIGHT),
        blocks,
    }
}

impl Workers {
    /// `None` before the first attempt.
    pub(super) fn new(JobTimeline { spans, is_partial, .. }: &JobTimeline) -> Option<Workers> {
        let from_ms = spans.iter().map(begin_ms).min()?;
        let whole_ms = spans.iter().map(end_ms).max()?.saturating_sub(from_ms).max(1);
        let rows =
            spans.chunk_by(|one, next| one.node == next.node).map(|spans| row(spans, from_ms, whole_ms));
        let rows: Vec<WorkerRow> = rows.collect();
        let mut summary = format!("{} on {}", attempts(spans), count(rows.len() as u64, "worker"));
        summary.extend(spans.iter().any(|span| span.attempts > 1).then_some("; similar ones share a bar"));
        summary.extend(
            spans
                .iter()
                .any(|span| span.input_wait_ms.is_some())
                .then_some("; an outline is a wait for inputs"),
        );
        summary.extend(is_partial.then_some("; this is only a sample, so a gap need not be idle time"));
        Some(Workers { rows, summary, half: duration(whole_ms / 2), whole: duration(whole_ms) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_attempts_get_lanes_and_short_ones_stay_visible() {
        let span = |(started_at_ms, duration_ms)| TimelineSpan {
            node: "w1".to_owned(),
            task: "t1".to_owned(),
            name: String::new(),
            attempts: 1,
            state: "completed".to_owned(),
            started_at_ms,
            duration_ms,
            input_wait_ms: None,
        };
        let blocks = row(&[(100, 50), (110, 90), (150, 10), (200, 0)].map(span), 100, 100).blocks;
        let places = Vec::from_iter(blocks.iter().map(|block| (block.lane, block.start, block.length)));
        assert_eq!(places, [(0, 0, 500), (1, 100, 900), (0, 500, 100), (0, 997, 3)]);
        assert_eq!(row(&[(100, 50); 99].map(span), 100, 100).lanes, MAX_LANES);
        let waiting = TimelineSpan { input_wait_ms: Some(40), ..span((150, 50)) };
        let blocks = row(&[waiting], 100, 100).blocks;
        let places = Vec::from_iter(blocks.iter().map(|block| (block.class, block.start, block.length)));
        assert_eq!(places, [("inputs", 100, 400), ("ok", 500, 500)]);
    }
}
