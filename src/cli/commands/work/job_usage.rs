//! `grey job usage`: the part of its request that a job has used, and the request to make next time.

use grey_api::{Client, GroupUsage, UsedAmount, calls};
use grey_client::error::Error;
use grey_client::units::{shown_cores, shown_size, shown_time};
use grey_client::{Reporter, harmless};

use crate::cli::output::{Output, table};

/// A resource: its request, its use, and the highest use as a part of the request.
fn row(name: &str, requested: u64, used: UsedAmount, shown: fn(u64) -> String) -> Vec<String> {
    let part = (u128::from(used.highest) * 100).checked_div(requested.into());
    vec![
        name.to_owned(),
        if requested == 0 { "-".to_owned() } else { shown(requested) },
        shown(used.median),
        shown(used.highest),
        part.map(|percent| format!("{percent}%")).unwrap_or_default(),
    ]
}

fn described(group: &GroupUsage) -> String {
    let name = if group.name.is_empty() { String::new() } else { format!(" `{}`", harmless(&group.name)) };
    let mut text = format!("{} task(s){name}, {} finished attempt(s)\n", group.tasks, group.attempts);
    let Some((cpu, memory)) = group.advised_cpu_millicores.zip(group.advised_memory_bytes) else {
        return text;
    };
    let mut rows = vec![
        row("cpu", group.requested_cpu_millicores, group.cpu_millicores, shown_cores),
        row("memory", group.requested_memory_bytes, group.memory_bytes, shown_size),
    ];
    rows.extend(group.disk_bytes.map(|used| row("disk", group.requested_disk_bytes, used, shown_size)));
    rows.push(row("time", 0, group.duration_ms, |time_ms| shown_time(time_ms.saturating_mul(1_000))));
    text.push_str(&table(&["RESOURCE", "REQUESTED", "MEDIAN", "HIGHEST", "OF REQUEST"], &rows));
    if group.out_of_memory > 0 {
        text.push_str(&format!(
            "{} attempt(s) ran out of memory, so their need is unknown\n",
            group.out_of_memory
        ));
    }
    let memory = if memory.is_multiple_of(1 << 30) {
        format!("{}GiB", memory >> 30)
    } else {
        format!("{}MiB", memory.div_ceil(1 << 20))
    };
    text + &format!("next time, request: cpu = {}, memory = \"{memory}\"\n", shown_cores(cpu))
}

pub async fn usage(client: &Client, job: &str, output: &Output) -> Result<u8, Error> {
    let usage = client.call(calls::get_job_usage(job)).await?;
    output.result(&usage, || usage.groups.iter().map(described).collect::<Vec<_>>().join("\n"))?;
    if usage.is_partial {
        output.note("the job is large, so the figures cover only a part of it");
    }
    if usage.groups.iter().all(|group| group.attempts == 0) {
        output.note("no attempt has finished; `grey top` shows what running ones use");
    }
    Ok(0)
}
