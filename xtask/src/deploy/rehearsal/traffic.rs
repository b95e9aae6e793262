//! Jobs that run throughout a rehearsal.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use crate::deploy::cluster::{grey, rows, text, wait_for};
use crate::deploy::engine::Operator;

/// Tasks of each job.
const TASKS: u64 = 3;
/// Time for all jobs to end after the last one was submitted.
const SETTLE_LIMIT: Duration = Duration::from_secs(120);

/// Submits one job after another, each until it is accepted. The lines of `accepted` are the jobs.
fn script() -> String {
    let task = json!({
        "name": "t", "count": TASKS, "command": ["sh", "-c", "sleep 2; echo answer-NUMBER."], "cpu": "100m", "memory": "8MiB",
        "retries": {"failure": 0, "infrastructure": 50},
    });
    let job = json!({"version": 1, "name": "load", "task": [task]});
    format!(
        "cd /tmp
rm -f stop stopped accepted
start=$(date +%s)
number=0
while [ ! -e stop ]; do
  number=$((number + 1))
  echo '{job}' | sed s/NUMBER/$number/ >load.json
  until job=$(grey-operate --quiet submit --key load-$start-$number load.json 2>>refused)
  do sleep 0.2; done
  echo \"$job\" >>accepted
  sleep 2
done
touch stopped
"
    )
}

/// A tenant that submits jobs from the operator's container.
pub struct Tenant<'a>(&'a dyn Operator);

impl<'a> Tenant<'a> {
    pub fn start(operator: &'a dyn Operator) -> Result<Tenant<'a>, String> {
        // The script goes on when the call has ended, because nothing of it holds the caller's streams.
        operator.operate(&format!("({}) >/dev/null 2>&1 </dev/null &", script()))?;
        Ok(Tenant(operator))
    }

    /// Stops, and checks that every accepted job has succeeded with the right output. Returns the number of jobs.
    pub fn check(self) -> Result<usize, String> {
        let operator = self.0;
        operator.operate("touch /tmp/stop")?;
        wait_for("the last job is accepted", SETTLE_LIMIT, || {
            Ok(operator.operate("test -e /tmp/stopped").ok())
        })?;
        let accepted = operator.operate("cat /tmp/accepted")?;
        let accepted: Vec<&str> = accepted.lines().collect();
        let jobs = wait_for("all accepted jobs end", SETTLE_LIMIT, || {
            let jobs = rows(&grey(operator, "job list --limit 0 -o jsonl")?);
            let jobs: BTreeMap<String, Value> =
                jobs.into_iter().map(|job| (text(&job, "id").to_owned(), job)).collect();
            let has_ended = |id: &&str| jobs.get(*id).is_none_or(|job| job["ended"] == true);
            Ok(accepted.iter().all(has_ended).then_some(jobs))
        })?;
        // A failed call shows as missing output.
        let logs = operator
            .operate("for job in $(cat /tmp/accepted); do grey-operate --quiet job logs $job; done; :")?;
        let is_right = |number: usize, id: &str| {
            jobs.get(id).is_some_and(|job| job["counts"]["completed"] == TASKS)
                && logs.matches(&format!("answer-{number}.")).count() as u64 == TASKS
        };
        let lost = Vec::from_iter(
            (1..).zip(&accepted).filter(|(number, id)| !is_right(*number, id)).map(|(_, id)| id),
        );
        match (accepted.len(), lost.as_slice()) {
            (0, _) => Err("no job was accepted".to_owned()),
            (count, []) => Ok(count),
            (count, lost) => {
                Err(format!("of {count} accepted jobs, these failed or lack their output: {lost:?}"))
            }
        }
    }
}
