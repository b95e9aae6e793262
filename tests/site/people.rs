//! Mappings of people to Unix users: who grants them, which tasks get them, and what colleagues cannot do.

use std::process::Stdio;

use grey_api::{Client, ClientError, JobRequest, TaskRequest, UnprovedRequest, calls};
use grey_testkit::RunsGrey;
use grey_testkit::accounts::{ADA, BOB, LAB, Person, Site};
use grey_testkit::{Ran, runtime, wait_until};
use serde_json::Value;

#[track_caller]
fn text(ran: Ran) -> String {
    assert_eq!(ran.status, 0, "{}{}", ran.text, ran.errors);
    ran.text.trim().to_owned()
}

#[track_caller]
fn assert_refused(ran: Ran, reason: &str) {
    assert!(ran.status != 0 && ran.errors.contains(reason), "{}{}", ran.text, ran.errors);
}

fn with_token(site: &Site, token: &str, line: &str) -> Ran {
    let mut command = site.cluster.command(&Vec::from_iter(line.split(' ')));
    Ran::of(command.env("GREY_TOKEN", token).env("GREY_TENANT", LAB).output().unwrap())
}

fn client(site: &Site, person: Person) -> Client {
    site.cluster.client_with(1, Some(site.token(person)))
}

fn task(script: &str) -> TaskRequest {
    TaskRequest { command: ["sh", "-c", script].map(str::to_owned).into(), ..TaskRequest::default() }
}

fn submit(site: &Site, person: Person, task: TaskRequest, key: Option<&str>) -> Result<String, ClientError> {
    let job = JobRequest { name: "work".to_owned(), tasks: vec![task], ..JobRequest::default() };
    runtime().block_on(client(site, person).call(calls::submit_job(&job, key))).map(|created| created.job)
}

fn status(site: &Site, kind: &str, id: &str) -> Value {
    site.cluster.json(&[kind, "status", id])
}

#[test]
fn each_way_to_a_job_gives_it_the_user_of_its_sender() {
    let Some(site) = Site::with_workers(0) else { return };
    let admin = site.operate(&["token", "create", "ada", "--role", "tenant-admin", "--tenant", LAB]);
    let (ada, bob, admin) = (site.token(ADA), site.token(BOB), admin.trim());
    let grey = |token: &str, line: &str| with_token(&site, token, line);
    let user_of = |ran: Ran| status(&site, "job", &text(ran))["user"]["name"].as_str().map(str::to_owned);
    assert_eq!(submit(&site, ADA, task("true"), Some("key")).unwrap(), "j1");
    assert_eq!(submit(&site, ADA, task("true"), Some("key")).unwrap(), "j1");
    assert!(submit(&site, BOB, task("true"), Some("key")).is_err());
    assert_eq!(status(&site, "task", "t1")["user"]["uid"], ADA.uid);
    let capacity = runtime().block_on(client(&site, BOB).call(calls::get_capacity())).unwrap();
    assert_eq!(capacity.user.unwrap().name, "bob");

    text(grey(ada, "schedule create night --cron @yearly --overlap allow -- true"));
    for line in ["job rerun j1 --all", "schedule run night"] {
        assert_eq!(user_of(grey(bob, line)).as_deref(), Some("bob"), "{line}");
        let ran = grey(admin, line);
        assert!(ran.errors.contains("the new job runs without a mapped user"), "{}", ran.errors);
        assert_eq!(user_of(ran), None, "{line}");
    }
    // The administrator's token has her name, and the latest job.
    assert!(grey(ada, "job status").errors.contains("your latest job is j1"));
    assert_refused(
        grey(admin, "schedule create night --cron @daily --replace -- false"),
        "nobody else may replace",
    );
    text(grey(admin, "schedule pause night"));
    for line in ["schedule resume night", "schedule remove night"] {
        assert_refused(grey(admin, line), "runs as ada");
    }
    for line in ["user list", "user unmap ada", "user require off"] {
        assert_refused(grey(admin, line), "does not allow");
    }

    let secret_env = [("KEY".to_owned(), "private".to_owned())].into();
    let rerun = format!(
        "job rerun {} --all",
        submit(&site, ADA, TaskRequest { secret_env, ..task("true") }, None).unwrap()
    );
    assert_refused(grey(bob, &rerun), "secret variables");
    assert_eq!(user_of(grey(ada, &rerun)).as_deref(), Some("ada"));

    site.operate(&["user", "require", "on"]);
    assert_refused(site.cluster.grey(&["user", "map", "ada", "--token", "admin"]), "not its name");
    assert_refused(site.cluster.grey(&["user", "unmap", "ada"]), "3 unfinished job(s)");
    assert!(site.operate(&["user", "unmap", "ada", "--cancel"]).contains("3 job(s) cancelled"));
    assert_eq!(["j1", "j2"].map(|job| status(&site, "job", job)["ended"] == true), [true, false]);
    assert_refused(grey(ada, "job rerun j1 --all"), "has no Unix user");
    let audited = site.operate(&["audit", "list", "--json"]);
    assert!(
        ["user.map", "user.require", "user.unmap"].iter().all(|action| audited.contains(action)),
        "{audited}"
    );
}

