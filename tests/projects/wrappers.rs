//! Scripts around a program: they get no signal that would kill them, and no item becomes their code.

use grey_testkit::author::Author;

#[test]
fn warning_reaches_the_processes_that_handle_it_and_kills_no_other() {
    let user = Author::new();
    user.write("train.sh", "trap 'echo saved; exit' USR1; while :; do sleep 0.1; done\n");
    user.exits(0, "git init -q");
    for (wrapper, expected) in [
        ("sh train.sh | cat; echo end", "saved\nend\n"),
        ("trap 'echo clean' EXIT; sh train.sh; echo end", "saved\nend\nclean\n"),
        ("trap 'echo clean' EXIT; trap 'echo warned' USR1; sleep 2", "warned\nclean\n"),
        ("sleep 2; echo end", "end\n"),
    ] {
        user.write("run.sh", &format!("{wrapper}\n"));
        user.prints("grey run --timeout 61s --warn-before 60s bash run.sh", expected);
    }
    user.prints(
        "grey run --timeout 61s --warn-before 60s --warn-signal INT sh -c 'sleep 2; echo end'",
        "end\n",
    );
}

#[test]
fn item_in_a_line_of_shell_is_never_code() {
    let user = Author::new();
    let items = "a b\n$(touch x)\n'; touch x #\n*\n";
    user.write("items", items);
    user.write(
        "job.toml",
        "version = 2\n[[task]]\neach = { lines = 'items' }\ncommand = 'printf \"%s\\n\" {} | cat'\n",
    );
    user.prints("grey map 'echo {} | cat' < items", items);
    user.prints("grey map sh -c 'echo {.}' < items", items);
    user.prints("grey submit job.toml --wait >&2; grey job logs; test ! -e x", items);
    user.says(1, "echo a | grey map env -i /bin/sh -c 'echo {}'", "GREY_ITEM");
    user.says(2, "grey map 'echo \"{}\"' < items", "inside quotes; use the variable \"$GREY_ITEM\"");
}
