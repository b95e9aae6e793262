//! Jobs of Nomad, in HCL.

use serde_json::{Value as Json, json};

use super::draft::{Converted, Variables, env};

/// Parts that say where and how Nomad runs a job, and that Grey decides itself.
const IGNORED: [&str; 6] = ["datacenters", "type", "region", "namespace", "driver", "id"];

/// Stands for a text of several lines, which has no quotes.
const HEREDOC: &str = "<<";

/// A document without the content of its heredocs, which can have any characters.
fn without_heredocs(text: &str) -> String {
    let (mut kept, mut lines) = (String::new(), text.lines());
    while let Some(line) = lines.next() {
        let heredoc = line.split_once(HEREDOC).map(|(key, end)| (key, end.trim_start_matches('-').trim()));
        let is_name = |end: &str| {
            !end.is_empty() && end.chars().all(|letter| letter.is_alphanumeric() || letter == '_')
        };
        match heredoc.filter(|(_, end)| is_name(end)) {
            Some((key, end)) => {
                kept.push_str(&format!("{key}{HEREDOC}\n"));
                lines.by_ref().take_while(|line| line.trim() != end).for_each(drop);
            }
            None => kept.push_str(&format!("{line}\n")),
        }
    }
    kept
}

/// A part of a document.
enum Part {
    /// A block begins: its kind and its name.
    Begin(String, String),
    End,
    Value(String, String),
}

/// The part of a line or of the beginning of a block.
fn part(text: &str, begins_block: bool) -> Option<Part> {
    let (text, name) = (text.trim(), |text: &str| text.trim().trim_matches('"').to_owned());
    match text.split_once('=') {
        Some((key, value)) if !begins_block => Some(Part::Value(name(key), value.trim().to_owned())),
        Some((key, _)) => Some(Part::Begin(name(key), String::new())),
        None if begins_block => {
            let (kind, label) = text.split_once([' ', '"']).unwrap_or((text, ""));
            Some(Part::Begin(kind.to_owned(), name(label)))
        }
        None => None,
    }
}

/// The parts of a document. Texts may have braces, and lists may have several lines.
fn parts(text: &str) -> Vec<Part> {
    let (mut parts, mut line, mut lists, mut calls) = (Vec::new(), String::new(), 0u32, 0u32);
    let (mut is_text, mut is_escaped, mut is_comment) = (false, false, false);
    let mut expressions = 0u32;
    let mut letters = text.chars().chain(['\n']);
    while let Some(letter) = letters.next() {
        if is_comment && letter != '\n' {
            continue;
        }
        is_comment = false;
        if is_text {
            // An expression in `${ }` can have texts of its own; `$${` begins none.
            match letter {
                '{' if expressions > 0 || line.ends_with('$') && !line.ends_with("$$") => expressions += 1,
                '}' => expressions = expressions.saturating_sub(1),
                '\n' => expressions = 0,
                _ => {}
            }
            is_text = letter != '"' || is_escaped || expressions > 0;
            is_escaped = letter == '\\' && !is_escaped;
            line.push(letter);
            continue;
        }
        match letter {
            '#' => is_comment = true,
            '/' if line.ends_with('/') => {
                line.pop();
                is_comment = true;
            }
            '*' if line.ends_with('/') => {
                line.pop();
                let mut last = ' ';
                letters.find(|letter| (std::mem::replace(&mut last, *letter), *letter) == ('*', '/'));
            }
            ',' if lists == 0 && calls == 0 => parts.extend(part(&std::mem::take(&mut line), false)),
            '\n' | '}' | '{' if lists == 0 => {
                parts.extend(part(&std::mem::take(&mut line), letter == '{'));
                parts.extend((letter == '}').then_some(Part::End));
            }
            _ => {
                match letter {
                    '[' => lists += 1,
                    ']' => lists = lists.saturating_sub(1),
                    '(' => calls += 1,
                    ')' => calls = calls.saturating_sub(1),
                    _ => is_text = letter == '"',
                }
                line.push(letter);
            }
        }
    }
    parts
}

