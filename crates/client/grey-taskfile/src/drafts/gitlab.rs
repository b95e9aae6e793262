//! Pipelines of GitLab CI.

use std::collections::BTreeSet;

use grey_document::spelling::scalar;
use grey_document::syntax::{Key, Node};
use serde_json::json;

use super::draft::{Converted, Variables, at, entries, env, list, number, text, texts};

/// Keys of a pipeline that are no jobs.
const GENERAL: [&str; 10] = [
    "default",
    "include",
    "workflow",
    "image",
    "services",
    "cache",
    "stages",
    "variables",
    "before_script",
    "after_script",
];
/// Keys of a job that have a counterpart.
const KNOWN: [&str; 8] =
    ["script", "before_script", "stage", "needs", "variables", "parallel", "retry", "extends"];
/// The most templates of a job, and the most parts of a script. A few lines can name very many.
const MAX_TEMPLATES: usize = 100;
const MAX_PARTS: usize = 10_000;
/// The deepest nesting of a script, as GitLab has it.
const MAX_DEPTH: usize = 10;

/// A job and the templates that it extends. The first one that has a key decides.
struct Job<'n, 'a> {
    name: &'n str,
    tables: Vec<&'n Node<'a>>,
}

fn add_templates<'n, 'a>(document: &'n Node<'a>, table: &'n Node<'a>, tables: &mut Vec<&'n Node<'a>>) {
    if tables.len() >= MAX_TEMPLATES {
        return;
    }
    tables.push(table);
    // The last one of a list wins.
    for name in at(table, &["extends"]).map(texts).into_iter().flatten().rev() {
        if let Some(template) = at(document, &[&name]) {
            add_templates(document, template, tables);
        }
    }
}

impl<'n, 'a> Job<'n, 'a> {
    fn new(document: &'n Node<'a>, (name, table): &'n (Key<'a>, Node<'a>)) -> Job<'n, 'a> {
        let mut tables = Vec::new();
        add_templates(document, table, &mut tables);
        Job { name: &name.name, tables }
    }

    fn at(&self, key: &str) -> Option<&'n Node<'a>> {
        self.tables.iter().find_map(|table| at(table, &[key]))
    }
}

/// Adds the lines of a script. Its parts can be lists, and `!reference [JOB, KEY]` stands for a part of another job.
fn add_lines(document: &Node, part: &Node, depth: usize, left: &mut usize, lines: &mut Vec<String>) {
    let Some(fewer) = left.checked_sub(1).filter(|_| depth <= MAX_DEPTH) else { return };
    *left = fewer;
    let names = texts(part);
    let path: Vec<&str> = names.iter().map(String::as_str).collect();
    match at(document, &path) {
        Some(other) if path.len() > 1 => add_lines(document, other, depth + 1, left, lines),
        _ => {
            lines.extend(scalar(part).map(str::to_owned));
            list(part).iter().for_each(|part| add_lines(document, part, depth + 1, left, lines));
        }
    }
}

/// The variables of the pipeline and the job. A variable can be a table with its value and a description.
fn variables(document: &Node, job: &Job) -> Variables {
    let tables = at(document, &["variables"])
        .into_iter()
        .chain(job.tables.iter().rev().filter_map(|table| at(table, &["variables"])));
    let value = |value| scalar(value).or_else(|| text(value, &["value"])).map(|value| json!(value));
    tables
        .flat_map(entries)
        .filter_map(|(name, given)| Some((name.name.to_string(), value(given)?)))
        .collect()
}

/// The jobs that a job waits for: those that `needs` names, or those of the earlier stages.
fn needed(job: &Job, jobs: &[Job], stage: impl Fn(&Job) -> Option<usize>) -> Vec<String> {
    if let Some(needs) = job.at("needs") {
        let named = list(needs).iter().filter_map(|need| text(need, &["job"]).map(str::to_owned));
        return texts(needs).into_iter().chain(named).collect();
    }
    let mut after = Vec::new();
    for earlier in (0..stage(job).unwrap_or(0)).rev() {
        let mut of_stage = jobs.iter().filter(|other| stage(other) == Some(earlier));
        after.extend(of_stage.clone().map(|other| other.name.to_owned()));
        // A job without `needs` has waited for all stages before its own.
        if of_stage.any(|other| other.at("needs").is_none()) {
            break;
        }
    }
    after
}

