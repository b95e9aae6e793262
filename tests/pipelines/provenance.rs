//! Bundles, and `grey verify --task-file`.

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};

const VERIFY: &str = "grey verify --root root.json job.bundle --task-file job.toml --results results";

/// Runs the pipeline twice, with a new last script, and exports the second job.
fn exported(options: &str) -> Home {
    let home = Home::new();
    home.writes_pipeline();
    home.submits("");
    home.runs("echo '# new' >> sum.sh");
    home.submits("--results results");
    home.runs(&format!(
        "grey cluster root > root.json; grey job proof j2 --bundle job.bundle {options}; grey down"
    ));
    home
}

#[test]
fn verify_follows_cached_steps_and_names_every_changed_file() {
    let home = exported("--commands");
    let holding =
        ["proofs", "chain", "inputs", "commands", "results"].map(|check| format!("holds    {check}"));
    let said = home.runs(&format!("{VERIFY} --verbose"));
    assert_has(&said, &holding.each_ref().map(String::as_str));
    assert_has(&said, &["count: 2 task(s), 2 from the cache", "sh count.sh '{}'"]);
    let files = home.runs("ls *.sh text/* results/*/out/* results/*/stdout");
    assert_eq!(files.lines().count(), 13, "{files}");
    for name in files.lines() {
        let original = std::fs::read(home.path(name)).unwrap();
        let mut changed = original.clone();
        match changed.last_mut() {
            Some(last) => *last ^= 1,
            None => changed.push(0),
        }
        home.writes(name, changed);
        let said = home.fails(VERIFY);
        let refusals: Vec<&str> = said.lines().filter(|line| line.contains("REFUSED")).collect();
        assert!(refusals.len() == 1 && refusals[0].contains(&format!("`{name}` differs")), "{name}: {said}");
        home.writes(name, original);
    }
    home.writes("text/new.txt", "");
    assert_has(&home.fails(VERIFY), &["`text/new.txt` is not among"]);
    home.runs("rm text/new.txt; cp job.toml kept.toml");
    for (change, refusal) in [
        ("s/\"sh\", \"sum.sh\"/\"bash\", \"sum.sh\"/", "`sum` ran with the command `sh sum.sh`"),
        ("s/to = \"counts\"/to = \"other\"/", "`sum` got files of other tasks"),
        ("/name = \"sum\"/a env = { A = \"1\" }", "another value of `A`"),
        ("$a [[task]]\\ncommand = [\"true\"]", "the bundle has no task"),
    ] {
        assert_has(&home.fails(&format!("sed '{change}' kept.toml > job.toml; {VERIFY}")), &[refusal]);
    }
}

#[test]
fn verify_says_holds_only_of_what_it_compared() {
    let home = exported("");
    assert!(!home.runs("zcat job.bundle").contains("\"command\""));
    let said = home.fails(VERIFY);
    assert!(!said.contains("holds    commands"), "{said}");
    assert_has(&said, &["holds    inputs", "without --commands"]);
    let said = home.runs("grey verify --root root.json job.bundle");
    assert!(!said.contains("holds    inputs") && !said.contains("holds    results"), "{said}");
    assert_has(&home.fails(&format!("rm -r results/*; {VERIFY}")), &["has no files"]);
    assert_has(&home.fails("head -c 900 job.bundle > cut; grey verify --root root.json cut"), &["cut short"]);
    let forged = "zcat job.bundle | sed 's/\"network\":\"[a-z]*\"/\"network\":\"other\"/' > forged";
    assert_has(
        &home.fails(&format!("{forged}; grey verify --root root.json forged")),
        &["signed other inputs"],
    );
}

#[test]
fn chain_holds_when_an_input_and_an_output_have_the_same_empty_directory() {
    let home = Home::new();
    home.writes_job(
        r#"[[task]]
        name = "make"
        outputs = ["**"]
        command = ["sh", "-c", 'mkdir $GREY_OUT/empty']
        [[task]]
        inputs = ["data", { from = "make", to = "data" }]
        command = ["test", "-d", "data/empty"]"#,
    );
    home.runs("mkdir -p data/empty");
    home.submits("");
    home.runs("grey cluster root > root.json; grey job proof j1 --bundle job.bundle");
    assert_has(&home.runs("grey verify --root root.json job.bundle"), &["holds    chain"]);
}
