//! A result is reused only while everything that its task has read is unchanged.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, Ran, finish, require, wait_until};

use crate::isolation::machine::as_each_user;

/// Runs a script with the cache. `$D` is the user's directory.
fn cached(user: &impl User, options: &str, script: &str) -> Ran {
    let ran = user.tries(&format!("grey run {options} -e D=$PWD -- sh -c '{script}'"));
    assert_eq!(ran.status, 0, "{script}\n{}", ran.errors);
    ran
}

fn is_hit(ran: &Ran) -> bool {
    ran.errors.contains("cache hit:")
}

fn explanation(user: &impl User, ran: &Ran) -> String {
    let task = ran.errors.split_once("grey: task ").unwrap().1.split(' ').next().unwrap();
    user.runs(&format!("grey task explain {task}"))
}

#[test]
fn task_runs_again_after_each_kind_of_change_outside_and_the_explanation_names_the_path() {
    let home = Home::new();
    home.runs(
        "mkdir -p d/e set bin; for name in a b c d/f d/g d/h old; do echo 1 > $name; done; ln -s b link; ln -s d/e deep
         touch -d 2020-01-01 a old; cp /bin/echo bin/tool; echo \"#!$PWD/bin/tool\" > script; chmod +x script
         truncate -s 70M large; mkdir -p runs/a runs/b; touch -d 2020-01-01 runs/a",
    );
    for (script, change, reason) in [
        ("cat $D/a", "echo 2 > a; touch -d 2020-01-01 a", "/a`, which it read on the worker, has changed"),
        ("cat $D/link", "ln -sf a link", "/link`"),
        ("ln -s $D/c own; cat own; rm own", "echo 2 > c", "/c`"),
        ("cd $D/d; cat f", "echo 2 > d/f", "/d/f`"),
        ("cat $D/deep/../g", "echo 2 > d/g", "/d/g`"),
        ("exec 7< $D/d; cat /dev/fd/7/h", "echo 2 > d/h", "/d/h`"),
        ("cat $D/x/y || true", "mkdir x; echo 1 > x/y", "/x`, which it looked for on the worker, is new"),
        ("cat $D/b || true", "rm b", "/b`, which it read on the worker, is gone"),
        ("ls $D/set", "touch set/new", "/set`, which it read on the worker, has other entries"),
        ("stat -c %Y $D/old", "touch old", "/old`"),
        ("ls -t $D/runs", "touch runs/a/new", "/runs/a`"),
        ("mkdir $D/lock && rmdir $D/lock || echo busy", "mkdir lock", "/lock`"),
        ("$D/script", "cp /bin/cat bin/tool", "/bin/tool`"),
        ("head -c 1 $D/large", "printf x | dd of=large conv=notrunc", "/large`"),
    ] {
        let first = cached(&home, "--cache", script);
        assert!(!is_hit(&first) && is_hit(&cached(&home, "--cache", script)), "{script}: {}", first.errors);
        home.runs(change);
        let again = cached(&home, "--cache", script);
        assert_eq!(again.text, home.runs(&format!("D=$PWD; {script}")), "{script}");
        assert_ne!(again.text, first.text, "{script}");
        assert_has(&explanation(&home, &again), &[reason]);
    }
}

#[test]
fn task_that_leaves_a_change_outside_is_not_cached_unless_the_change_is_temporary() {
    let home = Home::new();
    for (script, reason) in [
        ("echo 1 >> $D/log", Some("it wrote")),
        ("echo 1 > own; mv own $D/moved", Some("it wrote")),
        ("rm $D/doomed", Some("it removed")),
        ("mv $D/kept $D/away; ls $D/away; mv $D/away $D/kept", Some("it moved the directory")),
        ("exec 7<> $D/pipe", Some("is a pipe")),
        ("cd $(mktemp -d -p $D); date > a; cat a > /dev/null; rm -r $PWD", None),
        ("mkdir -p $D/__pycache__; date > $D/__pycache__/a; date > $TMPDIR/a", None),
    ] {
        let [first, second] = [(); 2].map(|()| {
            home.runs("mkdir -p kept; touch doomed; [ -e pipe ] || mkfifo pipe");
            cached(&home, "--cache", script)
        });
        assert_eq!(is_hit(&second), reason.is_none(), "{script}: {}", second.errors);
        reason.into_iter().for_each(|reason| assert_has(&first.errors, &["not cached: ", reason]));
    }
}

