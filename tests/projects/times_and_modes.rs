//! The order of times in the result cache, and private files.

use grey_testkit::author::Author;

#[test]
fn order_of_times_counts_only_for_a_cached_task_that_uses_make() {
    let user = Author::new();
    user.write("Makefile", "out: in\n\tcp in out\n");
    user.write("build.sh", "make -s; cat out\n");
    user.write("in", "new\n");
    user.write("out", "old\n");
    user.exits(0, "git init -q; touch -d 2020-01-01 *");
    let build = "grey run --cache --results ../r sh build.sh";
    let other = "grey run --cache --results ../r date +%N";
    user.prints(&format!("touch -d 2021-01-01 out; {build}"), "old\n");
    let first = user.exits(0, other).text;

    user.prints(&format!("touch -d 2022-01-01 in; {build}"), "new\n");
    user.prints(other, &first);
    // The same order with other times.
    user.says(0, &format!("touch -d 2023-01-01 in; {build}"), "cache");
}

#[test]
fn private_files_stay_private_in_both_directions() {
    let user = Author::new();
    user.exits(0, "git init -q; mkdir open; echo a > secret; echo b > settings; chmod 600 secret");
    let script = "mv secret moved; chmod 600 settings; chmod 700 open; umask 077; mkdir made; echo > made/a";
    user.prints(
        &format!("grey run sh -c '{script}'; stat -c %a moved settings open made made/a"),
        "600\n600\n700\n700\n600\n",
    );
    user.prints("grey run --in made --in settings stat -c %a made made/a settings", "700\n600\n600\n");
    user.prints(
        "echo moved | grey map --results ../mapped cp {} {}.copy; stat -c %a ../mapped/moved.copy",
        "600\n",
    );

    let cached =
        "grey run --cache --in settings --out b --results ../cached cp settings b; stat -c %a ../cached/b";
    user.prints(&format!("chmod 644 settings; {cached}"), "644\n");
    user.prints(&format!("chmod 600 settings; {cached}"), "600\n");
}

#[test]
fn many_private_outputs_stay_private_and_leave_other_directories_open() {
    let user = Author::new();
    let script = "mkdir open many; touch open/a; cd many; umask 077; seq 2000 | xargs touch";
    user.prints(
        &format!(
            "git init -q; grey run sh -c '{script}'; find many -type f -perm /077 | wc -l; stat -c %a open/a"
        ),
        "0\n644\n",
    );
}