/// The texts of a list, whose last one may have a comma.
fn texts(value: &str) -> Option<Vec<String>> {
    let inner = value.strip_prefix('[')?.strip_suffix(']')?.trim().trim_end_matches(',');
    serde_json::from_str(&format!("[{inner}]")).ok()
}

fn unquoted(value: &str) -> String {
    serde_json::from_str(value).unwrap_or_else(|_| value.to_owned())
}

/// A task in the making.
#[derive(Default)]
struct Task {
    name: String,
    command: Vec<String>,
    arguments: Vec<String>,
    memory: Option<String>,
    variables: Variables,
}

impl Task {
    fn finish(self, count: Option<u64>, converted: &mut Converted) {
        let command = [self.command, self.arguments].concat();
        converted.note_unset(&command.join(" "), &self.variables, &["NOMAD_"]);
        let mut task = vec![("name", json!(self.name)), ("command", json!(command))];
        task.extend(env(self.variables));
        task.extend(self.memory.map(|memory| ("memory", json!(memory))));
        task.extend(count.filter(|count| *count != 1).map(|count| ("count", json!(count))));
        converted.tasks.push(task);
    }
}

pub(super) fn converted(text: &str) -> Converted {
    let mut converted = Converted::default();
    let (mut blocks, mut task, mut count) = (Vec::<String>::new(), Task::default(), None);
    // The `count` of a group can follow its tasks.
    let (mut schedule, mut of_group) = (Variables::new(), Vec::new());
    for part in parts(&without_heredocs(text)) {
        match part {
            Part::Begin(kind, name) => {
                match kind.as_str() {
                    "job" => converted.job.push(("name", json!(name))),
                    "task" => task = Task { name, ..Task::default() },
                    "group" | "config" | "resources" | "env" | "periodic" => {}
                    _ => converted.note(format!("`{kind}` is left out")),
                }
                blocks.push(kind);
            }
            Part::End => {
                if blocks.pop().as_deref() == Some("task") {
                    of_group.push(std::mem::take(&mut task));
                }
                if !blocks.iter().any(|kind| kind == "group") {
                    let count = count.take();
                    of_group.drain(..).for_each(|task| task.finish(count, &mut converted));
                }
            }
            Part::Value(key, value) if value.ends_with(HEREDOC) => {
                converted.note(format!("`{key}`, which has several lines, is left out"));
            }
            Part::Value(key, value) => match (blocks.last().map_or("", String::as_str), key.as_str()) {
                ("config", "command") => task.command = vec![unquoted(&value)],
                ("config", "args") => match texts(&value) {
                    Some(arguments) => task.arguments = arguments,
                    None => converted.note(format!("`args` of `{}` are left out", task.name)),
                },
                ("config", "image") => converted.note(format!(
                    "`command` has to begin with the program that `{}` starts, which the workers need",
                    unquoted(&value)
                )),
                ("resources", "memory") => task.memory = Some(format!("{value}MiB")),
                ("env", _) => drop(task.variables.insert(key, json!(unquoted(&value)))),
                ("group", "count") => count = value.parse().ok(),
                ("periodic", "cron") => drop(schedule.insert("cron".to_owned(), json!(unquoted(&value)))),
                ("periodic", "time_zone") => {
                    drop(schedule.insert("zone".to_owned(), json!(unquoted(&value))))
                }
                ("periodic", "prohibit_overlap") => {
                    schedule
                        .insert("overlap".to_owned(), json!(if value == "true" { "skip" } else { "allow" }));
                }
                ("job" | "group" | "task", key) if IGNORED.contains(&key) => {}
                // Others are noted as a whole.
                ("job" | "group" | "task" | "config" | "resources" | "periodic", key) => {
                    converted.note(format!("`{key}` is left out"))
                }
                _ => {}
            },
        }
    }
    of_group.into_iter().for_each(|task| task.finish(count, &mut converted));
    if !schedule.is_empty() {
        // Nomad allows overlaps by default.
        schedule.entry("overlap").or_insert(json!("allow"));
        converted.job.push(("schedule", Json::Object(schedule)));
        converted.note("`grey schedule create NAME FILE` creates the schedule");
    }
    converted.note("a task has only the files that `inputs` names");
    converted
}

