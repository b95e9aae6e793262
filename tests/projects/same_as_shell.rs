//! A generated script gives the result of a plain shell, or Grey refuses it, whichever command starts it.

use grey_testkit::Ran;
use grey_testkit::author::Author;

use crate::isolation::plain_copy::Random;

/// Each has a step that prepares the project or the shell, and a line of the script that depends on it. `#` is a number.
const FEATURES: [(&str, &str); 7] = [
    ("export RATE=#", "echo ${RATE:-none}"),
    ("export SERVICE_TOKEN=hush#", "echo ${#SERVICE_TOKEN}"),
    ("mkdir data; seq # > data/a; echo data >> .gitignore", "cat data/* | wc -l"),
    ("seq # > a.log; echo '*.log' >> .gitignore", "cat *.log | wc -l"),
    ("mkdir ../disk; seq # > ../disk/a; ln -s ../disk link", "cat link/* | wc -l"),
    ("echo KEY=# > .env", "cat .env"),
    ("seq # > untracked", "cat untracked"),
];
const STARTS: [&str; 4] = [
    "grey run sh script.sh",
    "grey run --cache sh script.sh",
    "echo script.sh | grey map sh",
    "job=$(grey submit job.toml --wait -o name); grey job logs $job 2>&-",
];
const JOB: &str = "version = 2\n[[task]]\nproject = '.'\ncommand = ['sh', 'script.sh']\n";

#[test]
fn generated_script_gives_the_result_of_a_shell_or_is_refused_before_it_starts() {
    let user = Author::new();
    let mut random = Random(1);
    let mut same = 0;
    for case in 0..12 {
        let mut setup = format!("mkdir -p {case}/project; cd {case}/project; git init -q");
        let mut script = String::new();
        for (step, line) in FEATURES {
            if random.below(4) == 0 {
                setup += &format!("; {}", step.replace('#', &(1 + random.below(9)).to_string()));
                script += &format!("{line}\n");
            }
        }
        for start in STARTS {
            let prepared = format!("rm -rf {case}; {setup}; cp ../../script.sh ../../job.toml .");
            user.write("script.sh", &script);
            user.write("job.toml", JOB);
            let expected = user.exits(0, &format!("{prepared}; sh script.sh")).text;
            let ran = Ran::of(user.command(&format!("{prepared}; {start}")).output().unwrap());
            if ran.status == 0 {
                assert_eq!(ran.text, expected, "{setup}; {start}\n{}", ran.errors);
                same += 1;
            } else {
                let names_remedy = ran.errors.contains("grey init --") || ran.errors.contains("pass it with");
                assert!(names_remedy && ran.text.is_empty(), "{setup}; {start}\n{ran:?}");
            }
        }
    }
    assert!(same >= 12, "only {same} runs were accepted");
}