/// `None` if the document has no jobs with a script.
pub(super) fn converted(document: &Node) -> Option<Converted> {
    let is_job =
        |(name, _): &&(Key, Node)| !name.name.starts_with('.') && !GENERAL.contains(&name.name.as_ref());
    let all = entries(document).iter().filter(is_job).map(|entry| Job::new(document, entry));
    let (jobs, others): (Vec<Job>, Vec<Job>) = all.partition(|job| job.at("script").is_some());
    if jobs.is_empty() {
        return None;
    }
    let mut converted = Converted::default();
    for other in others {
        converted.note(format!("`{}` is left out, because the file has no script for it", other.name));
    }
    let stages = at(document, &["stages"]).map(texts);
    let stages = stages.unwrap_or_else(|| ["build", "test", "deploy"].map(str::to_owned).to_vec());
    let stages: Vec<&str> =
        [".pre"].into_iter().chain(stages.iter().map(String::as_str)).chain([".post"]).collect();
    // Jobs without a stage are in `test`.
    let stage = |job: &Job| {
        let name = job.at("stage").and_then(scalar).unwrap_or("test");
        stages.iter().position(|stage| *stage == name)
    };
    let names: BTreeSet<&str> = jobs.iter().map(|job| job.name).collect();
    for job in &jobs {
        let place = format!("`{}`", job.name);
        let before = job.at("before_script").or_else(|| at(document, &["default", "before_script"]));
        let before = before.or_else(|| at(document, &["before_script"]));
        let (mut script, mut left) = (vec!["set -eo pipefail".to_owned()], MAX_PARTS);
        for part in before.into_iter().chain(job.at("script")) {
            add_lines(document, part, 0, &mut left, &mut script);
        }
        let script = script.join("\n");
        let variables = variables(document, job);
        converted.note_unset(&script, &variables, &["CI_", "GITLAB_"]);
        for (name, _) in variables.iter().filter(|(_, value)| value.to_string().contains('$')) {
            converted.note(format!("the value of `{name}` has a variable, which Grey does not replace"));
        }
        // The default shell of its runner.
        let mut task = vec![("name", json!(job.name)), ("command", json!(["bash", "-c", script]))];
        let is_job = |name: &String| names.contains(name.as_str());
        let (after, absent): (Vec<String>, Vec<String>) =
            needed(job, &jobs, stage).into_iter().partition(is_job);
        for name in absent {
            converted.note(format!("{place} does not wait for `{name}`, which is not a task here"));
        }
        if !after.is_empty() {
            task.push(("after", json!(after)));
        }
        task.extend(env(variables));
        match job.at("parallel").map(|parallel| number(parallel, &[])) {
            Some(Some(count)) => {
                task.push(("count", json!(count)));
                converted.note("GREY_INDEX counts from 0, and CI_NODE_INDEX of GitLab from 1");
            }
            Some(None) => {
                converted.note(format!("`parallel` of {place} is left out: write its values to `each`"));
            }
            None => {}
        }
        let retry = job.at("retry").or_else(|| at(document, &["default", "retry"]));
        let retries = retry.and_then(|retry| number(retry, &["max"]).or_else(|| number(retry, &[])));
        task.extend(retries.map(|count| ("retries", json!(count))));
        if retry.is_some_and(|retry| at(retry, &["when"]).is_some()) {
            converted.note(format!("`when` of `retry` of {place} is left out: every failure is retried"));
        }
        job.tables.iter().for_each(|table| converted.note_others(table, &place, &KNOWN));
        converted.tasks.push(task);
    }
    let default = at(document, &["default"]);
    default.iter().for_each(|part| converted.note_others(part, "`default`", &["before_script", "retry"]));
    for key in ["include", "workflow", "image", "services", "cache", "after_script"] {
        if at(document, &[key]).is_some() {
            converted.note(format!("`{key}` of the pipeline is left out"));
        }
    }
    converted.note("a task has only the files that `inputs` names");
    Some(converted)
}

