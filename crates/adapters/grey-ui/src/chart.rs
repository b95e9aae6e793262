//! Line charts of an amount over time. They are drawn on the server, and have their figures as text beside them.

use grey_api::{ClusterLoad, GpuUsageSample, JobProgress, LoadPoint, TaskResources, TaskUsage, UsageSample};

use crate::gpus::percent;
use crate::text::{cores, duration, now_ms, number, size};

const WIDTH: u64 = 1_000;
const HEIGHT: u64 = 100;
/// The room above the highest value, so that its line is not cut.
const TOP: u64 = 4;
const HOUR_MS: u64 = 3_600_000;

/// A chart on a scale of `WIDTH` by `HEIGHT`.
pub(crate) struct Chart {
    pub(crate) title: &'static str,
    /// The figures that the chart shows, in words.
    pub(crate) summary: String,
    pub(crate) line: String,
    /// The line, closed along the axis of time.
    pub(crate) area: String,
    /// The line of the request or the capacity; empty without one.
    pub(crate) bound: String,
    /// The highest value of the scale, and both ends of the time.
    pub(crate) top: String,
    pub(crate) from: String,
    pub(crate) until: String,
}

/// An amount, and its bound or 0, at a time in milliseconds.
type Point = (u64, u64, u64);

fn scaled(part: u64, all: u64, length: u64) -> u64 {
    u64::try_from(u128::from(part.min(all)) * u128::from(length) / u128::from(all.max(1))).unwrap_or(length)
}

impl Chart {
    /// `None` without points. Their time spans the chart.
    fn new(
        title: &'static str,
        summary: String,
        points: &[Point],
        shown: fn(u64) -> String,
    ) -> Option<Chart> {
        let (first_ms, last_ms) = (points.first()?.0, points.last()?.0);
        let top = points.iter().map(|(_, amount, bound)| *amount.max(bound)).max()?;
        let path = |value: fn(&Point) -> u64| {
            let places = points.iter().map(|point| {
                let x = scaled(point.0.saturating_sub(first_ms), last_ms.saturating_sub(first_ms), WIDTH);
                format!("{x} {}", HEIGHT - scaled(value(point), top, HEIGHT - TOP))
            });
            format!("M{}", places.collect::<Vec<_>>().join("L"))
        };
        let line = path(|point| point.1);
        let has_bound = points.iter().any(|point| point.2 > 0);
        Some(Chart {
            title,
            summary,
            area: format!("{line}V{HEIGHT}H0Z"),
            line,
            bound: if has_bound { path(|point| point.2) } else { String::new() },
            top: shown(top),
            from: "start".to_owned(),
            until: duration(last_ms.saturating_sub(first_ms)),
        })
    }
}

/// All charts of a task's latest attempt.
pub(crate) fn of_task(usage: &TaskUsage, asked: &TaskResources, is_running: bool) -> Vec<Chart> {
    let mut charts = of_attempt(&usage.samples, asked, is_running);
    charts.extend(of_gpus(&usage.gpu_samples, is_running));
    charts
}

/// The use of an attempt against its request.
fn of_attempt(samples: &[UsageSample], asked: &TaskResources, is_running: bool) -> Vec<Chart> {
    let chart = |title, value: fn(&UsageSample) -> u64, asked: u64, shown: fn(u64) -> String| {
        // The first sample covers the time since the start.
        let start = samples.first().map(|first| (0, value(first), asked));
        let points: Vec<Point> = start
            .into_iter()
            .chain(samples.iter().map(|sample| (sample.age_ms, value(sample), asked)))
            .collect();
        let now = samples.last().filter(|_| is_running).map(|last| format!("{} now", shown(value(last))));
        let highest = format!("{} at most", shown(samples.iter().map(value).max()?));
        let asked = (asked > 0).then(|| format!("{} asked for", shown(asked)));
        Chart::new(
            title,
            now.into_iter().chain([highest]).chain(asked).collect::<Vec<_>>().join(", "),
            &points,
            shown,
        )
    };
    let charts = [
        chart("CPU", |sample| sample.cpu_millicores, asked.cpu_millicores, cores),
        chart("Memory", |sample| sample.memory_bytes, asked.memory_bytes, size),
        chart("Disk", |sample| sample.disk_bytes, asked.disk_bytes, size),
    ];
    charts.into_iter().flatten().collect()
}

