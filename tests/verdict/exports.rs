//! Exports for `cosign`, and the re-executions in a bundle.

use grey_proof::Envelope;
use grey_testkit::cluster::TestCluster;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, conda_program, wait_until};
use serde_json::{Value, json};

#[test]
fn cosign_accepts_both_formats_only_for_the_unchanged_files_of_the_keys_tenant() {
    let Some(cosign) = conda_program("cosign", "3.0.4", "cosign") else { return };
    let home = Home::new();
    let example = |kind| grey_testkit::manual::code("docs/reference/slsa-format.md", kind).concat();
    for (tenant, task) in [("astro", "t1"), ("bio", "t2")] {
        home.runs(&format!(
            "grey tenant create {tenant}; export GREY_TENANT={tenant}; mkdir {tenant}; cd {tenant}\n{}\n\
             grey task proof {task} --slsa > total.intoto.json",
            example("sh")
        ));
    }
    // A proxy on a closed port keeps cosign from the network.
    let of_bundle =
        example("bash").replace("cosign ", &format!("HOME=$PWD HTTPS_PROXY=http://127.0.0.1:9 {cosign} "));
    let of_envelope = of_bundle.replace("--bundle total.sigstore.json", "--signature total.intoto.json");
    home.runs("cp astro/grey.pub bio; cp -r astro changed; echo 6 > changed/total");
    for verify in [&of_bundle, &of_envelope] {
        assert_has(&home.runs(&format!("exec 2>&1; cd astro; {verify}")), &["Verified OK"]);
        assert_has(&home.fails(&format!("cd bio; {verify}")), &["accepted signatures do not match"]);
        home.fails(&format!("cd changed; {verify}"));
    }
    let envelope: Envelope = serde_json::from_str(&home.runs("cat astro/total.intoto.json")).unwrap();
    let predicate = &serde_json::from_slice::<Value>(&envelope.payload).unwrap()["predicate"];
    assert!(predicate["runDetails"]["builder"]["id"].as_str().unwrap().ends_with(":tenant:astro"));
    let internal = &predicate["buildDefinition"]["internalParameters"];
    assert_eq!(internal["flags"], json!(["not-entered"]));
    assert_eq!(internal["isolation"], home.reads("grey task result t1 --json")["sandbox"]);

    home.runs("grey run -t astro --out '**' -- sh -c 'cd $GREY_OUT; seq 1025 | split -l 1 -a 3'");
    assert_has(&home.fails("grey task proof t3 --sigstore"), &["1025 output files", "--of FILE"]);
    home.runs(&format!(
        "cd changed; grey task proof --of total --sigstore > total.sigstore.json; {of_bundle}"
    ));
}

#[test]
fn search_by_file_passes_over_copies_and_warns_of_other_writers() {
    let home = Home::new();
    let writes = |options: &str, command: &str| {
        home.runs(&format!("grey run {options} --out f -- sh -c '{command} > $GREY_OUT/f'"));
        home.runs("grey task proof --of project/data 2>&1 > proof.json")
    };
    home.writes("project/data", "1\n");
    assert_has(&writes("--in project/data", "cat data"), &["warning: task t1 got project/data as an input"]);
    assert_has(&writes("", "echo 1"), &["task t2 has produced", "t1 wrote the same content before t2"]);
    assert_has(&writes("--project project", "cat data"), &["task t2 has produced", "t3 has only copied it"]);
}

#[test]
fn entered_task_gets_no_export() {
    let home = Home::new();
    home.writes_job("[[task]]\ncommand = ['sh', '-c', 'until [ -e go ]; do sleep 0.05; done']");
    home.runs("grey submit job.toml");
    wait_until("the task runs", || home.reads("grey task status t1 --json")["state"] == "running");
    // The end of the task can end the program.
    home.tries("grey task exec t1 -- touch go");
    home.runs("timeout 60 grey job wait j1");
    for format in ["--slsa", "--sigstore"] {
        assert_has(&home.fails(&format!("grey task proof t1 {format}")), &["somebody entered task t1"]);
    }
    assert_has(&home.runs("grey job proof j1 --bundle job.bundle 2>&1"), &["somebody entered t1"]);
}

#[test]
fn bundle_has_the_reexecutions_of_its_results_and_a_token_gets_only_its_tenants_key() {
    let cluster = TestCluster::founded(1);
    ["w1", "w2"].into_iter().for_each(|worker| cluster.start_worker(worker));
    wait_until("the workers have joined", || cluster.workers() == 2);
    cluster.writes_job(
        r#"cache = true
        [[task]]
        name = "make"
        command = ["sh", "-c", 'echo 1 > $GREY_OUT/f']
        outputs = ["f"]
        [[task]]
        name = "show"
        inputs = [{ from = "make", to = "in" }]
        command = ["cat", "in/f"]
        verify = "always""#,
    );
    for results in ["first", "second"] {
        let status = cluster.submits(&format!("--results {results}"));
        let job = status["id"].as_str().unwrap();
        wait_until("no verification is pending", || {
            cluster.reads(&format!("grey job status {job} --json"))["verification"]["pending"] != 1
        });
        cluster.runs(&format!(
            "grey cluster root > own-root.json; grey job proof {job} --bundle job.bundle --commands
             grey verify --strict --root own-root.json job.bundle --task-file job.toml --results {results}"
        ));
    }
    let token =
        cluster.runs("grey tenant create bio >&2; grey token create bio --role submitter --tenant bio");
    let as_bio = format!("GREY_TOKEN={} grey cluster export-key", token.trim());
    assert_eq!(cluster.runs(&as_bio), cluster.runs("grey cluster export-key --tenant bio"));
    assert_ne!(cluster.runs(&as_bio), cluster.runs("grey cluster export-key"));
    assert_has(&cluster.fails(&format!("{as_bio} --tenant default")), &["unknown"]);
}
