//! Task files that only the rules of 0.5.0 explain.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};

use super::EXPORT;

const VERIFY: &str = "grey verify job.bundle --root root.json --task-file job.toml --allow results 2>&1";
const RELEASED: &str = "read as Grey 0.5.0 reads";

fn job(inputs: &str, word: &str) -> String {
    format!(
        "[[task]]\neach = {{ csv = 't.csv' }}\ninputs = ['{inputs}']\ncommand = ['echo', '{{a}}', '{word}']"
    )
}

#[test]
fn verdict_says_when_it_rests_on_the_released_rules() {
    let home = Home::new();
    home.runs("mkdir d; touch d/a.csv d/b.csv d/x.csv; printf 'a,b\\n1,\\n' > t.csv");
    home.writes_job(&job("d/a.csv", "{{word}}"));
    home.submits("");
    home.runs(EXPORT);
    assert!(!home.runs(VERIFY).contains(RELEASED));

    // Release 0.5.0 made the same task of each of these.
    home.writes_job(&job("d/[^a].csv", "{word}"));
    assert_has(&home.runs(VERIFY), &[RELEASED]);
    home.writes("t.csv", "a,b\n1\n");
    assert_has(&home.runs(VERIFY), &[RELEASED]);

    home.writes_job(&job("d/[^b].csv", "{word}"));
    assert_has(&home.fails(VERIFY), &["d/b.csv"]);
}