#[test]
fn file_that_changes_after_the_task_has_read_it_keeps_the_result_out_of_the_cache() {
    let home = Home::new();
    // Files in `__pycache__` are not watched, so they can order the two sides.
    let said = home.runs(
        "echo old > a; mkdir __pycache__; cd __pycache__; mkfifo read changed
         grey run --cache -e D=$PWD -- sh -c 'cat $D/../a; : > $D/read; cat $D/changed' 2>&1 &
         cat read; echo new > ../a; : > changed; wait $!",
    );
    assert_has(&said, &["old", "/a` changed while the task ran"]);
}

#[test]
fn always_ignores_reads_and_its_result_is_no_hit_for_a_watched_task() {
    let home = Home::new();
    let run = |content: &str, option: &str| {
        home.writes("a", content);
        cached(&home, option, "cat $D/a")
    };
    run("old", "--cache=always");
    let always = run("new", "--cache=always");
    assert_has(&(always.text + &always.errors), &["old", "did not watch"]);
    assert_eq!(run("new", "--cache").text, "new");
}

#[test]
fn proof_has_a_flag_for_undeclared_reads_and_only_the_tenant_gets_the_paths() {
    let home = Home::new();
    home.writes("private-name", "1");
    for (script, is_flagged) in [
        ("cat $D/private-name", true),
        ("cat $D/private-name", true),
        ("cat /etc/passwd; test -e $D/a/b || true", false),
    ] {
        cached(&home, "--cache --proof p.json", script);
        assert_eq!(home.runs("grey verify p.json").contains("undeclared reads"), is_flagged, "{script}");
        assert!(!home.runs("cat p.json").contains("private-name"));
    }
    home.fails("grey task proof t1 | sed s/+undeclared-reads// > p.json; grey verify p.json");
    assert_has(&home.runs("grey job proof j2 --bundle b; grey verify b"), &["1 with undeclared reads"]);
    assert_eq!(home.runs("grey task reads t2"), format!("1 B  {}\n", home.path("private-name").display()));
    assert_has(&home.runs("grey task reads t2 --all"), &["bin/cat\n"]);
    assert_has(&home.fails("grey run true; grey task reads t4"), &["were not recorded", "--cache=refresh"]);
}

#[test]
fn watched_task_gets_its_signals_and_none_of_its_calls_is_interrupted() {
    let home = Home::new();
    let script = "for n in $(seq 300); do : & [ -f /etc/passwd ] || echo missed; done; wait
        trap \"echo trapped\" USR1; kill -USR1 $$; sleep 60 & kill -STOP $!; kill -TERM $!; kill -CONT $!; wait $!; echo $?";
    assert_eq!(cached(&home, "--cache", script).text, "trapped\n143\n");
    assert_eq!(home.tries("grey run --cache --timeout 200ms -- sleep 60").status, 124);
}

#[test]
fn reads_are_watched_for_each_user_at_each_level_below_full() {
    as_each_user(|machine| {
        for level in ["pid-namespace", "limits"] {
            for (content, hits) in [("old", false), ("old", true), ("new", false)] {
                let script = format!("cat {}", machine.file("a", content.as_bytes()).display());
                let ran = machine.grey(&["run", "--cache", "--sandbox", level, "--", "sh", "-c", &script]);
                assert_eq!((ran.text.as_str(), is_hit(&ran)), (content, hits), "{level}: {}", ran.errors);
            }
        }
    });
}

