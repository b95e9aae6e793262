//! Jobs, CronJobs and Pods of Kubernetes.

use grey_document::syntax::Node;
use serde_json::json;

use super::draft::{Converted, Variables, at, env, list, number, text, texts};

/// Retries of a Job that names none.
const USUAL_RETRIES: u64 = 6;

/// The bytes of an amount with an exponent, such as `1.5e8`, or in thousandths of bytes, such as `128974848000m`.
fn whole_bytes(amount: &str) -> Option<u64> {
    let (number, exponent) = match amount.strip_suffix('m') {
        Some(number) => (number, -3),
        None => {
            let (number, exponent) = amount.split_once(['e', 'E'])?;
            (number, exponent.parse::<i32>().ok()?)
        }
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let exponent = exponent.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let factor = 10u128.checked_pow(exponent.unsigned_abs())?;
    let bytes = if exponent < 0 { digits.div_ceil(factor) } else { digits.checked_mul(factor)? };
    u64::try_from(bytes).ok()
}

/// An amount of memory of Kubernetes: bytes without a unit, and `M` for 1,000,000 of them.
fn size(amount: &str) -> String {
    if let Some(bytes) = whole_bytes(amount) {
        return format!("{bytes}B");
    }
    let has_no_byte = amount.ends_with(|last: char| last.is_ascii_digit() || "kMGT".contains(last));
    if has_no_byte { format!("{amount}B") } else { amount.to_owned() }
}

/// Replaces `$(NAME)` by the value of the variable, and `$$` by `$`.
fn expanded(text: &str, variables: &Variables) -> String {
    let (mut found, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        found.push_str(before);
        let reference = after.strip_prefix('(').and_then(|inner| inner.split_once(')'));
        let value = reference.and_then(|(name, behind)| Some((variables.get(name)?.as_str()?, behind)));
        rest = match value {
            Some((value, behind)) => {
                found.push_str(value);
                behind
            }
            None => {
                found.push('$');
                after.strip_prefix('$').unwrap_or(after)
            }
        };
    }
    found + rest
}

fn schedule(document: &Node, cron: &str, converted: &mut Converted) {
    let overlap = match text(document, &["spec", "concurrencyPolicy"]) {
        Some("Forbid") => "skip",
        Some("Replace") => "replace",
        _ => "allow",
    };
    // Some clusters accept the time zone in front of the expression.
    let in_cron = cron.strip_prefix("CRON_TZ=").or_else(|| cron.strip_prefix("TZ="));
    let (zone, cron) = match in_cron.and_then(|rest| rest.split_once(' ')) {
        Some((zone, cron)) => (zone, cron.trim()),
        None => (text(document, &["spec", "timeZone"]).unwrap_or("UTC"), cron),
    };
    converted.job.push(("schedule", json!({ "cron": cron, "zone": zone, "overlap": overlap })));
    converted.note("`grey schedule create NAME FILE` creates the schedule");
    let is_suspended = text(document, &["spec", "suspend"]) == Some("true");
    if is_suspended {
        converted.note("the CronJob is suspended: run `grey schedule pause NAME` after that");
    }
    let known = [
        "schedule",
        "concurrencyPolicy",
        "timeZone",
        "jobTemplate",
        "suspend",
        "successfulJobsHistoryLimit",
        "failedJobsHistoryLimit",
    ];
    at(document, &["spec"]).iter().for_each(|spec| converted.note_others(spec, "the CronJob", &known));
}

fn variables(container: &Node, converted: &mut Converted) -> Variables {
    let mut variables = Variables::new();
    for entry in at(container, &["env"]).into_iter().flat_map(list) {
        let Some(name) = text(entry, &["name"]) else { continue };
        match (text(entry, &["value"]), at(entry, &["valueFrom"])) {
            (None, Some(_)) => {
                converted.note(format!("the variable `{name}` is left out: its value is elsewhere"))
            }
            (value, _) => {
                let value = expanded(value.unwrap_or_default(), &variables);
                variables.insert(name.to_owned(), json!(value));
            }
        }
    }
    variables
}

/// `None` if the object runs no containers.
pub(super) fn converted(document: &Node) -> Option<Converted> {
    let mut converted = Converted::default();
    let job = at(document, &["spec", "jobTemplate"]).unwrap_or(document);
    let template = at(job, &["spec", "template"]);
    let pod = template.unwrap_or(job);
    let containers =
        at(pod, &["spec", "containers"]).map(list).filter(|containers| !containers.is_empty())?;
    converted.job.extend(text(document, &["metadata", "name"]).map(|name| ("name", json!(name))));
    converted.job.extend(number(job, &["spec", "parallelism"]).map(|most| ("parallel", json!(most))));
    if let Some(cron) = text(document, &["spec", "schedule"]) {
        schedule(document, cron, &mut converted);
    }
    if template.is_some() {
        let known = [
            "template",
            "completions",
            "parallelism",
            "backoffLimit",
            "activeDeadlineSeconds",
            "completionMode",
        ];
        at(job, &["spec"]).iter().for_each(|spec| converted.note_others(spec, "the Job", &known));
    }
    let known = ["containers", "restartPolicy"];
    at(pod, &["spec"]).iter().for_each(|spec| converted.note_others(spec, "the pod", &known));
    // Without `completions`, all pods start at once.
    let count = number(job, &["spec", "completions"]).or_else(|| number(job, &["spec", "parallelism"]));
    let time_s = number(job, &["spec", "activeDeadlineSeconds"]);
    if time_s.is_some() && (count.is_some_and(|count| count > 1) || containers.len() > 1) {
        converted.note("`activeDeadlineSeconds` limits the whole Job, and `timeout` each attempt of a task");
    }
    if template.is_some() && count.is_some_and(|count| count > 1) {
        converted
            .note("`backoffLimit` limits the failures of the whole Job, and `retries` those of each task");
    }
    if containers.len() > 1 {
        converted.note("each container becomes a task, and these may not run at the same time");
    }
    for container in containers {
        let known = ["name", "image", "command", "args", "env", "resources", "imagePullPolicy"];
        converted.note_others(container, "the container", &known);
        let image = text(container, &["image"]).unwrap_or("the image");
        if at(container, &["command"]).is_none() {
            converted.note(format!("`command` has to begin with the program that `{image}` starts"));
        }
        converted
            .note(format!("the workers need the programs of `{image}`: install them, or name it in `image`"));
        let variables = variables(container, &mut converted);
        let parts = ["command", "args"].into_iter().filter_map(|key| at(container, &[key]));
        let command: Vec<String> = parts.flat_map(texts).map(|word| expanded(&word, &variables)).collect();
        let mut task = Vec::new();
        task.extend(text(container, &["name"]).map(|name| ("name", json!(name))));
        task.push(("command", json!(command)));
        task.extend(env(variables));
        let amount = |key: &str| {
            ["limits", "requests"].into_iter().find_map(|kind| text(container, &["resources", kind, key]))
        };
        task.extend(amount("cpu").map(|amount| ("cpu", json!(amount))));
        task.extend(amount("memory").map(|amount| ("memory", json!(size(amount)))));
        let gpus = amount("nvidia.com/gpu").or_else(|| amount("amd.com/gpu"));
        let gpus = gpus.and_then(|count| count.parse::<u32>().ok());
        task.extend(gpus.map(|count| ("devices", json!({ "gpu": count }))));
        if text(job, &["spec", "completionMode"]) == Some("Indexed") {
            converted.note("GREY_INDEX has the number that Kubernetes calls JOB_COMPLETION_INDEX");
        }
        task.extend(count.map(|count| ("count", json!(count))));
        let retries = template.map(|_| number(job, &["spec", "backoffLimit"]).unwrap_or(USUAL_RETRIES));
        task.extend(retries.map(|count| ("retries", json!(count))));
        task.extend(time_s.map(|time_s| ("timeout", json!(format!("{time_s}s")))));
        converted.tasks.push(task);
    }
    Some(converted)
}

#[cfg(test)]
mod tests {
    use crate::drafts::tests::converted;

    #[test]
    fn job_of_kubernetes_is_shown_as_task_file() {
        let text = r#"{ "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "pi" }, "spec": {
            "completions": 5, "parallelism": 2, "backoffLimit": 4, "template": { "spec": { "containers": [
            { "name": "pi", "image": "perl:5", "command": ["perl"], "args": ["-e", "1"],
              "env": [{ "name": "A", "value": "b" }],
              "resources": { "requests": { "cpu": "500m" }, "limits": { "memory": "512Mi" } } }] } } } }"#;
        let (hint, prepared) = converted("pi.json", text);
        let task = &prepared.request.tasks[0];
        assert_eq!(task.command, ["perl", "-e", "1"]);
        assert_eq!((task.count, prepared.request.parallel), (Some(5), Some(2)));
        assert_eq!((task.cpu_millicores, task.memory_bytes), (Some(500), Some(512 << 20)));
        assert_eq!(task.retries.as_ref().map(|retries| retries.failure), Some(4));
        assert!(hint.contains("`perl:5`") && hint.contains("`backoffLimit`"), "{hint}");
    }

    #[test]
    fn amounts_of_kubernetes_keep_their_size() {
        for (memory, bytes) in [
            ("100M", 100_000_000),
            ("128974848", 128_974_848),
            ("1Gi", 1 << 30),
            ("1e8", 100_000_000),
            ("1.5E+8", 150_000_000),
            ("128974848000m", 128_974_848),
        ] {
            let text = format!(
                "apiVersion: batch/v1\nkind: Job\nspec:\n  completionMode: Indexed\n  completions: 3\n  template:\n    \
                 spec:\n      containers:\n      - command: [x]\n        env: [{{ name: A, valueFrom: {{}} }}]\n        \
                 resources: {{ limits: {{ memory: {memory}, nvidia.com/gpu: 2 }} }}\n"
            );
            let (hint, prepared) = converted("job.yaml", &text);
            let task = &prepared.request.tasks[0];
            assert_eq!((task.memory_bytes, task.devices.get("gpu")), (Some(bytes), Some(&2)), "{memory}");
            assert!(hint.contains("variable `A` is left out") && hint.contains("GREY_INDEX"), "{hint}");
        }
    }

    #[test]
    fn variables_in_commands_have_their_values() {
        let text = "
apiVersion: batch/v1
kind: CronJob
spec:
  schedule: TZ=Europe/Berlin 0 3 * * *
  suspend: true
  startingDeadlineSeconds: 9
  jobTemplate:
    spec:
      completions: 4
      activeDeadlineSeconds: 5
      template:
        spec:
          initContainers: [{ name: i }]
          containers:
          - command: [echo, '$(TEXT) $$(TEXT) $(NONE) $HOME']
            workingDir: /w
            env: [{ name: A, value: b }, { name: TEXT, value: 'a $(A)' }, { name: E }]
";
        let (hint, prepared) = converted("job.yaml", text);
        let task = &prepared.request.tasks[0];
        assert_eq!(task.command, ["echo", "a b $(TEXT) $(NONE) $HOME"]);
        assert_eq!(task.env["E"], "");
        assert_eq!(task.retries.as_ref().map(|retries| retries.failure), Some(6));
        let schedule = prepared.schedule.unwrap();
        assert_eq!(
            (schedule.cron.as_deref(), schedule.zone.as_deref()),
            (Some("0 3 * * *"), Some("Europe/Berlin"))
        );
        for part in [
            "is suspended",
            "`startingDeadlineSeconds` of the CronJob",
            "limits the whole Job",
            "`initContainers` of the pod",
            "`workingDir` of the container",
        ] {
            assert!(hint.contains(part), "{part}: {hint}");
        }
    }
}
