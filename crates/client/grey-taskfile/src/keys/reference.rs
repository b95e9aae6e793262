//! Writes the page of the manual with the keys of task files.

use super::options::OPTIONS;
use super::shape::{Field, Merge, Shape, Table};
use super::tables::JOB;

const INTRODUCTION: &str = r#"# Task files

<!-- Generated from the table of task options. `GREY_UPDATE_DOCS=1 cargo test -p grey-taskfile` writes it. -->

A task file describes a job in TOML, YAML or JSON. `grey submit FILE` submits it, and `grey submit FILE --check` prints
all of its problems. `grey run --print-task-file` turns a command line into one.

```toml
version = 2
name = "compress"

[defaults]
cpu = "500m"
timeout = "10m"

[[task]]
each = { files = "photos/*" }
command = ["sh", "-c", 'gzip -c "$GREY_ITEM" >"$GREY_OUT/$GREY_INDEX.gz"']
outputs = ["*.gz"]
```

## Values

- A size has a unit: `B`; `kB` or `KB`, `MB`, `GB` and `TB`, which are powers of 1,000; or `KiB`, `MiB`, `GiB` and
  `TiB`, which are powers of 1,024 and may leave out the `B`. Examples are `64MiB`, `512Mi` and `1.5GB`.
- A time has the units `d`, `h`, `m` or `min`, `s` and `ms`, each at most once and in any order: `500ms` or `1h30m`.
- `cpu` is a number of cores, such as `2` or `0.5`, or of thousandths, such as `500m`.
- An amount is rounded up to a whole byte, millisecond or thousandth.
- A path is relative to the directory of the task file.
- A single value can stand for a list: `outputs = "*.gz"`. Only `command` and `each` need their brackets.
- A key without a value is ignored. The tenant's defaults apply to amounts that the file leaves out.
- Grey ignores keys `x-NAME` of the job, so they can hold YAML anchors.
- Numbers and booleans keep their spelling where a text is expected: `3.10` stays `3.10`. In YAML, a text needs
  quotes if it has `: `, or begins with `*`, `&` or `!`.
- The file is UTF-8, or UTF-16 with a byte order mark.

[Limits](limits.md) has the largest values. Editors complete and check task files with the
[JSON Schema](../task-file.schema.json), which `grey schema` prints.
"#;

fn kind(shape: &Shape) -> String {
    match shape {
        Shape::Text(_) => "text".to_owned(),
        Shape::Word(words) => words.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", "),
        Shape::Whole(..) => "whole number".to_owned(),
        Shape::Flag => "`true`, `false`".to_owned(),
        Shape::Amount(amount) => amount.kind.to_owned(),
        Shape::Command => "list of text".to_owned(),
        Shape::Switch(words) => format!("`true`, `false`, `{}`", words.last().copied().unwrap_or_default()),
        Shape::Grid => "table of lists".to_owned(),
        Shape::Items => "list".to_owned(),
        Shape::List(of, ..) => format!("list of {}", kind(of)),
        Shape::Map(_, of, _) => format!("table of {}", kind(of)),
        Shape::Table(table) => format!("[{}](#{})", table.name, table.name.to_lowercase()),
    }
}

fn rows(fields: &[&Field]) -> String {
    let has_flags = fields.iter().any(|field| field.flag.is_some());
    let mut text = match has_flags {
        true => "| key | value | meaning | `grey run` |\n|---|---|---|---|\n".to_owned(),
        false => "| key | value | meaning |\n|---|---|---|\n".to_owned(),
    };
    for field in fields {
        let flag = field.flag.map(|flag| format!(" `--{}`", flag.long)).unwrap_or_default();
        let flag = if has_flags { flag + " |" } else { flag };
        text += &format!("| `{}` | {} | {} |{flag}\n", field.name, kind(&field.shape), field.about);
    }
    text
}

fn quoted<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// Adds the section of a table, and those of the tables in it.
fn add(table: &'static Table, page: &mut String) {
    let is_option = |field: &&Field| OPTIONS.iter().any(|option| option.name == field.name);
    let (options, own): (Vec<&Field>, Vec<&Field>) = table.fields().partition(is_option);
    *page += &format!("\n## {}\n\n{}\n", table.name, table.about);
    if !table.required.is_empty() {
        *page += &format!("It needs {}.\n", quoted(table.required.iter().copied()));
    }
    if !table.exclusive.is_empty() {
        *page += &format!("It can have only one of {}.\n", quoted(table.exclusive.iter().copied()));
    }
    let fields = if own.is_empty() {
        let added = options.iter().filter(|option| option.merge == Merge::Add).map(|option| option.name);
        *page += &format!("A task adds to {}, and replaces every other value as a whole.\n", quoted(added));
        options
    } else {
        if !options.is_empty() {
            let some = || quoted(options.iter().map(|option| option.name));
            let keys = if options.len() == OPTIONS.len() { "every key".to_owned() } else { some() };
            *page += &format!("It also takes {keys} of [Defaults](#defaults).\n");
        }
        own
    };
    *page += &format!("\n{}", rows(&fields));
    for field in fields {
        if let Shape::Table(inner) | Shape::List(Shape::Table(inner), ..) = &field.shape {
            add(inner, page);
        }
    }
}

#[test]
fn reference_of_task_files_is_current() {
    let mut page = INTRODUCTION.to_owned();
    add(&JOB, &mut page);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/task-file.md");
    if std::env::var("GREY_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(path).is_ok_and(|published| published == page);
    assert!(is_current, "{path} is stale; run this test with GREY_UPDATE_DOCS=1");
}

#[test]
fn example_of_the_reference_is_a_valid_task_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::fs::create_dir(path("photos")).unwrap();
    std::fs::write(path("photos/a.jpg"), "").unwrap();
    std::fs::write(path("job.toml"), INTRODUCTION.split("```").nth(1).unwrap().trim_start_matches("toml"))
        .unwrap();
    let prepared = crate::read(&path("job.toml"), grey_inputs::Inputs::default()).unwrap();
    assert_eq!(prepared.request.tasks[0].cpu_millicores, Some(500));
}

#[test]
fn reference_has_each_option_once_and_says_which_add_to_defaults() {
    let mut page = String::new();
    add(&JOB, &mut page);
    for option in OPTIONS {
        assert_eq!(page.matches(&format!("\n| `{}` |", option.name)).count(), 1, "{}", option.name);
    }
    assert!(page.contains("A task adds to `env`, `secrets`, `secret_files`,"));
}