#[test]
fn worker_without_namespaces_watches_and_notices_a_program_that_hides_one_of_the_distribution() {
    if !require("user-namespaces") {
        return;
    }
    let home = Home::new();
    home.runs(
        "mkdir local; unshare --map-root-user --mount sh -ec 'mount --bind local /usr/local/bin
         for kind in user pid; do echo 0 > /proc/sys/user/max_${kind}_namespaces; done; grey run true'",
    );
    assert_has(&cached(&home, "--cache", "uname").errors, &["process-group"]);
    assert!(is_hit(&cached(&home, "--cache", "uname")));
    home.runs("echo 'echo own' > local/uname; chmod +x local/uname");
    assert_eq!(cached(&home, "--cache", "uname").text, "own\n");
}

#[test]
fn worker_that_cannot_trace_runs_the_task_and_says_that_it_is_not_cached() {
    // Given: a cluster within a watched task, whose processes cannot have a second tracer.
    let home = Home::new();
    let inner =
        "export GREY_DATA=$D/inner; for n in 1 2; do grey run --cache -- echo ran 2>&1; done; grey down";
    let said = cached(&home, "--cache -e PATH=$PATH", inner).text;
    assert_eq!(said.matches("not cached: its worker cannot watch tasks").count(), 2, "{said}");
    assert_eq!(said.matches("ran\n").count(), 2, "{said}");
}

#[test]
fn hit_of_always_needs_no_worker_and_another_waits_for_any_that_could_run_it() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    // The list of so many files is a blob.
    cluster.runs("mkdir set; cd set; seq 300 | split -l 1");
    let reading = format!("cat {}/* | cksum", cluster.path("set").display());
    let run = || cluster.command(&["run", "--cache", "--", "sh", "-c", &reading]);
    let first = Ran::of(run().output().unwrap());
    cached(&cluster, "--cache", "date +%N");
    let dating = || cluster.command(&["run", "--cache", "-e", "D=1", "--", "date", "+%N"]);
    dating().output().unwrap();
    cluster.runs("grey node remove w1");
    wait_until("the worker has left", || cluster.workers() == 0);
    assert!(is_hit(&cached(&cluster, "--cache=always", "date +%N")));

    let piped = std::process::Stdio::piped;
    let waiting = run().stdout(piped()).stderr(piped()).spawn().unwrap();
    wait_until("the hit asks for a worker", || {
        let demand = grey_testkit::runtime()
            .block_on(async { cluster.client(1).call(grey_api::calls::get_demand()).await });
        demand.unwrap().kinds.iter().map(|kind| kind.tasks).eq([1])
    });
    let mut only_programs = dating().stdout(piped()).stderr(piped()).spawn().unwrap();
    wait_until("the job is there", || cluster.rows(&["job", "list"]).len() == 6);
    assert!(only_programs.try_wait().unwrap().is_none());
    cluster.start_worker("w2");
    assert!(is_hit(&finish(waiting)) && is_hit(&finish(only_programs)));
    cluster.writes("set/xaa", "7\n");
    assert_ne!(Ran::of(run().output().unwrap()).text, first.text);
}

#[test]
fn task_that_asks_a_server_is_cached_only_if_it_has_started_that() {
    if !require("python3") {
        return;
    }
    let home = Home::new();
    let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let _unix = std::os::unix::net::UnixListener::bind(home.path("socket")).unwrap();
    let own = |family: &str, address: &str| {
        format!(
            "s = socket({family}); s.bind({address}); s.listen(); socket({family}).connect(s.getsockname())"
        )
    };
    for (code, is_cached) in [
        (format!("socket().connect(('127.0.0.1', {}))", tcp.local_addr().unwrap().port()), false),
        (format!("socket(AF_UNIX).connect('{}')", home.path("socket").display()), false),
        (own("AF_INET", "('127.0.0.1', 0)"), true),
        (own("AF_UNIX", "'own'"), true),
    ] {
        home.writes("ask.py", format!("from socket import *; {code}"));
        let [first, second] = [(); 2].map(|()| cached(&home, "--cache --in ask.py", "python3 ask.py"));
        assert_eq!(is_hit(&second), is_cached, "{code}: {}", second.errors);
        assert_eq!(first.errors.contains("a server that it did not start"), !is_cached, "{code}");
    }
}

