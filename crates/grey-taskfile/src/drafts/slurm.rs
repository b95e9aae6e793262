//! Scripts of Slurm.

use std::path::Path;

use grey_api::shell_word;
use serde_json::{Value as Json, json};

use super::draft::{Converted, Variables};

/// The most items of a shown task. The numbers of a larger array belong into a file.
const MAX_SHOWN_ITEMS: u64 = 100;
/// The file for these numbers.
const NUMBERS_FILE: &str = "numbers.txt";
/// The longest timeout of a task, for jobs without a limit.
const LONGEST: &str = "30d";
/// Long names of options.
const LONG_NAMES: [(&str, &str); 5] =
    [("-J", "--job-name"), ("-c", "--cpus-per-task"), ("-t", "--time"), ("-a", "--array"), ("-G", "--gpus")];

/// A time as Slurm has it: minutes, `MM:SS`, `HH:MM:SS`, or these after days and `-`.
fn seconds(time: &str) -> Option<u64> {
    let (days, rest) = match time.split_once('-') {
        Some((days, rest)) => (Some(days.parse::<u64>().ok()?), rest),
        None => (None, time),
    };
    let parts = rest.split(':').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>()?;
    let (hours, minutes, seconds) = match (days, parts.as_slice()) {
        (Some(_), [hours]) => (*hours, 0, 0),
        (Some(_), [hours, minutes]) => (*hours, *minutes, 0),
        (None, [minutes]) => (0, *minutes, 0),
        (None, [minutes, seconds]) => (0, *minutes, *seconds),
        (_, [hours, minutes, seconds]) => (*hours, *minutes, *seconds),
        _ => return None,
    };
    let hours = days.unwrap_or(0).checked_mul(24)?.checked_add(hours)?;
    hours.checked_mul(60)?.checked_add(minutes)?.checked_mul(60)?.checked_add(seconds)
}

/// The parts of an array as Slurm has them, such as `1-10:3,20`: the first number, the last one and the step.
fn array(text: &str) -> Option<Vec<(u64, u64, u64)>> {
    let part = |part: &str| {
        let (ends, step) = part.split_once(':').unwrap_or((part, "1"));
        let (first, last) = ends.split_once('-').unwrap_or((ends, ends));
        let part: (u64, u64, u64) =
            (first.trim().parse().ok()?, last.trim().parse().ok()?, step.trim().parse().ok()?);
        (part.0 <= part.1 && part.2 > 0).then_some(part)
    };
    text.split(',').map(part).collect()
}

/// The `each` with the numbers of an array.
fn each(parts: &[(u64, u64, u64)], converted: &mut Converted) -> Json {
    if let [(first, last, 1)] = parts {
        return json!({ "range": format!("{first}..{last}") });
    }
    let counts = parts.iter().map(|(first, last, step)| (last - first) / step);
    if counts.fold(parts.len() as u64, u64::saturating_add) <= MAX_SHOWN_ITEMS {
        let step = |step: u64| usize::try_from(step).unwrap_or(usize::MAX);
        let numbers = parts.iter().flat_map(|part| (part.0..=part.1).step_by(step(part.2)));
        return json!({ "items": numbers.collect::<Vec<u64>>() });
    }
    let lists = parts.iter().map(|(first, last, step)| format!("seq {first} {step} {last}"));
    let lists = lists.collect::<Vec<String>>().join("; ");
    converted.note(format!("write the numbers of the array to a file: ({lists}) >{NUMBERS_FILE}"));
    json!({ "lines": NUMBERS_FILE })
}