#[test]
fn only_its_person_enters_a_task_and_only_while_mapped() {
    let Some(site) = Site::with_workers(1) else { return };
    submit(&site, ADA, task("echo private > file; exec sleep 600"), None).unwrap();
    wait_until("the task runs", || status(&site, "task", "t1")["state"] == "running");
    // Otherwise ownership alone would refuse these.
    site.operate(&["tenant", "ownership", LAB, "off"]);
    for line in ["exec t1 -- true", "cp t1:file .", "requeue t1", "verify t1"] {
        assert_refused(site.shell(BOB, &format!("grey task {line}")), "runs as ada");
    }
    assert_refused(site.cluster.grey(&["task", "exec", "t1", "--", "true"]), "runs as ada");

    let mark = site.accounts.home(ADA).join("inside");
    let script = format!("touch {}; exec sleep 600", mark.display());
    let mut inside = site.command(ADA, &["grey", "task", "exec", "t1", "--", "sh", "-c", &script]);
    let inside = inside.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("she is inside", || mark.exists());
    let users = site.cluster.rows(&["user", "list"]);
    site.operate(&["user", "unmap", "ada", "--token", users[0]["tokens"][0]["id"].as_str().unwrap()]);
    assert_refused(Ran::of(inside.wait_with_output().unwrap()), "unmapped");
    assert_eq!(status(&site, "task", "t1")["state"], "running");
    site.operate(&["job", "cancel", "j1"]);
}

#[test]
fn proof_names_the_user_and_each_user_has_a_cache_of_their_own() {
    let Some(site) = Site::with_workers(1) else { return };
    let file = "version = 2\n[[task]]\nname = 'who'\ncommand = ['id', '-un']\ncache = 'always'\n";
    site.accounts.publish("who.toml", file.as_bytes());
    site.accounts.publish("root.json", site.operate(&["cluster", "root"]).as_bytes());
    for (person, id, is_hit) in [(ADA, "j1", false), (BOB, "j2", false), (ADA, "j3", true)] {
        let script = format!("cp ../../who.toml . && grey submit who.toml --wait >&2 && grey job logs {id}");
        assert!(text(site.shell(person, &script)).ends_with(person.name));
        assert_eq!(status(&site, "job", id)["cached"] == 1, is_hit, "{id}");
    }
    text(
        site.shell(
            BOB,
            "grey task proof t3 > proof.json && grey job proof j1 --bundle job.bundle --commands",
        ),
    );
    for evidence in ["proof.json", "job.bundle --task-file who.toml --allow-partial"] {
        let verify = |user: &str| {
            site.shell(BOB, &format!("grey verify --root ../../root.json {evidence} --verbose --user {user}"))
        };
        let shown = text(verify("ada"));
        assert!(shown.contains("ada (uid 41501)") && !shown.contains("later version"), "{shown}");
        let refused = verify("bob");
        assert!(refused.status != 0 && refused.text.contains("where `bob` is required"), "{}", refused.text);
    }

    site.operate(&["tenant", "cache", LAB, "--unproved", "true"]);
    let (ada, bob, key) = (client(&site, ADA), client(&site, BOB), "7".repeat(64));
    runtime().block_on(async {
        let blob = bob.call(calls::upload_blob().with_bytes("result".into())).await.unwrap();
        let value = grey_api::BlobRequest { digest: blob.digest, size_bytes: blob.size_bytes };
        bob.call(calls::set_unproved_result(&key, &UnprovedRequest { value, blobs: Vec::new() }))
            .await
            .unwrap();
        bob.call(calls::get_unproved_result(&key)).await.unwrap();
        let missed = ada.call(calls::get_unproved_result(&key)).await.unwrap_err();
        assert_eq!(missed.problem().unwrap().status, 404);
    });
}