#[test]
fn task_runs_again_after_a_program_or_a_setting_of_the_distribution_has_changed() {
    if !require("user-namespaces") {
        return;
    }
    let home = Home::new();
    home.runs(
        "cp /bin/echo program; echo old > setting
         unshare --map-root-user --mount sh -ec '
           mount --bind program /usr/bin/yes; mount --bind setting /etc/passwd; grey run true'",
    );
    let script = "yes /dev/null | head -1; cat /etc/passwd";
    assert_eq!(cached(&home, "--cache", script).text, "/dev/null\nold\n");
    // An equal file with other times is no change.
    home.runs("echo old > setting");
    assert!(is_hit(&cached(&home, "--cache", script)));
    home.runs("echo new > setting");
    assert_eq!(cached(&home, "--cache", script).text, "/dev/null\nnew\n");
    home.runs("cat /bin/cat > program");
    let again = cached(&home, "--cache", script);
    assert_eq!(again.text, "new\n");
    assert_has(&explanation(&home, &again), &["bin/yes`, which it read on the worker, has changed"]);
}

#[test]
fn task_at_full_runs_again_after_a_file_of_the_machine_has_changed() {
    as_each_user(|machine| {
        if !require("root") {
            return;
        }
        // The worker gets a directory of the test as `/usr/local`.
        machine.ok(&["down"]);
        std::fs::create_dir(machine.path("local")).unwrap();
        let start = machine.command(&["run", "true"]);
        let mut within = std::process::Command::new("unshare");
        within.args(["--mount", "sh", "-ec", "mount --bind local /usr/local; exec \"$@\"", "sh"]);
        within.arg(start.get_program()).args(start.get_args()).current_dir(machine.path(""));
        for (name, value) in start.get_envs() {
            match value {
                Some(value) => within.env(name, value),
                None => within.env_remove(name),
            };
        }
        assert!(within.output().unwrap().status.success());

        let script =
            "cat /usr/local/data; id -un > /tmp/own; date > /dev/shm/own; cat /etc/hosts > /dev/null";
        for (content, hits) in [("old", false), ("old", true), ("new", false), ("new", true)] {
            machine.file("local/data", content.as_bytes());
            let ran = machine.run(&["--cache"], script);
            assert_eq!((ran.text.as_str(), is_hit(&ran)), (content, hits), "{}", ran.errors);
        }
        assert_eq!(machine.run(&["--cache=always"], "cat /usr/local/data").text, "new");
        machine.file("local/data", b"newer");
        assert_eq!(machine.run(&["--cache"], "cat /usr/local/data").text, "newer");
    });
}

#[test]
fn data_below_usr_and_the_choice_of_an_alternative_are_watched() {
    if !require("user-namespaces") {
        return;
    }
    let home = Home::new();
    home.runs(
        "mkdir -p usr/workspace alternatives; echo old > usr/workspace/data; ln -s /usr/bin/true alternatives/tool
         unshare --map-root-user --mount sh -ec '
           for entry in /usr/*; do if [ -d $entry ]; then mkdir .$entry; mount --rbind $entry .$entry; fi; done
           mount --rbind usr /usr; mount --bind alternatives /etc/alternatives; grey run true'",
    );
    let script = "cat /usr/workspace/data; /etc/alternatives/tool || echo other";
    assert_eq!(cached(&home, "--cache", script).text, "old\n");
    assert!(is_hit(&cached(&home, "--cache", script)));
    home.runs("echo new > usr/workspace/data");
    assert_eq!(cached(&home, "--cache", script).text, "new\n");
    home.runs("ln -sf /usr/bin/false alternatives/tool");
    assert_eq!(cached(&home, "--cache", script).text, "new\nother\n");
}
