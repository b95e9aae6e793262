//! The worker's side of tasks that run as their submitters.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;

use grey_api::TaskRequest;
use grey_testkit::RunsGrey;
use grey_testkit::accounts::{ADA, BOB, LAB, Person, Site};
use grey_testkit::machine::within;
use grey_testkit::{Ran, grey_binary, runtime, wait_until};
use serde_json::{Value, json};

/// The standard output of a script in Ada's shell, which must succeed.
fn as_ada(site: &Site, script: &str) -> String {
    let ran = site.shell(ADA, &format!("set -e; {script}"));
    assert_eq!(ran.status, 0, "{script}: {}{}", ran.text, ran.errors);
    ran.text
}

fn assert_fails(ran: &Ran, status: i32, reason: &str) {
    assert!(ran.status == status && ran.errors.contains(reason), "{reason}: {} {}", ran.status, ran.errors);
}

fn levels(site: &Site) -> &'static [&'static str] {
    if site.cluster.isolates_fully() { &["none", "limits", "full"] } else { &["none"] }
}

#[test]
fn task_has_the_rights_of_a_login_at_every_level_and_nothing_of_the_worker() {
    let Some(site) = Site::with_workers(1) else { return };
    site.accounts.write(BOB, "private", "his\n");
    let private = site.accounts.write(ADA, "private", "hers\n");
    site.operate(&["secret", "set", "KEY", "--tenant", LAB, "--from-file", private.to_str().unwrap()]);
    let login = "id; echo $USER $LOGNAME $HOME; grep -E 'Cap(Inh|Prm|Eff|Amb)|^[UG]id' /proc/self/status
        cat private; cat ../bob/private || echo closed; touch ../lab/$1";
    site.accounts.write(ADA, "login.sh", login);
    let task = r#"sh login.sh $1; cat /dev/stdin $GREY_INPUTS/private $GREY_SECRETS/KEY >/dev/stdout
        for file in /dev/stdin $GREY_INPUTS/private $TMPDIR/file; do echo changed >$file; done
        cd $GREY_OUT/../../..; echo $SHELL $(ls -A) $(ls -A attempts | wc -l)"#;
    site.accounts.write(ADA, "task.sh", task);
    let expected = as_ada(&site, "sh login.sh shell") + "hers\nhers\nhers\n/bin/bash attempts 1\n";
    for level in levels(&site) {
        let options = "--workdir $HOME --in private --stdin private --secret-file KEY";
        assert_eq!(
            as_ada(&site, &format!("grey run --sandbox {level} {options} sh -e task.sh {level}")),
            expected
        );
        assert_eq!(site.accounts.shared().join(level).metadata().unwrap().uid(), ADA.uid);
    }
    assert_eq!(
        site.grey(BOB, &["run", "-e", "HOME=/own", "sh", "-c", "echo $(whoami) $HOME"]).text,
        "bob /own\n"
    );
    if site.cluster.isolates_fully() {
        as_ada(&site, "grey run --sandbox full sh -c 'test $(whoami) = ada && touch $HOME/without-a-mount'");
        let ran = site.cluster.grey(&["run", "--sandbox", "full", "--workdir", "/tmp", "touch", "log"]);
        assert_fails(&ran, 125, "the task has its own empty /tmp");
    }
}

#[test]
fn wrong_accounts_and_closed_paths_are_refused_with_their_reason() {
    let Some(site) = Site::with_workers(1) else { return };
    for (name, uid, reason) in [("eve", 41_503, "no such account"), ("nobody", 41_504, "has the uid 65534")] {
        let mut run = site.command(ADA, &["grey", "run", "id"]);
        assert_fails(
            &Ran::of(run.env("GREY_TOKEN", site.map(Person { name, uid })).output().unwrap()),
            125,
            reason,
        );
    }
    let his = site.accounts.write(BOB, "private", "his\n");
    let (his, home) = (his.to_str().unwrap(), his.parent().unwrap().to_str().unwrap());
    let closed = "closed to the task's user ada";
    assert_fails(&site.grey(ADA, &["run", "--workdir", home, "true"]), 125, closed);
    assert_fails(&site.grey(ADA, &["run", "-e", &format!("PATH={home}:/bin"), "absent"]), 127, "not found");
    // Root would have found the file, and advised `chmod`.
    let ran = site.grey(ADA, &["run", his]);
    assert_fails(&ran, 126, closed);
    assert!(!ran.errors.contains("chmod"), "{}", ran.errors);
    assert_fails(&site.grey(ADA, &["run", "--out", "link", "ln", "-s", his, "link"]), 125, "symbolic link");
}