#[cfg(test)]
mod tests {
    use crate::drafts::tests::converted;

    #[test]
    fn pipeline_of_gitlab_is_shown_as_task_file() {
        let text = "
stages: [build, test]
variables: { LEVEL: 1, TAG: { value: \"$LEVEL.0\", description: d } }
build: { stage: build, script: [make], variables: { LEVEL: 2 } }
lint: { stage: build, script: make lint, image: gcc }
test: { script: [make test], parallel: 3 }
ship: { script: [make ship $CI_COMMIT_SHA], needs: [build, { job: test }, { job: gone, optional: true }], retry: { max: 2, when: api_failure } }
";
        let (hint, prepared) = converted(".gitlab-ci.yml", text);
        let [build, _, test, ship] = &prepared.request.tasks[..] else {
            panic!("{:?}", prepared.request.tasks)
        };
        assert_eq!(build.command, ["bash", "-c", "set -eo pipefail\nmake"]);
        assert_eq!((build.env["LEVEL"].as_str(), build.after.len()), ("2", 0));
        assert_eq!((&test.after[..], test.count), (&["build".to_owned(), "lint".into()][..], Some(3)));
        assert_eq!(ship.after, ["build", "test"]);
        assert_eq!(ship.retries.as_ref().map(|retries| retries.failure), Some(2));
        for part in [
            "`image` of `lint` is left out",
            "`ship` does not wait for `gone`",
            "no variable `CI_COMMIT_SHA`",
            "value of `TAG` has a variable",
            "`when` of `retry` of `ship`",
        ] {
            assert!(hint.contains(part), "{part}: {hint}");
        }
    }

    #[test]
    fn job_has_the_script_of_its_templates_and_references() {
        let text = "
default: { before_script: [prepare], tags: [a] }
.base: { stage: build, variables: { A: 1, B: 1 }, image: gcc }
.make: { extends: .base, script: [make, exit 1], variables: { B: 2 } }
.check: { script: [check one, [check two]] }
one: { extends: .make }
two: { extends: [.make], before_script: [], script: [echo start, !reference [.check, script]], variables: { A: 3 } }
child: { trigger: { include: child.yml } }
";
        let (hint, prepared) = converted(".gitlab-ci.yml", text);
        let [one, two] = &prepared.request.tasks[..] else { panic!("{:?}", prepared.request.tasks) };
        assert_eq!(one.command[2], "set -eo pipefail\nprepare\nmake\nexit 1");
        assert_eq!(two.command[2], "set -eo pipefail\necho start\ncheck one\ncheck two");
        assert_eq!((one.env["A"].as_str(), one.env["B"].as_str(), two.env["A"].as_str()), ("1", "2", "3"));
        for part in ["`child` is left out", "`image` of `one`", "`tags` of `default`"] {
            assert!(hint.contains(part), "{part}: {hint}");
        }
    }

    #[test]
    fn job_waits_for_all_earlier_stages() {
        let text = "
stages: [build, test, deploy]
clean: { stage: .post, script: [clean] }
compile: { stage: build, script: [make] }
spell: { stage: test, needs: [], script: [spell] }
ship: { stage: deploy, script: [ship] }
first: { stage: .pre, script: [first] }
";
        let (_, prepared) = converted(".gitlab-ci.yml", text);
        let after = prepared.request.tasks.iter().map(|task| task.after.join(" "));
        assert_eq!(after.collect::<Vec<String>>(), ["ship", "first", "", "spell compile", ""]);
    }

    #[test]
    fn references_without_end_are_cut_off() {
        let text = "a: { extends: [.b, .b], script: [!reference [a, script], !reference [a, script]] }\n.b: { extends: [.b, .b] }\n";
        assert_eq!(converted(".gitlab-ci.yml", text).1.request.tasks[0].command[2], "set -eo pipefail");
    }
}
