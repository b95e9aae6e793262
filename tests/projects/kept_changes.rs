//! The files that come back unasked.

use grey_testkit::author::Author;
use grey_testkit::user::User;

#[test]
fn task_keeps_its_changes_unasked_and_fails_if_they_do_not_fit_a_quota() {
    let user = Author::new();
    let job = |task: &str| user.write("job.toml", &format!("version = 2\n[[task]]\nproject = '.'\n{task}"));
    job("command = ['sh', '-c', 'echo fit > model']");
    user.prints(
        "grey submit job.toml --wait >&2; grey task result t1 --results ../a >&2; cat ../a/model",
        "fit\n",
    );
    // Naming an output does not lower the limit, unless a quota would have to reserve more.
    let limit = "grey run --project . --out big --results ../b truncate -s 70M big";
    user.exits(0, limit);
    user.exits(0, "grey tenant quota default --max-storage 1GiB");
    let ran = user.home.tries(&format!("cd app; {limit}"));
    assert!(ran.status != 0 && ran.errors.contains("64 MiB"), "{ran:?}");
    job("command = ['sh', '-c', 'truncate -s 70M big; echo 1 > small; mkdir ~/.hidden; echo 1 > ~/plot']");
    user.exits(1, "grey submit -q job.toml --wait");
    user.says(0, "grey task result --results ../c", "`big` does not fit");
    user.prints("cd ../c; find * -type f ! -name .gitignore | sort", "grey-kept/home/plot\nsmall\n");
}
