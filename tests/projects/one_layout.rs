//! A job and its reruns give one tree of results, whichever command fetches it.

use grey_testkit::RunsGrey;
use grey_testkit::author::Author;

fn sweep(user: &Author, seeds: &str) {
    let job = format!(
        r#"version = 2
name = "sweep"
[[task]]
name = "fit"
project = "."
each = {{ grid = {{ seed = {seeds} }} }}
command = "sh fit.sh {{seed}}"
[[task]]
name = "sum"
inputs = [{{ from = "fit", to = "fit" }}]
command = "grep . fit/*/score > table"
"#
    );
    user.write("job.toml", &job);
}

fn study() -> Author {
    let user = Author::new();
    let broken = user.home.path("broken");
    user.write(
        "fit.sh",
        &format!("echo fit $1; test $1 != 2 || test ! -e {} || exit 3\necho $1 > score\n", broken.display()),
    );
    user.exits(0, "git init -q");
    user
}

const TREE: &str = "tree() { (cd ../$1; grep -r . --exclude-dir grey-kept | sort); }";

#[test]
fn sweep_with_a_failure_a_rerun_and_a_changed_grid_gives_one_tree() {
    let user = study();
    sweep(&user, "'1..3'");
    user.exits(1, "touch ../broken; grey submit job.toml --wait --results ../waited");
    user.prints("ls ../waited/fit", "seed=1\nseed=3\n");
    user.exits(0, "rm ../broken; grey job rerun sweep --wait --results ../waited");
    let rows = "fit/seed=1/score:1\nfit/seed=2/score:2\nfit/seed=3/score:3\n";
    let expected = rows.to_owned() + &rows.replace("fit/", "sum/table:fit/");
    for (name, fetch) in [
        ("waited", "true"),
        ("first", "grey job result j1 --results ../first"),
        ("named", "grey job result sweep --results ../named"),
        ("late", "grey job wait j2 --results ../late"),
        ("attached", "grey attach j2 --results ../attached"),
    ] {
        user.prints(&format!("{TREE}; {fetch} >&2; tree {name}"), &expected);
    }
    user.prints("grey job logs j1; grey logs sweep/fit/seed=3", "fit 1\nfit 2\nfit 3\nfit 3\n");
    user.prints("grey job result j2 --csv | grep -c completed", "4\n");
    user.prints("grey job result j1 --by-task --results ../old >&2; ls ../old", "t1\nt3\nt5\nt6\n");

    // Old rows stay while only the grid changes.
    sweep(&user, "[5]");
    let finer = format!("{rows}fit/seed=5/score:5\nsum/table:fit/seed=5/score:5\n")
        .replace("table:fit/seed=5/score:", "table:");
    user.prints(&format!("{TREE}; grey submit job.toml --wait --results ../waited >&2; tree waited"), &finer);
    user.prints(&format!("{TREE}; grey job result sweep --results ../first >&2; tree first"), &finer);

    user.exits(0, "echo '# changed' >> fit.sh; grey submit job.toml --wait --results ../waited");
    user.prints(
        "ls ../waited/fit; ls ../waited/grey-kept/1/outdated/fit",
        "seed=5\nseed=1\nseed=2\nseed=3\n",
    );
}

#[test]
fn gathered_rows_verify_and_rows_of_an_earlier_grid_are_not_compared() {
    let user = study();
    let commit = "git add .; git -c user.name=a -c user.email=a@example.com commit -qm grid";
    for seeds in ["[7]", "[1, 3]"] {
        sweep(&user, seeds);
        user.exits(0, &format!("{commit}; grey submit job.toml --wait --results ../res"));
        user.exits(
            0,
            "grey job proof --bundle ../b --commands; grey verify ../b --task-file job.toml --results ../res",
        );
    }
    let verify = "grey verify ../b --task-file job.toml --results ../res";
    user.says(0, verify, "not compared: `../res/fit/seed=7`");
    user.says(1, &format!("echo 9 > ../res/fit/seed=1/score; {verify}"), "differs from the signed file");
}

#[test]
fn map_returns_its_files_to_the_project_and_a_later_fetch_has_the_same_layout() {
    let user = Author::new();
    user.exits(0, "git init -q; echo hi > a.txt; echo hi you > 'b $(c).txt'");
    user.exits(0, "ls *.txt | grey map 'grep hi {} > {.}.log; echo more >> {}; rm -f a.txt.none'");
    user.prints("cat a.log b*.log a.txt", "hi\nhi you\nhi\nmore\n");
    user.prints(
        "grey job result --results ../later >&2; ls ../later",
        "a.log\na.txt\nb $(c).log\nb $(c).txt\n",
    );
    user.prints("echo a.log | grey map gzip; ls a.log*", "a.log\na.log.gz\n");
}

#[test]
fn map_finds_a_conflict_between_results_that_are_archives() {
    let user = Author::new();
    user.says(
        1,
        "git init -q; seq 2 | grey map 'mkdir d{}; ln -s d{} link{}; echo {} > same'",
        "data to `same`",
    );
    user.prints(
        "cat grey-kept/1/from-task/*/same; seq 2 | grey map 'mkdir d{}; ln -s d{} link{}'; readlink link?",
        "1\n2\nd1\nd2\n",
    );
}
