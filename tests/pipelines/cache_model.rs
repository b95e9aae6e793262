//! After random edits, a cached pipeline has the results of the same one without the cache, and runs only the tasks that
//! an edit concerns.
//!
//! `GREY_TEST_CASES` sets the number of rounds, and `GREY_TEST_SEED` the seed.

use std::collections::BTreeMap;

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::user::User;

use crate::isolation::plain_copy::{Random, seeds};

const JOB: &str = r#"
version = 2
name = "model"
cache = CACHE
defaults = { env = { OUTSIDE = "PLACE" } }

[[task]]
name = "clean"
each = { files = "samples/*" }
inputs = ["clean.sh"]
command = ["sh", "clean.sh", "{}", "{/}.out"]
outputs = ["{/}.out"]

[[task]]
name = "score"
each = { after = "clean" }
inputs = [{ from = "clean", to = "in" }]
command = ["sh", "-c", '$OUTSIDE/tool in/* > "$GREY_OUT/${GREY_ITEM#*/}.out"']
outputs = ["*.out"]

[[task]]
name = "sum"
inputs = [{ from = "score", to = "in" }]
command = ["sh", "-c", '(grep "" in/*; cd $OUTSIDE/set; echo *) > $GREY_OUT/sum.out']
outputs = ["sum.out"]
"#;

const START: &str = r#"mkdir -p samples outside/set outside/0 outside/1 outside/2
    for name in samples/b samples/z outside/0/table outside/1/table outside/2/table; do echo 0 > $name; done
    ln -s 0 outside/current; printf '#!/bin/sh\nhead -n 2 $1\n' > outside/tool; chmod +x outside/tool
    echo 'cat $1 $OUTSIDE/current/table $OUTSIDE/optional > "$GREY_OUT/$2" || true' > clean.sh"#;

/// `X` is a name, and `N` and `M` are digits. There are so few that an edit often changes nothing, or undoes another.
const EDITS: [&str; 15] = [
    "echo N > samples/X",
    "rm -f samples/X",
    "touch samples/* clean.sh outside/N/table",
    "sed -i '2,$d' clean.sh; echo '# N' >> clean.sh",
    "echo N > outside/M/table",
    "echo N > outside/current/table; touch -d 2020-01-01 outside/current/table",
    "echo N > new; mv new outside/current/table",
    "ln -sfn N outside/current",
    "mv outside/N away; cp -a away outside/N; rm -r away",
    "echo N > outside/optional",
    "rm -f outside/optional",
    "sed -i 's/-n ./-n N/' outside/tool",
    "echo N > outside/set/X",
    "rm -f outside/set/X",
    "echo N > outside/unused",
];

/// Prints a line for each task in order: its inputs, a tab, and what it reads outside. `plain` has the right results.
const VIEWS: &str = r#"export LC_ALL=C; view() { printf '%s\t%s\n' "$(echo "$1" | cksum)" "$(echo "$2" | cksum)"; }
    for item in samples/*; do
        view "clean $item $(cat $item clean.sh)" "$(cd outside; readlink current; cat current/table optional || true)"
    done
    for item in samples/*; do view "score $item $(cat plain/clean/${item#*/}.out)" "$(cat outside/tool)"; done
    view "sum $(cksum plain/score/*.out)" "$(ls outside/set)""#;

#[test]
fn cached_pipeline_equals_the_uncached_one_and_runs_only_what_has_changed() {
    let (home, rounds) = (Home::new(), seeds(12));
    home.runs(START);
    let job = JOB.replace("PLACE", home.path("outside").to_str().unwrap());
    home.writes("job.toml", job.replace("CACHE", "true"));
    home.writes("plain.toml", job.replace("CACHE", "false"));
    let (mut random, mut latest_reads) = (Random(rounds.start), BTreeMap::new());
    for round in 0..rounds.count() {
        let edits = [(); 3].map(|()| {
            let [x, n, m] =
                [["a", "b", "c"], ["0", "1", "2"], ["0", "1", "2"]].map(|all| all[random.below(3)]);
            EDITS[random.below(EDITS.len())].replace('X', x).replace('N', n).replace('M', m)
        });
        home.runs(&edits.join("\n"));
        home.runs("rm -rf plain; grey submit plain.toml --wait --results plain");
        let job = home.submits("--results cached");
        let [cached, plain] = ["cached", "plain"].map(|top| home.runs(&format!("cd {top}; cksum */*.out")));
        assert_eq!(cached, plain, "round {round}: {edits:?}");

        let is_unchanged = |line: &str| {
            let (inputs, reads) = line.split_once('\t').unwrap();
            latest_reads.insert(inputs.to_owned(), reads.to_owned()).as_deref() == Some(reads)
        };
        let unchanged: Vec<bool> = home.runs(VIEWS).lines().map(is_unchanged).collect();
        let tasks = home.tasks(job["id"].as_str().unwrap());
        let hits: Vec<bool> = tasks.iter().map(|task| task["result"]["cached_from"].is_string()).collect();
        assert_eq!(hits, unchanged, "round {round}: {edits:?}");
    }
}
