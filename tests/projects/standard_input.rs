//! The standard input of `grey run`, compared with a plain shell.

use grey_testkit::author::Author;

/// The ways to offer the file `lines`.
const OFFERS: [&str; 2] = ["{ COMMANDS; } < lines", "cat lines | { COMMANDS; }"];

#[test]
fn run_consumes_only_the_input_that_its_task_reads() {
    let user = Author::new();
    user.exits(0, "seq 4 > lines");
    for commands in [
        "RUN wc -l",
        "RUN cat /dev/stdin",
        "while read x; do RUN echo $x; done",
        "while read x; do RUN sh -c 'read y; echo $0 $y' $x; done",
        "read x; RUN dd bs=1 count=3 status=none; echo -; RUN cat; RUN wc -c",
    ] {
        for offer in OFFERS {
            let line = offer.replace("COMMANDS", commands);
            let expected = user.exits(0, &line.replace("RUN", "")).text;
            user.prints(&line.replace("RUN", "grey run"), &expected);
        }
    }
}

#[test]
fn large_slow_and_endless_input_arrives() {
    let user = Author::new();
    let expected = user.exits(0, "seq 2000000 > lines; cksum < lines").text;
    for offer in OFFERS {
        user.prints(&offer.replace("COMMANDS", "grey run cksum"), &expected);
    }
    user.prints("{ sleep 0.5; echo a; sleep 0.5; echo b; } | grey run cat", "a\nb\n");
    user.prints("{ yes || true; } | grey run head -n 2", "y\ny\n");
}

#[test]
fn idle_pipe_holds_nothing_up_and_leaves_the_proof_whole() {
    let user = Author::new();
    for flags in ["", "--cache", "--verify=always --dry-run"] {
        user.exits(0, &format!("rm -f idle; mkfifo idle; grey run {flags} true <> idle"));
    }
    user.exits(0, "grey run --proof idle.json true <> idle; grey verify idle.json");
    user.exits(0, "seq 3 | grey run --proof unread.json true; grey verify unread.json");
    let disclosed =
        user.exits(0, "seq 3 | grey run --proof read.json cat >&2; grey verify read.json 2>&1 || true");
    assert!(disclosed.text.contains("channel"), "{disclosed:?}");
}

#[test]
fn task_that_cannot_get_the_offered_input_fails_if_it_reads() {
    let user = Author::new();
    user.prints("grey run --cache wc -l", "0\n");
    for line in [
        "seq 3 | grey run --cache wc -l",
        "seq 3 | grey run --cache sh -c 'cat | wc -l; true'",
        "grey attach $(seq 3 | grey run --detach wc -l)",
    ] {
        let ran = user.exits(125, line);
        assert!(ran.text.is_empty() && ran.errors.contains("add `--stdin -`"), "{line}: {ran:?}");
    }
    user.prints("seq 3 | grey run --cache --stdin - wc -l", "3\n");
    user.prints("seq 2 | while read x; do grey run --cache echo $x; done", "1\n2\n");

    user.exits(0, "seq 3 | grey run --name counted wc -l");
    user.says(1, "grey job rerun counted --all --wait", "input refused");
}

#[test]
fn every_attempt_gets_the_input_from_its_first_byte() {
    let user = Author::new();
    user.exits(0, "seq 3 > lines");
    let retried =
        "grey run --buffered --retries 1 sh -c 'read x; [ $GREY_ATTEMPT = 2 ] && read y && echo $x $y'; cat";
    for offer in OFFERS {
        user.prints(&offer.replace("COMMANDS", retried), "1 2\n3\n");
    }
    // A pipe is not kept beyond 64 MiB.
    let too_long =
        "head -c 70M /dev/zero | grey run --buffered --retries 1 sh -c 'wc -c; [ $GREY_ATTEMPT = 2 ]'";
    user.says(125, too_long, "could not repeat it");
}