#[cfg(test)]
mod tests {
    use crate::drafts::tests::converted;

    #[test]
    fn count_after_the_task_counts_and_runs_may_overlap() {
        let text = "job \"j\" {\n periodic {\n cron = \"0 3 * * *\"\n }\n group \"g\" {\n task \"t\" {\n config {\n\
                    command = \"x\"\n }\n }\n count = 5\n }\n}\n";
        let (_, prepared) = converted("j.hcl", text);
        assert_eq!(prepared.request.tasks[0].count, Some(5));
        assert_eq!(prepared.schedule.unwrap().overlap.as_deref(), Some("allow"));
    }

    #[test]
    fn comments_and_commas_end_values_but_not_inside_of_texts() {
        let text = r#"
job "j" {
  /* task "old" { config { command = "y" } } */
  task "t" {
    config { command = "sh", args = ["-c", "echo $((1<<3)) /*"] }
    env = { A = "1,(", C = "${join(",", var.a, "/*")}", B = "2" }
  }
}"#;
        let (_, prepared) = converted("j.hcl", text);
        let [task] = &prepared.request.tasks[..] else { panic!("{:?}", prepared.request.tasks) };
        assert_eq!(task.command, ["sh", "-c", "echo $((1<<3)) /*"]);
        assert_eq!((task.env["A"].as_str(), task.env["B"].as_str()), ("1,(", "2"));
        assert!(task.env["C"].contains("var.a"), "{}", task.env["C"]);
    }

    #[test]
    fn job_of_nomad_is_shown_as_task_file() {
        let text = "job \"docs\" {\n  group \"g\" {\n    task \"hello\" {\n      driver = \"exec\"\n      config {\n\
                    command = \"/bin/echo\"\n        args = [\"a b\", \"c\"]\n      }\n      \
                    resources { memory = 256 }\n    }\n  }\n}\n";
        let (_, prepared) = converted("docs.hcl", text);
        assert_eq!(prepared.request.name, "docs");
        let task = &prepared.request.tasks[0];
        assert_eq!(
            (task.name.as_deref(), &task.command[..]),
            (Some("hello"), &["/bin/echo".to_owned(), "a b".into(), "c".into()][..])
        );
        assert_eq!(task.memory_bytes, Some(256 << 20));
    }

    #[test]
    fn lists_have_several_lines_and_texts_have_braces() {
        let text = r#"
job "migrate" {
  type = "batch"
  periodic { # at night
    cron             = "0 3 * * *"
    prohibit_overlap = true
  }
  group "g" {
    count = 3
    task "schema" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args = [
          "-c",
          "echo ${NOMAD_JOB_NAME} \"{\"; exit 1", // fails
        ]
      }
      env { URL = "http://x/#a" }
      template { data = <<EOF
{{ key "x" }
EOF
        destination = "local/x"
      }
      resources { cpu = 500 }
    }
  }
}
"#;
        let (hint, prepared) = converted("migrate.nomad", text);
        let task = &prepared.request.tasks[0];
        assert_eq!(task.command, ["/bin/sh", "-c", "echo ${NOMAD_JOB_NAME} \"{\"; exit 1"]);
        assert_eq!((task.env["URL"].as_str(), task.count), ("http://x/#a", Some(3)));
        let schedule = prepared.schedule.unwrap();
        assert_eq!(
            (schedule.cron.as_deref(), schedule.overlap.as_deref()),
            (Some("0 3 * * *"), Some("skip"))
        );
        for part in ["no variable `NOMAD_JOB_NAME`", "`template` is left out", "`cpu` is left out"] {
            assert!(hint.contains(part), "{part}: {hint}");
        }
    }
}