/// The words of a line without their quotes. A comment ends it.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut open) = (Vec::new(), None::<String>, None);
    for letter in line.chars() {
        match (open, letter) {
            (Some(quote), _) if letter == quote => open = None,
            (None, '"' | '\'') => {
                open = Some(letter);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

/// An option of a script with its value, and as it is written.
struct SlurmOption {
    name: String,
    value: String,
    written: String,
}

/// The options of a script. They end before the first command, and the last one of a name counts.
fn options(text: &str) -> Vec<SlurmOption> {
    let is_option = |line: &&str| line.starts_with('#') || line.trim().is_empty();
    let lines = text.lines().take_while(is_option).filter_map(|line| line.strip_prefix("#SBATCH"));
    let mut options: Vec<SlurmOption> = Vec::new();
    for line in lines {
        let mut words = words(line).into_iter().peekable();
        while let Some(word) = words.next() {
            let (name, mut value) = match word.split_once('=') {
                Some((name, value)) if word.starts_with("--") => (name, Some(value.to_owned())),
                _ => match word.split_at_checked(2) {
                    // The value can follow a short name at once.
                    Some((name, value)) if !word.starts_with("--") && !value.is_empty() => {
                        (name, Some(value.to_owned()))
                    }
                    _ => (word.as_str(), None),
                },
            };
            let mut written = word.clone();
            if value.is_none()
                && let Some(next) = words.next_if(|next| !next.starts_with('-'))
            {
                written = format!("{word} {next}");
                value = Some(next);
            }
            let long = LONG_NAMES.iter().find_map(|(short, long)| (*short == name).then_some(*long));
            let name = long.unwrap_or(name).to_owned();
            options.retain(|earlier| earlier.name != name);
            options.push(SlurmOption { name, value: value.unwrap_or_default(), written });
        }
    }
    options
}

/// The program of the first line with its options, without its directory.
fn interpreter(text: &str) -> Vec<String> {
    let line = text.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or_default();
    let mut words = line.split_whitespace().peekable();
    words.next_if(|word| word.ends_with("/env"));
    let mut words = words.skip_while(|word| *word == "-S");
    let Some(program) = words.next() else { return vec!["sh".to_owned()] };
    let program = program.rsplit('/').next().unwrap_or(program);
    std::iter::once(program).chain(words).map(str::to_owned).collect()
}

pub(super) fn converted(path: &Path, text: &str) -> Converted {
    let mut converted = Converted::default();
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let file = if file == "-" {
        converted.note("save the script as `script.sh`");
        "script.sh".to_owned()
    } else {
        file
    };
    let words = [interpreter(text), vec![file.clone()]].concat();
    let mut command = json!(words);
    let mut task = vec![("inputs", json!([file]))];
    let mut set = Variables::new();
    for SlurmOption { name, value, written } in options(text) {
        match name.as_str() {
            "--job-name" => converted.job.push(("name", json!(value))),
            "--cpus-per-task" => task.push(("cpu", json!(value))),
            "--mem" if value.trim_end_matches(char::is_alphabetic).parse() == Ok(0u64) => {
                converted.note(format!(
                    "`{written}` is left out: it means all memory of a node, and `memory` has a size"
                ));
            }
            // A number without a unit has mebibytes.
            "--mem" if value.ends_with(|last: char| last.is_ascii_digit()) => {
                task.push(("memory", json!(format!("{value}MiB"))));
            }
            "--mem" => {
                let value = value.trim_end_matches(['B', 'b', 'i']).to_uppercase();
                task.push(("memory", json!(format!("{value}iB"))));
            }
            "--time" => match seconds(&value) {
                Some(0) => task.push(("timeout", json!(LONGEST))),
                Some(seconds) => task.push(("timeout", json!(format!("{seconds}s")))),
                None => {
                    converted.note(format!("`{written}` is left out: `timeout` has a time such as 1h30m"))
                }
            },
            "--gres" if value.split(':').next() != Some("gpu") || value.contains(',') => {
                converted
                    .note(format!("`{written}` is left out: `devices` reserves devices, and `disk` space"));
            }
            "--gres" | "--gpus" => {
                let count = value.rsplit(':').next().and_then(|count| count.parse().ok()).unwrap_or(1);
                task.retain(|(key, _)| *key != "devices");
                task.push(("devices", json!({ "gpu": count })));
            }
            "--array" => {
                let (range, most) =
                    value.split_once('%').map_or((value.as_str(), None), |(range, most)| (range, Some(most)));
                let Some(parts) = array(range) else {
                    converted.note(format!("`{written}` is left out: `each` has the numbers of an array"));
                    continue;
                };
                task.push(("each", each(&parts, &mut converted)));
                let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
                command = json!(["sh", "-c", format!("SLURM_ARRAY_TASK_ID=$GREY_ITEM {}", words.join(" "))]);
                set.insert("SLURM_ARRAY_TASK_ID".to_owned(), Json::Null);
                converted.job.extend(
                    most.and_then(|most| most.parse::<u32>().ok()).map(|most| ("parallel", json!(most))),
                );
            }
            _ => converted.note(format!("`{written}` is left out")),
        }
    }
    if text.lines().any(|line| line.trim_start().starts_with("srun ")) {
        converted.note("remove `srun` from the script: its commands run in the task");
    }
    converted.note_unset(text, &set, &["SLURM_"]);
    converted.note("a task has only the files that `inputs` names");
    task.insert(0, ("command", command));
    converted.tasks.push(task);
    converted
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::drafts::of_text;
    use crate::drafts::tests::converted;

    #[test]
    fn script_of_slurm_is_shown_as_task_file() {
        let text = "#!/bin/bash\n#SBATCH --job-name=fit\n#SBATCH -c 2\n#SBATCH --mem=4G\n\
                    #SBATCH --time=1-02:00:00\n#SBATCH --array=1-10%3\n#SBATCH --partition=long\nsrun ./fit\n";
        let (hint, prepared) = converted("fit.sh", text);
        let task = &prepared.request.tasks[0];
        assert_eq!(task.command, ["sh", "-c", "SLURM_ARRAY_TASK_ID=$GREY_ITEM bash fit.sh"]);
        assert_eq!((task.first_item, task.count, prepared.request.parallel), (Some(1), Some(10), Some(3)));
        assert_eq!((task.cpu_millicores, task.memory_bytes), (Some(2_000), Some(4 << 30)));
        assert_eq!(task.timeout_ms, Some(26 * 3_600_000));
        assert_eq!(task.inputs.len(), 1);
        assert!(hint.contains("--partition=long") && hint.contains("srun"), "{hint}");
    }

    #[test]
    fn all_memory_of_a_node_is_not_converted_to_none() {
        for option in ["--mem=0", "--mem=0G"] {
            let (hint, prepared) = converted("fit.sh", &format!("#!/bin/bash\n#SBATCH {option}\n./fit\n"));
            assert!(prepared.request.tasks[0].memory_bytes.is_none() && hint.contains(option), "{hint}");
        }
    }

    #[test]
    fn other_generic_resource_is_no_gpu() {
        let (hint, prepared) = converted("fit.sh", "#!/bin/bash\n#SBATCH --gres=tmp:100G\n./fit\n");
        assert!(prepared.request.tasks[0].devices.is_empty() && hint.contains("--gres=tmp:100G"), "{hint}");
        assert!(converted("fit.sh", "#SBATCH --gres=gpumem:20g\n").1.request.tasks[0].devices.is_empty());
        let piped = of_text(Path::new("-"), "#SBATCH --gres=gpu:1\n#SBATCH --gpus=2\n").unwrap().message;
        assert!(piped.matches("devices").count() == 1 && piped.contains("script.sh"), "{piped}");
    }

    #[test]
    fn options_of_slurm_end_with_the_comment_and_before_the_first_command() {
        let text = "#!/bin/bash\n#SBATCH --mem=1G   # memory\n#SBATCH --time=5\n#SBATCH -t 10\n\n# fits\n./fit\n#SBATCH -c 9\n";
        let (_, prepared) = converted("fit.sh", text);
        let task = &prepared.request.tasks[0];
        assert_eq!((task.memory_bytes, task.timeout_ms), (Some(1 << 30), Some(600_000)));
        assert_eq!(task.cpu_millicores, None);
    }

    #[test]
    fn array_of_slurm_keeps_its_numbers() {
        for (array, shown) in [
            ("1-10:3", "each: { items: [1,4,7,10] }"),
            ("2,5-7%2", "each: { items: [2,5,6,7] }"),
            ("7", "each: { range: \"7..7\" }"),
            ("0-1000000:2,5", "each: { lines: \"numbers.txt\" }"),
        ] {
            let text = format!("#!/bin/sh\n#SBATCH --array={array}\n./fit\n");
            let error = of_text(Path::new("fit.sh"), &text).unwrap();
            let said = error.message.replace(", ", ",");
            assert!(said.contains(&shown.replace(", ", ",")), "{array}: {}", error.message);
            let is_file =
                error.hint.is_some_and(|hint| hint.contains("(seq 0 2 1000000; seq 5 1 5) >numbers.txt"));
            assert_eq!(is_file, shown.contains("lines"), "{array}");
        }
        let wrong = of_text(Path::new("fit.sh"), "#SBATCH --array=9-1\n").unwrap();
        assert!(wrong.hint.is_some_and(|hint| hint.contains("`--array=9-1` is left out")));
    }

    #[test]
    fn line_has_several_options_and_the_program_its_own() {
        for (text, command, timeout_ms) in [
            (
                "#!/usr/bin/env python3\n#SBATCH --job-name=a --time=00:00:01\n",
                &["python3", "fit it.sh"][..],
                1_000,
            ),
            ("#!/bin/bash -eu\n#SBATCH -J 'a b' -t5 --exclusive\n", &["bash", "-eu", "fit it.sh"], 300_000),
            ("#!/usr/bin/env -S perl -w\n#SBATCH --time 0\n", &["perl", "-w", "fit it.sh"], 2_592_000_000),
            (
                "#SBATCH --array 0-1 -t 1\necho $SLURM_JOB_ID\n",
                &["sh", "-c", "SLURM_ARRAY_TASK_ID=$GREY_ITEM sh 'fit it.sh'"],
                60_000,
            ),
        ] {
            let (hint, prepared) = converted("fit it.sh", text);
            let task = &prepared.request.tasks[0];
            assert_eq!(
                (&task.command[..], task.timeout_ms),
                (&command.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>()[..], Some(timeout_ms)),
                "{text}"
            );
            assert_eq!(hint.contains("no variable `SLURM_JOB_ID`"), text.contains("JOB_ID"), "{hint}");
            assert_eq!(hint.contains("`--exclusive` is left out"), text.contains("exclusive"), "{hint}");
        }
    }
}
