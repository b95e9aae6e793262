//! Workflows of GitHub Actions.

use grey_document::spelling::scalar;
use grey_document::syntax::Node;
use serde_json::json;

use super::draft::{Converted, Variables, at, entries, env, list, text, texts, variables};

/// The most combinations of a matrix. Each becomes a task.
const MAX_COMBINATIONS: usize = 50;
/// Words after which a shell is not as it was before.
const CHANGES: [&str; 9] = ["cd", "export", "pushd", "set", "exit", "exec", "source", ".", "trap"];

/// Names and values of one combination of a matrix.
type Combination = Vec<(String, String)>;

/// Adds a value of a matrix. Each part of a table has a name of its own, such as `config.os`.
fn add_value(name: &str, value: &Node, combination: &mut Combination) {
    if let Some(text) = scalar(value) {
        combination.push((name.to_owned(), text.to_owned()));
    }
    for (key, part) in entries(value) {
        add_value(&format!("{name}.{}", key.name), part, combination);
    }
}

fn of_table(table: &Node) -> Combination {
    let mut combination = Combination::new();
    entries(table).iter().for_each(|(key, value)| add_value(&key.name, value, &mut combination));
    combination
}

/// The combinations of a matrix. `None` if there are too many, or if an expression has the values.
fn combinations(matrix: &Node) -> Option<Vec<Combination>> {
    let axes =
        entries(matrix).iter().filter(|(axis, _)| !["include", "exclude"].contains(&axis.name.as_ref()));
    let mut all: Vec<Combination> = Vec::new();
    for (axis, values) in axes.clone() {
        let earlier = if all.is_empty() { vec![Combination::new()] } else { all };
        let values = list(values);
        if values.is_empty() || earlier.len() * values.len() > MAX_COMBINATIONS {
            return None;
        }
        let with = |(earlier, value): (&Combination, &Node)| {
            let mut combination = earlier.clone();
            add_value(&axis.name, value, &mut combination);
            combination
        };
        all = earlier
            .iter()
            .flat_map(|earlier| values.iter().map(move |value| (earlier, value)))
            .map(with)
            .collect();
    }
    let parts = |name: &str| at(matrix, &[name]).into_iter().flat_map(list).map(of_table);
    for excluded in parts("exclude") {
        all.retain(|combination| !excluded.iter().all(|pair| combination.contains(pair)));
    }
    let is_of_axis = |name: &str| {
        axes.clone().any(|(axis, _)| {
            name.strip_prefix(axis.name.as_ref()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
    };
    let of_axes = all.len();
    for included in parts("include") {
        // It extends the combinations of the axes that have the same values, or is one of its own.
        let mut is_added = false;
        for combination in all.iter_mut().take(of_axes) {
            if included.iter().all(|pair| !is_of_axis(&pair.0) || combination.contains(pair)) {
                combination.retain(|(name, _)| included.iter().all(|(other, _)| other != name));
                combination.extend(included.iter().cloned());
                is_added = true;
            }
        }
        if !is_added {
            all.push(included);
        }
    }
    (1..=MAX_COMBINATIONS).contains(&all.len()).then_some(all)
}

/// Replaces expressions such as `${{ matrix.os }}` by their values.
fn with_matrix(text: &str, combination: &Combination) -> String {
    let (mut replaced, mut rest) = (String::new(), text);
    while let Some((before, (expression, after))) =
        rest.split_once("${{").and_then(|(before, rest)| Some((before, rest.split_once("}}")?)))
    {
        let name = expression.trim().strip_prefix("matrix.");
        let value = name.and_then(|name| combination.iter().find(|(known, _)| known == name));
        replaced.push_str(before);
        match value {
            Some((_, value)) => replaced.push_str(value),
            None => replaced.push_str(&format!("${{{{{expression}}}}}")),
        }
        rest = after;
    }
    replaced + rest
}

/// The commands of a step. Its directory, its variables and its `exit` end with it, so it runs in a subshell unless it
/// is one plain command. `set -e` ignores a failure before `&&` or after `!`, but not that of a subshell.
fn step(run: &str) -> String {
    let run = run.trim_end();
    let changes_shell = run
        .split(|letter: char| letter.is_whitespace() || ";&|(){}".contains(letter))
        .any(|word| CHANGES.contains(&word))
        || run.split_whitespace().next().is_some_and(|word| word.contains('='));
    if run.lines().count() > 1 || changes_shell || run.contains("&&") || run.starts_with('!') {
        format!("(\n{run}\n)")
    } else {
        run.to_owned()
    }
}

fn script(job: &Node, converted: &mut Converted) -> String {
    let mut script = vec!["set -e".to_owned()];
    for part in at(job, &["steps"]).into_iter().flat_map(list) {
        script.extend(text(part, &["run"]).map(step));
        if let Some(action) = text(part, &["uses"]) {
            converted.note(format!("the step `{action}` is left out: add a command that does the same"));
        }
        for key in ["env", "working-directory", "if", "continue-on-error", "timeout-minutes", "shell"] {
            if at(part, &["run"]).and(at(part, &[key])).is_some() {
                converted.note(format!("`{key}` of a step is left out: write it into the command"));
            }
        }
    }
    script.join("\n")
}

pub(super) fn converted(document: &Node, jobs: &Node) -> Converted {
    let mut converted = Converted::default();
    converted.job.extend(text(document, &["name"]).map(|name| ("name", json!(name))));
    if let Some([schedule, others @ ..]) = at(document, &["on", "schedule"]).map(list) {
        let cron = text(schedule, &["cron"]).unwrap_or_default();
        converted.job.push(("schedule", json!({ "cron": cron, "zone": "UTC" })));
        converted.note("`grey schedule create NAME FILE` creates the schedule");
        if !others.is_empty() {
            converted.note("only the first schedule is converted: create one for each");
        }
    }
    let known = ["name", "on", "env", "jobs", "permissions", "run-name"];
    converted.note_others(document, "the workflow", &known);
    for (name, job) in entries(jobs) {
        let place = format!("`{}`", name.name);
        let known =
            ["name", "steps", "runs-on", "needs", "env", "timeout-minutes", "strategy", "permissions"];
        converted.note_others(job, &place, &known);
        let runners = at(job, &["runs-on"]).map(texts).unwrap_or_default();
        if runners.iter().any(|runner| runner != "self-hosted" && !runner.starts_with("ubuntu")) {
            converted
                .note(format!("`runs-on` of {place} is left out: `constraints` chooses workers by labels"));
        }
        let strategy = at(job, &["strategy"]);
        strategy.iter().for_each(|part| converted.note_others(part, &place, &["matrix", "fail-fast"]));
        let (script, general) = (script(job, &mut converted), at(document, &["env"]));
        let matrix = at(job, &["strategy", "matrix"]);
        let found = matrix.and_then(combinations);
        if matrix.is_some() && found.is_none() {
            converted
                .note(format!("`matrix` of {place} is left out: write a task for each of its combinations"));
        }
        // Each combination is a task of the same name, and `after` waits for all of them.
        for combination in found.unwrap_or_else(|| vec![Combination::new()]) {
            let script = with_matrix(&script, &combination);
            let values = variables(general.into_iter().chain(at(job, &["env"])));
            let with_matrix = |(name, value): (String, serde_json::Value)| {
                let value = with_matrix(value.as_str().unwrap_or_default(), &combination);
                (name, json!(value))
            };
            let values: Variables = values.into_iter().map(with_matrix).collect();
            if script.contains("${{") || values.values().any(|value| value.to_string().contains("${{")) {
                converted.note(
                    "expressions such as ${{ … }} are not evaluated: replace them, and those of secrets by `secrets`",
                );
            }
            converted.note_unset(&script, &values, &["GITHUB_", "RUNNER_"]);
            // Its default shell on Linux.
            let mut task = vec![("name", json!(name.name)), ("command", json!(["bash", "-c", script]))];
            task.extend(at(job, &["needs"]).map(|needs| ("after", json!(texts(needs)))));
            task.extend(env(values));
            task.extend(text(job, &["timeout-minutes"]).map(|time| ("timeout", json!(format!("{time}m")))));
            converted.tasks.push(task);
        }
    }
    converted.note("a task has only the files that `inputs` names");
    converted
}

#[cfg(test)]
mod tests {
    use crate::drafts::tests::converted;

    #[test]
    fn workflow_of_github_actions_is_shown_as_task_file() {
        let text = "
name: ci
on: push
env: { LEVEL: 3 }
jobs:
  build:
    runs-on: [self-hosted, gpu]
    timeout-minutes: 5
    strategy: { matrix: { version: [3.9, 3.10] } }
    env: { SUITE: 'unit-${{matrix.version}}' }
    steps:
      - uses: actions/checkout@v4
      - run: make 'V=${{ matrix.version }}_x64'
      - run: |
          make test
  ship: { needs: build, steps: [{ run: echo $GITHUB_SHA }] }
";
        let (hint, prepared) = converted("ci.yml", text);
        let [old, new, ship] = &prepared.request.tasks[..] else { panic!("{:?}", prepared.request.tasks) };
        assert_eq!(old.command, ["bash", "-c", "set -e\nmake 'V=3.9_x64'\nmake test"]);
        assert_eq!((new.env["SUITE"].as_str(), new.timeout_ms), ("unit-3.10", Some(300_000)));
        assert_eq!(old.env["LEVEL"], "3");
        assert_eq!(ship.after, ["build"]);
        for part in [
            "`actions/checkout@v4` is left out",
            "no variable `GITHUB_SHA`",
            "`runs-on` of `build` is left out",
        ] {
            assert!(hint.contains(part), "{part}: {hint}");
        }
    }

    #[test]
    fn failed_step_ends_the_script() {
        for failing in ["false && true", "'! true'", "false"] {
            let (_, prepared) = converted(
                "ci.yml",
                &format!("jobs:\n  t:\n    steps: [{{ run: {failing} }}, {{ run: 'true' }}]\n"),
            );
            let ran =
                std::process::Command::new("bash").args(&prepared.request.tasks[0].command[1..]).status();
            assert_eq!(ran.unwrap().code(), Some(1), "{failing}");
        }
    }

    #[test]
    fn matrix_has_the_combinations_that_github_makes() {
        let shown = |matrix: &str| {
            let step = "[{ run: '${{ matrix.os }} ${{ matrix.db.name }} ${{ matrix.extra }}' }]";
            let text = format!("jobs:\n  t:\n    strategy: {{ matrix: {matrix} }}\n    steps: {step}\n");
            let (hint, prepared) = converted("ci.yml", &text);
            let commands = prepared.request.tasks.iter().map(|task| task.command[2].replace("set -e\n", ""));
            (hint.contains("`matrix` of `t` is left out"), commands.collect::<Vec<String>>().join("|"))
        };
        for (matrix, is_left_out, expected) in [
            (
                "{ os: [a, b], db: [{ name: x }, { name: y }], exclude: [{ os: b, db: { name: x } }] }",
                false,
                "a x ${{ matrix.extra }}|a y ${{ matrix.extra }}|b y ${{ matrix.extra }}",
            ),
            (
                "{ os: [a, b], include: [{ os: a, extra: 1 }, { os: c, extra: 2 }] }",
                false,
                "a ${{ matrix.db.name }} 1|b ${{ matrix.db.name }} ${{ matrix.extra }}|c ${{ matrix.db.name }} 2",
            ),
            ("{ include: [{ os: a, db: { name: x }, extra: 1 }] }", false, "a x 1"),
            (
                "'${{ fromJSON(needs.x.outputs.m) }}'",
                true,
                "${{ matrix.os }} ${{ matrix.db.name }} ${{ matrix.extra }}",
            ),
        ] {
            assert_eq!(shown(matrix), (is_left_out, expected.to_owned()), "{matrix}");
        }
    }

    #[test]
    fn step_that_changes_its_shell_does_not_change_the_next_one() {
        let text = "
on: { schedule: [{ cron: '0 3 * * *' }] }
jobs:
  b:
    if: github.ref == 'main'
    env: { TOKEN: '${{ secrets.T }}' }
    steps:
      - run: |
          cd sub
          make
      - { run: print(1), shell: python }
      - run: command -v cc && exit 0
";
        let (hint, prepared) = converted("ci.yml", text);
        assert_eq!(
            prepared.request.tasks[0].command[2],
            "set -e\n(\ncd sub\nmake\n)\nprint(1)\n(\ncommand -v cc && exit 0\n)"
        );
        for part in ["`if` of `b`", "`shell` of a step", "${{ … }}", "grey schedule create"] {
            assert!(hint.contains(part), "{part}: {hint}");
        }
    }
}