#[test]
fn running_task_is_entered_as_its_user_sees_new_mounts_and_cannot_change_its_result_later() {
    let Some(site) = Site::with_workers(1) else { return };
    let (home, his) = (site.accounts.home(ADA), site.accounts.write(BOB, "private", "his\n"));
    let on_worker = |script: &str| {
        let mut enter = Command::new("nsenter");
        enter.args(["--mount", "--target", &site.cluster.process_id("w1").to_string(), "sh", "-ec", script]);
        assert!(enter.arg(&home).status().unwrap().success(), "{script}");
    };
    on_worker("mount -n --bind $0 $0; mount -n --make-shared $0");
    let script = "seq 100000 >$GREY_OUT/large; echo $GREY_OUT >new; mv new $1.out; until test -e $1/go; do sleep 0.1; done";
    site.accounts.write(ADA, "task.sh", script);
    for level in levels(&site).iter().filter(|level| **level != "limits") {
        let run =
            format!("grey run --detach --sandbox {level} --workdir $HOME --out large sh task.sh {level}");
        let task = as_ada(&site, &run).trim().to_owned();
        let place = home.join(format!("{level}.out"));
        wait_until("the task runs", || place.exists());
        assert_eq!(
            as_ada(&site, &format!("grey task exec {task} -- sh -c 'id >/dev/stdout'")),
            as_ada(&site, "id")
        );
        let listed = site.grey(ADA, &["task", "ls", &format!("{task}:{}", his.display())]);
        assert!(listed.errors.contains("Permission denied"), "{listed:?}");
        let large = format!("{}/large", fs::read_to_string(place).unwrap().trim());
        let mut kept_open = fs::File::options().write(true).open(large).unwrap();
        on_worker(&format!("cd $0; mkdir {level}; mount -n -t tmpfs none {level}; touch {level}/go"));
        as_ada(&site, &format!("grey task wait {task}"));
        wait_until("the output has no name as a blob", || kept_open.metadata().unwrap().nlink() == 0);
        kept_open.write_all(b"changed").unwrap();
        as_ada(&site, &format!("grey attach {task} --results {level}.d; seq 100000 | cmp - {level}.d/large"));
    }
}

#[test]
fn cache_hit_needs_reads_that_the_user_can_still_make() {
    let Some(site) = Site::with_workers(1) else { return };
    let folder = site.accounts.shared().join("data");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("file"), "open\n").unwrap();
    let script =
        format!("cat {}/file || echo closed; test -e ../../other; echo $GREY_TASK", folder.display());
    let run = || as_ada(&site, &format!("grey run --cache sh -c '{script}'"));
    for (mode, word) in [(0o750, "open"), (0o700, "closed"), (0o750, "open")] {
        fs::set_permissions(&folder, Permissions::from_mode(mode)).unwrap();
        let first = run();
        assert!(first.starts_with(word), "{mode:o}: {first}");
        assert_eq!(run(), first, "the task ran again");
    }
}

#[test]
fn task_reaches_the_binary_its_environment_and_its_checkpoint_under_a_private_worker() {
    let Some(site) = Site::with_workers(0) else { return };
    let (cluster, binary) = (&site.cluster, site.accounts.write(BOB, "grey", ""));
    cluster.install(&binary, None);
    let worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    let private = ["sh", "-ec", r#"umask 077; mount -n --bind "$0" "$1"; exec "$@""#, grey_binary()];
    cluster.spawn("w1", site.accounts.enter(&within(&private, &worker)));
    wait_until("the worker is there", || cluster.workers() == 1);
    assert!(
        as_ada(&site, &format!("grey run -- {} --version", TaskRequest::OWN_BINARY)).starts_with("grey ")
    );

    site.accounts.write(ADA, "grey-layer.json", r#"{"prefix": "/built"}"#);
    let layer = site.shell(ADA, "mkdir lib; echo word >lib/word; tar -c grey-layer.json lib").stdout;
    let client = cluster.client_with(1, Some(site.token(ADA)));
    let script = "cd $GREY_STATE; test -e last || { seq 300000 >new; mv new 1.done; exit 1; }
        seq 300000 | cmp - last; cd $GREY_ENVIRONMENT/lib; cat word; touch word || touch new || echo unchanged";
    let created: Value = runtime().block_on(async {
        let task = json!({
            "command": ["sh", "-ec", script], "environment_layers": [client.post_blob(layer.into()).await.unwrap()],
            "architecture": std::env::consts::ARCH, "resume": true, "retries": { "failure": 1 },
        });
        client.post("/v1/jobs", &json!({ "tenant": LAB, "tasks": [task] }), None).await.unwrap()
    });
    let task = created["first_task"].as_str().unwrap();
    assert_eq!(
        as_ada(&site, &format!("grey task wait {task} >&2; grey task logs {task}")),
        "word\nunchanged\n"
    );
}