/// The use of GPUs by an attempt. A figure that was never measured has no chart.
fn of_gpus(samples: &[GpuUsageSample], is_running: bool) -> Vec<Chart> {
    let chart = |title, value: fn(&GpuUsageSample) -> Option<u64>, bound: u64, shown: fn(u64) -> String| {
        let highest = samples.iter().filter_map(value).max()?;
        let mut summary = format!("{} at most", shown(highest));
        if is_running {
            let now = value(samples.last()?).map_or_else(|| "unknown".to_owned(), shown);
            summary = format!("{now} now, {summary}");
        }
        let top = highest.max(bound);
        let last_ms = samples.last()?.age_ms;
        let mut line = String::new();
        let mut area = String::new();
        let mut from = 0;
        let mut is_joined = false;
        // Each sample is a step over the time since the one before. An unknown one leaves a gap.
        for sample in samples {
            let to = scaled(sample.age_ms, last_ms, WIDTH);
            if let Some(amount) = value(sample) {
                let y = HEIGHT - scaled(amount, top, HEIGHT - TOP);
                line.push_str(&format!("{}{from} {y}H{to}", if is_joined { 'L' } else { 'M' }));
                area.push_str(&format!("M{from} {HEIGHT}V{y}H{to}V{HEIGHT}Z"));
            }
            is_joined = value(sample).is_some();
            from = to;
        }
        let until = duration(last_ms);
        Some(Chart {
            title,
            summary,
            line,
            area,
            bound: String::new(),
            top: shown(top),
            from: "start".to_owned(),
            until,
        })
    };
    let charts = [
        chart("GPU load", |sample| sample.load_percent, 100, percent),
        chart("GPU memory", |sample| sample.memory_bytes, 0, size),
    ];
    charts.into_iter().flatten().collect()
}

/// The ended tasks of a job, with its rate and its remaining time. `None` before the first task has ended.
pub(crate) fn of_job(progress: &JobProgress, tasks: u64) -> Option<Chart> {
    let rate = match progress.tasks_per_hour? {
        per_hour @ 36_000.. => format!("{} a second", number(per_hour / 3_600)),
        per_hour @ 600.. => format!("{} a minute", number(per_hour / 60)),
        per_hour => format!("{} an hour", number(per_hour)),
    };
    let left = progress
        .remaining_ms
        .map(|left_ms| format!(", about {} left", duration(left_ms)))
        .unwrap_or_default();
    let points: Vec<Point> = progress.points.iter().map(|point| (point.at_ms, point.ended, tasks)).collect();
    Chart::new("Finished tasks", format!("{rate}{left}"), &points, number)
}

/// The load and the queue of the last hour.
pub(crate) fn of_cluster(load: &ClusterLoad) -> Vec<Chart> {
    let since_ms = now_ms().saturating_sub(HOUR_MS);
    let recent: Vec<&LoadPoint> = load.points.iter().filter(|point| point.at_ms >= since_ms).collect();
    let [_, .., last] = recent[..] else { return Vec::new() };
    let points = |of: fn(&LoadPoint) -> Point| recent.iter().map(|point| of(point)).collect::<Vec<_>>();
    let reserved =
        points(|point| (point.at_ms, point.reserved_cpu_millicores, point.capacity_cpu_millicores));
    let waiting = points(|point| (point.at_ms, point.waiting_tasks, 0));
    let most_waiting = waiting.iter().map(|point| point.1).max().unwrap_or(0);
    let of_load =
        format!("{} of {} now", cores(last.reserved_cpu_millicores), cores(last.capacity_cpu_millicores));
    let of_queue = format!("{} now, {} at most", number(last.waiting_tasks), number(most_waiting));
    let charts = [
        Chart::new("Reserved CPUs", of_load, &reserved, cores),
        Chart::new("Waiting tasks", of_queue, &waiting, number),
    ];
    let until_now =
        |chart: Chart| Chart { from: format!("{} ago", chart.until), until: "now".to_owned(), ..chart };
    charts.into_iter().flatten().map(until_now).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chart_of_gpus_leaves_a_gap_for_an_unknown_figure() {
        let sample = |age_ms, load_percent| GpuUsageSample { age_ms, load_percent, memory_bytes: None };
        let samples =
            [sample(1, Some(100)), sample(2, Some(50)), sample(3, None), sample(4, Some(0)), sample(5, None)];
        let [load] = &of_gpus(&samples, true)[..] else { panic!("memory has a chart") };
        assert_eq!(load.line, "M0 4H200L200 52H400M600 100H800");
        assert_eq!(load.summary, "unknown now, 100% at most");
    }

    #[test]
    fn chart_scales_to_the_higher_one_of_amount_and_bound() {
        let chart = |points: &[Point]| Chart::new("", String::new(), points, number);
        let below = chart(&[(500, 0, 8), (600, 4, 8), (900, 2, 8)]).unwrap();
        assert_eq!(
            (below.line.as_str(), below.bound.as_str()),
            ("M0 100L250 52L1000 76", "M0 4L250 4L1000 4")
        );
        let above = chart(&[(0, 16, 8), (1, 16, 8)]).unwrap();
        assert_eq!((above.bound.as_str(), above.top.as_str()), ("M0 52L1000 52", "16"));
        assert_eq!(chart(&[(7, 0, 0)]).unwrap().line, "M0 100");
        assert!(chart(&[]).is_none());
    }
}
