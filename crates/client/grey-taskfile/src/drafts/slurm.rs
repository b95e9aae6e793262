//! Scripts of Slurm.

use std::path::Path;

use grey_io::shell::shell_word;
use grey_sbatch::{Array, JobOptions, Memory, OptionError, Shape, directives};
use serde_json::{Value as Json, json};

use super::draft::{Converted, Variables, env};

/// The most items of a shown task. The numbers of a larger array belong into a file.
const MAX_SHOWN_ITEMS: u32 = 100;
/// The file for these numbers.
const NUMBERS_FILE: &str = "numbers.txt";
/// The longest timeout of a task, for jobs without a limit.
const LONGEST: &str = "30d";
/// The options that a draft takes over.
const CONVERTED: &str = "job-name ntasks ntasks-per-node tasks-per-node cpus-per-task cpus-per-gpu mincpus mem \
    mem-per-cpu mem-per-gpu tmp gres gpus gpus-per-node gpus-per-task nodes time array";

/// The `each` with the numbers of an array.
fn each(array: &Array, converted: &mut Converted) -> Json {
    if let [(first, last, 1)] = array.parts() {
        return json!({ "range": format!("{first}..{last}") });
    }
    if array.index(MAX_SHOWN_ITEMS).is_none() {
        return json!({ "items": array.indexes().collect::<Vec<u32>>() });
    }
    converted.note(match array.parts() {
        parts if parts.len() > MAX_SHOWN_ITEMS as usize => {
            format!("write the numbers of the array to {NUMBERS_FILE}")
        }
        parts => {
            let lists: Vec<String> =
                parts.iter().map(|(first, last, step)| format!("seq {first} {step} {last}")).collect();
            format!("write the numbers of the array to a file: ({}) >{NUMBERS_FILE}", lists.join("; "))
        }
    });
    json!({ "lines": NUMBERS_FILE })
}

/// Reads the options of a script, and notes those that the draft leaves out.
fn options(text: &str, converted: &mut Converted) -> JobOptions {
    let mut options = JobOptions::default();
    for (_, line) in directives(text) {
        line.errors.iter().for_each(|error| converted.note(error.to_string()));
        for given in &line.options {
            let reason = match (options.apply(given), given.name) {
                (Err(OptionError::Invalid { expected, .. }), _) => format!(": write {expected}"),
                (_, "dependency") => ": `after` names the jobs that this one waits for".to_owned(),
                (_, "partition" | "constraint") => {
                    ": `constraints` chooses workers by their partition or labels".to_owned()
                }
                (_, "signal") => ": `warn_before` sends a signal before the timeout".to_owned(),
                (Err(_), "gres") => ": `devices` reserves devices, and `disk` reserves disk space".to_owned(),
                (Ok(()), "mem") if options.memory == Some(Memory::PerNode(0)) => {
                    ": it means all memory of a node, but `memory` needs a size".to_owned()
                }
                (Ok(()), name) if CONVERTED.split_whitespace().any(|known| known == name) => continue,
                _ => String::new(),
            };
            converted.note(format!("`{}` is left out{reason}", given.written));
        }
    }
    options
}

/// The keys for the resources of each task.
fn resources(options: &JobOptions, shape: &Shape) -> impl Iterator<Item = (&'static str, Json)> {
    let size =
        |size_mib: Option<u64>| size_mib.filter(|size| *size > 0).map(|size| json!(format!("{size}MiB")));
    let mut devices = options.devices.clone();
    devices.extend((shape.gpus > 0).then(|| ("gpu".to_owned(), shape.gpus)));
    let timeout = |seconds| if seconds == 0 { json!(LONGEST) } else { json!(format!("{seconds}s")) };
    let keys = [
        (
            "cpu",
            (shape.cpus > 1 || options.cpus_per_task.or(options.tasks).is_some()).then(|| json!(shape.cpus)),
        ),
        ("memory", size(shape.memory_mib)),
        ("disk", size(options.disk_mib)),
        ("devices", (!devices.is_empty()).then(|| json!(devices))),
        ("gpu_model", options.gpu_model.as_ref().map(|model| json!(model))),
        ("timeout", options.seconds.map(timeout)),
    ];
    keys.into_iter().filter_map(|(key, value)| Some((key, value?)))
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
    let options = options(text, &mut converted);
    let shape = Shape::of(&options, |_| true);
    converted.job.extend(options.text("job-name").map(|name| ("name", json!(name))));
    task.extend(resources(&options, &shape));
    let sizes = [("SLURM_CPUS_PER_TASK", options.cpus_per_task), ("SLURM_NTASKS", options.tasks)];
    let mut set: Variables = sizes
        .iter()
        .filter_map(|(name, count)| Some(((*name).to_owned(), json!(count.as_ref()?.to_string()))))
        .collect();
    task.extend(env(set.clone()));
    if let Some(array) = &options.array {
        task.push(("each", each(array, &mut converted)));
        let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
        command = json!(["sh", "-c", format!("SLURM_ARRAY_TASK_ID=$GREY_ITEM {}", words.join(" "))]);
        set.insert("SLURM_ARRAY_TASK_ID".to_owned(), Json::Null);
        converted.job.extend(array.limit.map(|limit| ("parallel", json!(limit))));
    }
    if shape.nodes > 1 {
        converted.note(format!(
            "the draft has 1 of the {0} nodes; `gang: {0}` runs the whole script on each",
            shape.nodes
        ));
    }
    if text.lines().any(|line| line.trim_start().starts_with("srun ")) {
        converted.note("remove `srun` from the script: its commands run in the task");
    }
    converted.note_unset(text, &set, &["SLURM_"]);
    converted.note("a task has only the files that `inputs` names");
    converted
        .note("its working directory is removed: write results to $GREY_OUT, and name them in `outputs`");
    converted.note("or run the script unchanged: `grey slurm install DIR` creates `sbatch`");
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
    fn tasks_and_memory_per_processor_become_resources() {
        let text = "#!/bin/bash\n#SBATCH --ntasks=2 -c1 -d afterok:7\n#SBATCH --mem-per-cpu=4000M\n./fit > result.txt\n";
        let (hint, prepared) = converted("fit.sh", text);
        let task = &prepared.request.tasks[0];
        assert_eq!((task.cpu_millicores, task.memory_bytes), (Some(2_000), Some(8_000 << 20)));
        assert_eq!(task.env["SLURM_CPUS_PER_TASK"], "1");
        assert!(hint.contains("$GREY_OUT") && hint.contains("`after`"), "{hint}");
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
            ("6-1000000:2,5", "each: { lines: \"numbers.txt\" }"),
        ] {
            let text = format!("#!/bin/sh\n#SBATCH --array={array}\n./fit\n");
            let error = of_text(Path::new("fit.sh"), &text).unwrap();
            let said = error.message.replace(", ", ",");
            assert!(said.contains(&shown.replace(", ", ",")), "{array}: {}", error.message);
            let is_file =
                error.hint.is_some_and(|hint| hint.contains("(seq 5 1 5; seq 6 2 1000000) >numbers.txt"));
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
