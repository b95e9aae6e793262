//! A generated script gives the result of a plain shell, or Grey refuses it, whichever command starts it.

use grey_testkit::Ran;
use grey_testkit::author::Author;

use crate::isolation::plain_copy::Random;

/// Each has a step that prepares the project or the shell, and a line of the script that depends on it. `#` is a number.
const FEATURES: [(&str, &str); 12] = [
    ("export RATE=#", "echo ${RATE:-none}"),
    ("export SERVICE_TOKEN=hush#", "echo ${#SERVICE_TOKEN}"),
    ("mkdir data; seq # > data/a; echo data >> .gitignore", "cat data/* | wc -l"),
    ("seq # > a.log; echo '*.log' >> .gitignore", "cat *.log | wc -l"),
    ("mkdir ../disk; seq # > ../disk/a; ln -s ../disk link", "cat link/* | wc -l"),
    ("echo KEY=# > .env", "cat .env"),
    ("seq # > untracked", "cat untracked"),
    ("seq # > ../input; exec < ../input", "wc -l"),
    ("mkfifo ../pipe; (seq # > ../pipe &); exec < ../pipe", "read first; echo $first"),
    ("echo # > key; chmod 600 key; mkdir -m 700 keys", "stat -c %a key keys"),
    (
        "echo # > source; echo old > target; touch -d 2020-01-01 target; echo 'target: source ; cp $< $@' > Makefile",
        "make -s; cat target",
    ),
    ("echo # > secret", "chmod 600 secret; (umask 077; mkdir -p made; echo > made/file)"),
];
const STARTS: [&str; 4] = [
    "grey run sh script.sh",
    "grey run --cache sh script.sh",
    "echo script.sh | grey map sh",
    "job=$(grey submit job.toml --wait -o name); grey job logs $job 2>&-",
];
/// Prints the private entries of the project.
const PRIVATE: &str = "find . -mindepth 1 -name .git -prune -o ! -perm /077 -print | sort";
const JOB: &str = "version = 2\n[[task]]\nproject = '.'\ncommand = ['sh', 'script.sh']\n";

#[test]
fn generated_script_gives_the_result_of_a_shell_or_fails_with_a_remedy() {
    let user = Author::new();
    let mut random = Random(1);
    let mut same = 0;
    for case in 0..16 {
        let mut setup = format!("mkdir -p {case}/project; cd {case}/project; git init -q");
        // Every second user has answered all questions, and so reaches the other features.
        if case % 2 == 0 {
            setup += "; export GREY_IGNORED=send";
        }
        let mut script = String::new();
        for (step, line) in FEATURES {
            if random.below(4) == 0 {
                setup += &format!("; {}", step.replace('#', &(1 + random.below(9)).to_string()));
                script += &format!("{line}\n");
            }
        }
        for start in STARTS {
            // Only `run` passes its input on, and returns files into the project.
            let is_run = start.starts_with("grey run");
            if !is_run && setup.contains("exec <") {
                continue;
            }
            let afterwards = if is_run { PRIVATE } else { "true" };
            let prepared = format!("rm -rf {case}; {setup}; cp ../../script.sh ../../job.toml .");
            user.write("script.sh", &script);
            user.write("job.toml", JOB);
            let expected = user.exits(0, &format!("{prepared}; sh script.sh; {afterwards}")).text;
            let ran =
                Ran::of(user.command(&format!("{prepared}; {start} && {afterwards}")).output().unwrap());
            if ran.status == 0 {
                assert_eq!(ran.text, expected, "{setup}; {start}\n{}", ran.errors);
                same += 1;
            } else {
                let is_refused = ran.errors.contains("grey init --") || ran.errors.contains("pass it with");
                let lacks_input = start.contains("--cache") && ran.errors.contains("add `--stdin -`");
                assert!((is_refused && ran.text.is_empty()) || lacks_input, "{setup}; {start}\n{ran:?}");
            }
        }
    }
    assert!(same >= 20, "only {same} runs were accepted");
}
