//! Retention: ended jobs and their data are deleted after their time and not earlier, and requests for them
//! fail with this reason.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use grey_api::{BlobsMissing, ClusterStatus, ErrorCode, FairnessReport, JobCreated, JobStatus};
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::user::User;
use grey_testkit::{Home, Ran, code, wait_until};

/// Retention periods, as environment variables.
type Kept = [(&'static str, &'static str)];

const SHORT_BLOBS: &Kept = &[("GREY_RETAIN_LOGS", "2s"), ("GREY_RETAIN_RESULTS", "2s")];
const SHORT: &Kept =
    &[("GREY_RETAIN_LOGS", "2s"), ("GREY_RETAIN_RESULTS", "2s"), ("GREY_RETAIN_HISTORY", "2s")];

/// Runs the binary. A cluster that it starts has these retention periods.
fn grey(home: &Home, kept: &Kept, arguments: &[&str]) -> Ran {
    Ran::of(home.command(arguments).envs(kept.iter().copied()).output().unwrap())
}

fn done(home: &Home, kept: &Kept, arguments: &[&str]) -> String {
    let ran = grey(home, kept, arguments);
    assert_eq!(ran.status, 0, "{arguments:?}: {}", ran.errors);
    ran.text
}

/// Whether the command is refused because its subject is not retained.
fn is_gone(home: &Home, kept: &Kept, arguments: &[&str]) -> bool {
    let ran = grey(home, kept, arguments);
    assert!(ran.status == 0 || ran.errors.contains("[not_retained]"), "{arguments:?}: {}", ran.errors);
    let refused = if arguments.first() == Some(&"run") { 125 } else { 1 };
    assert!(ran.status == 0 || ran.status == refused, "{arguments:?} exits with {}", ran.status);
    ran.status != 0
}

/// Blobs by their digests.
fn blobs(home: &Home) -> BTreeSet<String> {
    let folders = std::fs::read_dir(home.data().join("blobs")).into_iter().flatten().flatten();
    let within = folders.filter(|folder| folder.file_name() != "incoming").map(|folder| folder.path());
    let files = within.flat_map(|folder| std::fs::read_dir(folder).into_iter().flatten().flatten());
    files.map(|file| file.file_name().into_string().unwrap()).collect()
}

fn blob(home: &Home, digest: &str) -> PathBuf {
    home.data().join("blobs").join(&digest[..2]).join(digest)
}

/// Ends the time for which the server has promised to keep a blob.
fn expire(home: &Home, digest: &str) {
    let file = File::options().write(true).open(blob(home, digest)).unwrap();
    file.set_modified(SystemTime::now() - Duration::from_secs(1)).unwrap();
}

fn segments(home: &Home) -> BTreeSet<String> {
    let names = std::fs::read_dir(home.data()).unwrap().flatten();
    let names = names.map(|entry| entry.file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("history-") && name.ends_with(".seg")).collect()
}

/// Waits for so many complete cycles of the collector.
fn wait_for_looks(home: &Home, looks: u32) {
    for _ in 0..looks {
        let looked_at = || home.get::<ClusterStatus>("/v1/cluster").unwrap().retention.looked_at_ms;
        let before = looked_at();
        wait_until("the collector has looked", || looked_at() != before);
    }
}

fn write(home: &Home, name: &str, text: &str) {
    std::fs::write(home.path(name), text).unwrap();
}

/// Two tasks with output files too large for a report, and one that takes them after the gate file exists.
fn order(home: &Home, gate: &str) -> String {
    let gate = home.path(gate);
    format!(
        "version = 1\n[[task]]\nname = \"part\"\ncount = 2\noutputs = [\"*\"]\n\
         command = [\"sh\", \"-c\", \"seq 20000 > $GREY_OUT/$GREY_INDEX; seq 9000\"]\n\
         [[task]]\nname = \"whole\"\ninputs = [{{ from = \"part\", to = \"in\" }}]\nretries = {{ failure = 0, infrastructure = 50 }}\n\
         command = [\"sh\", \"-c\", \"until [ -e {} ]; do sleep 0.05; done; cat in/* | wc -l\"]\n",
        gate.display()
    )
}

fn wait_for_completed(home: &Home, job: &str, completed: u64) {
    wait_until("tasks have completed", || {
        home.get::<JobStatus>(&format!("/v1/jobs/{job}")).unwrap().counts.completed >= completed
    });
}

fn verify(home: &Home, kept: &Kept, task: &str) {
    done(home, kept, &["task", "proof", task, "--out", "p.json"]);
    done(home, kept, &["verify", "p.json"]);
}

/// Submits a task whose log and output file become blobs, and fetches nothing, so that the speed of the test
/// does not matter.
fn submit_large(home: &Home) {
    let body =
        "{\"command\":[\"sh\",\"-c\",\"seq 5000; seq 30000 > $GREY_OUT/numbers\"],\"outputs\":[\"*\"]}";
    let _: JobCreated = home.post("/v1/tasks", "application/json", body, None).unwrap();
}

#[test]
fn expired_log_is_refused_while_its_content_stays_as_an_upload() {
    let home = Home::new();
    done(&home, SHORT_BLOBS, &["cluster", "status"]);
    let log: String = (1..=5000).map(|line| format!("{line}\n")).collect();
    let digest = Digest::of(log.as_bytes()).to_string();
    let _: serde_json::Value = home.post("/v1/blobs", "application/octet-stream", log, None).unwrap();
    submit_large(&home);
    wait_until("the log has expired", || {
        home.get::<JobStatus>("/v1/jobs/j1").unwrap().ended
            && is_gone(&home, SHORT_BLOBS, &["task", "logs", "t1"])
    });
    assert!(blob(&home, &digest).exists());
}

#[test]
fn data_set_keeps_its_blobs_after_its_job_and_all_promises_have_expired() {
    let home = Home::new();
    done(&home, SHORT_BLOBS, &["cluster", "retention", "--results", "1h", "--now"]);
    submit_large(&home);
    done(&home, SHORT_BLOBS, &["job", "wait", "j1"]);
    done(&home, SHORT_BLOBS, &["data", "add", "numbers", "--from", "j1", "numbers"]);
    done(&home, SHORT_BLOBS, &["cluster", "retention", "--results", "2s", "--now"]);
    blobs(&home).iter().for_each(|digest| expire(&home, digest));
    wait_until("the result has expired", || {
        is_gone(&home, SHORT_BLOBS, &["task", "result", "t1", "--results", "r"])
    });
    wait_for_looks(&home, 2);
    assert_eq!(blobs(&home).len(), 3, "the file, its pack and its index");
    done(&home, SHORT_BLOBS, &["data", "get", "numbers"]);
    done(&home, SHORT_BLOBS, &["data", "delete", "numbers"]);
    blobs(&home).iter().for_each(|digest| expire(&home, digest));
    wait_until("its blobs are gone", || blobs(&home).is_empty());
}

#[test]
fn expired_logs_and_files_are_deleted_and_proofs_stay_valid() {
    let home = Home::new();
    done(&home, SHORT_BLOBS, &["cluster", "status"]);
    submit_large(&home);
    wait_until("j1 has ended", || home.get::<JobStatus>("/v1/jobs/j1").unwrap().ended);
    write(&home, "order.toml", &order(&home, "gate"));
    done(&home, SHORT_BLOBS, &["submit", "order.toml"]);
    wait_for_completed(&home, "j2", 2);
    // Then: the blobs of the ended job are deleted, and those of the live one stay.
    wait_until("the blobs of j1 are gone", || blobs(&home).len() == 2);
    let ran = grey(&home, SHORT_BLOBS, &["task", "logs", "t1"]);
    assert_eq!(ran.status, 1, "{}", ran.errors);
    for said in ["[not_retained]", "the log of task t1", "2s after their job finishes", "retention --logs"] {
        assert!(ran.errors.contains(said), "`{said}` is missing in {}", ran.errors);
    }
    let refused = home.get::<serde_json::Value>("/v1/tasks/t1/outputs/0").unwrap_err();
    assert_eq!(code(&refused), ErrorCode::NotRetained);
    verify(&home, SHORT_BLOBS, "t1");
    assert!(done(&home, SHORT_BLOBS, &["task", "result", "t1"]).contains("numbers"));
    assert!(done(&home, SHORT_BLOBS, &["task", "logs", "t2"]).ends_with("9000\n"));
    // They also stay over a kill.
    home.kill_9();
    done(&home, SHORT_BLOBS, &["job", "list"]);
    wait_for_looks(&home, 2);
    assert_eq!(blobs(&home).len(), 2, "a live job lost something");
    write(&home, "gate", "");
    done(&home, SHORT_BLOBS, &["job", "wait", "j2"]);
    assert_eq!(done(&home, SHORT_BLOBS, &["task", "logs", "t4"]), "40000\n");
    wait_until("nothing is left", || blobs(&home).is_empty());
    ["t1", "t2", "t3", "t4"].iter().for_each(|task| verify(&home, SHORT_BLOBS, task));
    let status = done(&home, SHORT_BLOBS, &["cluster", "status"]);
    assert!(status.contains("records and proofs for 90 d") && status.contains("logs for 2 s"), "{status}");
    let doctor = done(&home, SHORT_BLOBS, &["doctor"]);
    assert!(doctor.contains("kept") && doctor.contains("unused inputs for 7 d"), "{doctor}");
    assert!(!home.log().contains("panicked"), "{}", home.log());
    done(&home, SHORT_BLOBS, &["cluster", "retention", "--logs", "30d"]);
    let ran = grey(&home, SHORT_BLOBS, &["task", "logs", "t1"]);
    assert!(ran.errors.contains("it expired before the retention time was raised to 30d"), "{}", ran.errors);
}

#[test]
fn expired_records_are_deleted_by_segment_and_live_job_data_stays() {
    let home = Home::new();
    done(&home, SHORT, &["cluster", "status"]);
    submit_large(&home);
    wait_until("j1 is gone", || is_gone(&home, SHORT, &["job", "status", "j1"]));
    // The server records the deletion durably before it removes the file.
    wait_until("its file is removed", || !segments(&home).contains("history-00000000.seg"));
    for arguments in [
        &["job", "status", "j1"][..],
        &["job", "wait", "j1"],
        &["job", "rerun", "j1", "--all"],
        &["task", "status", "t1"],
        &["task", "proof", "t1", "--out", "p.json"],
        &["task", "logs", "t1"],
    ] {
        assert!(is_gone(&home, SHORT, arguments), "{arguments:?}");
    }
    for (path, expected) in [
        ("/v1/jobs/j1", ErrorCode::NotRetained),
        ("/v1/tasks/t1/result", ErrorCode::NotRetained),
        ("/v1/jobs/j0", ErrorCode::NotFound),
        ("/v1/jobs/j99", ErrorCode::NotFound),
        ("/v1/tasks/t99", ErrorCode::NotFound),
    ] {
        assert_eq!(code(&home.get::<serde_json::Value>(path).unwrap_err()), expected, "{path}");
    }
    let fairness: FairnessReport = home.get("/v1/fairness?over_ms=3600000").unwrap();
    assert_eq!(Some(fairness.from_ms), fairness.incomplete_before_ms, "expired jobs are owed nothing");
    let leaves = std::fs::metadata(home.data().join("tree.hashes")).unwrap().len();
    // Given: a live job whose first tasks have ended, in a segment with a job that has ended.
    write(&home, "order.toml", &order(&home, "gate"));
    done(&home, SHORT, &["submit", "order.toml"]);
    wait_for_completed(&home, "j2", 2);
    submit_large(&home);
    wait_until("its segment is closed", || segments(&home).len() == 2);
    let kept = segments(&home).first().unwrap().clone();
    // When: later jobs are deleted, and the node is killed several times meanwhile.
    for round in 0..3 {
        let job = format!("j{}", 4 + round);
        submit_large(&home);
        if round > 0 {
            home.kill_9();
        }
        wait_until("a later one is gone", || is_gone(&home, SHORT, &["job", "status", &job]));
        // Then: all data of the live job is there, and its proofs hold.
        assert!(segments(&home).contains(&kept), "{:?}", segments(&home));
        for task in ["t2", "t3"] {
            verify(&home, SHORT, task);
            assert!(done(&home, SHORT, &["task", "logs", task]).ends_with("9000\n"));
        }
        wait_until("its blobs are all that is left", || blobs(&home).len() == 2);
    }
    assert!(std::fs::metadata(home.data().join("tree.hashes")).unwrap().len() > leaves, "leaves stay");
    // When: the live job can continue. Then: it ends with the outputs of its first tasks.
    let job = home.get::<JobStatus>("/v1/jobs/j2").unwrap();
    assert_eq!((job.counts.completed, job.ended), (2, false));
    assert_eq!(grey(&home, SHORT, &["down"]).status, 0);
    write(&home, "gate", "");
    // A longer retention does not restore deleted jobs.
    done(&home, &[], &["job", "wait", "j2"]);
    assert_eq!(done(&home, &[], &["task", "logs", "t4"]), "40000\n");
    verify(&home, &[], "t4");
    assert!(is_gone(&home, &[], &["job", "status", "j4"]));
    assert_eq!(done(&home, &[], &["job", "list", "-o", "name"]), "j2\n");
    assert!(!home.log().contains("panicked"), "{}", home.log());
}

#[test]
fn job_expires_in_the_segment_of_a_live_job_that_keeps_its_small_outputs() {
    let home = Home::new();
    // Given: the rerun j2 takes a small file of j1, a task of j3 has a small log, and j4 has ended.
    let text = order(&home, "gate").replace("cat in/*", "test $GREY_JOB != j1 && cat in/*");
    let text = text
        .replace("\ncommand", "\ncpu = '10m'\ncommand")
        .replace("seq 20000", "seq 20")
        .replace("seq 9000", "seq 2");
    write(&home, "order.toml", &text.replace("until [", "until [ $GREY_JOB = j1 ] || ["));
    assert_eq!(grey(&home, &[], &["submit", "order.toml", "--wait"]).status, 1);
    done(&home, &[], &["job", "rerun", "j1"]);
    done(&home, &[], &["submit", "order.toml"]);
    wait_for_completed(&home, "j3", 2);
    assert_eq!(done(&home, &[], &["run", "--cpu", "1m", "--", "expr", "424241", "+", "1"]), "424242\n");
    assert_eq!(grey(&home, &[], &["down"]).status, 0);
    let has_output = || {
        let segment = std::fs::read(home.data().join("history-00000000.seg")).unwrap();
        segment.windows(7).any(|part| part == b"424242\n")
    };
    assert!(has_output());
    // When: j1 and j4 expire.
    let keep_for = |time| {
        done(
            &home,
            &[],
            &["cluster", "retention", "--now", "--logs", time, "--results", time, "--history", time],
        )
    };
    keep_for("2s");
    wait_until("j1 has expired", || is_gone(&home, SHORT, &["job", "status", "j1"]));
    assert!(is_gone(&home, SHORT, &["task", "proof", "t1", "--out", "p.json"]));
    wait_until("the output of j4 is removed", || !has_output());
    keep_for("30d");
    assert_eq!(grey(&home, &[], &["down"]).status, 0);
    // Then: the live jobs have all that they need.
    write(&home, "gate", "");
    for (job, task) in [("j2", "t4"), ("j3", "t7")] {
        done(&home, &[], &["job", "wait", job]);
        assert_eq!(done(&home, &[], &["task", "logs", task]), "40\n");
    }
    assert_eq!(done(&home, &[], &["task", "logs", "t5"]), "1\n2\n");
    verify(&home, &[], "t5");
}

#[test]
fn files_reused_by_rerun_are_kept_until_it_ends() {
    let home = Home::new();
    let text = order(&home, "gate").replace("cat in/*", "test $GREY_JOB != j1 && cat in/*");
    write(&home, "order.toml", &text.replace("until [", "until [ $GREY_JOB = j1 ] || ["));
    assert_eq!(grey(&home, &[], &["submit", "order.toml", "--wait"]).status, 1);
    done(&home, &[], &["job", "rerun", "j1"]);
    wait_until("it runs", || home.get::<JobStatus>("/v1/jobs/j2").unwrap().counts.running == 1);
    done(&home, &[], &["cluster", "retention", "--now", "--logs", "2s", "--results", "2s"]);
    assert_eq!(grey(&home, &[], &["down"]).status, 0);
    // When: the retention of the first job's files is over, and the node restarts while another job takes them.
    for _ in 0..2 {
        done(&home, SHORT_BLOBS, &["job", "status", "j1"]);
        wait_for_looks(&home, 2);
        assert!(blobs(&home).len() >= 2, "what j2 takes is gone");
        home.kill_9();
    }
    write(&home, "gate", "");
    done(&home, SHORT_BLOBS, &["job", "wait", "j2"]);
    assert_eq!(done(&home, SHORT_BLOBS, &["task", "logs", "t4"]), "40000\n");
    // Then: the files are deleted after that job, and no other job can take them.
    wait_until("nothing is left", || blobs(&home).is_empty());
    let ran = grey(&home, SHORT_BLOBS, &["job", "rerun", "j1"]);
    assert_eq!(ran.status, 1, "{}", ran.errors);
    assert!(ran.errors.contains("the output of task t1 is no longer kept"), "{}", ran.errors);
    done(&home, SHORT_BLOBS, &["job", "rerun", "j1", "--all"]);
    done(&home, SHORT_BLOBS, &["job", "wait", "j3"]);
}

#[test]
fn range_of_earlier_tasks_keeps_the_files_of_each_job() {
    let home = Home::new();
    for number in 1..=3 {
        done(
            &home,
            &[],
            &["run", "--out", "*", "--", "sh", "-c", &format!("seq {number}0000 > $GREY_OUT/{number}")],
        );
    }
    let gate = format!("until [ -e {} ]; do sleep 0.05; done", home.path("gate").display());
    let job = serde_json::json!({ "tasks": [
        { "name": "gate", "command": ["sh", "-c", gate] },
        { "command": ["sh", "-c", "cat in/* | wc -l"], "after": ["gate"], "inputs_from": [{ "task": "t1..t2", "path": "in" }] },
    ]});
    let _: JobCreated = home.post("/v1/jobs", "application/json", job.to_string(), None).unwrap();
    done(&home, &[], &["cluster", "retention", "--now", "--results", "1s"]);
    wait_until("the file of the third job has expired", || blobs(&home).len() < 3);
    wait_for_looks(&home, 2);
    assert_eq!(blobs(&home).len(), 2);
    write(&home, "gate", "");
    done(&home, &[], &["job", "wait", "j4"]);
    assert_eq!(done(&home, &[], &["task", "logs", "t5"]).trim(), "30000");
}

#[test]
fn inputs_are_kept_while_promised_or_used_by_live_job() {
    let home = Home::new();
    let text: String = (0..5_000).map(|line| format!("line {line}\n")).collect();
    let digest = Digest::of(text.as_bytes()).to_string();
    write(&home, "input", &text);
    // The record may be deleted before or after the command fetches it.
    is_gone(&home, SHORT, &["run", "-q", "--in", "input", "--", "true"]);
    wait_until("j1 is gone", || is_gone(&home, SHORT, &["job", "status", "j1"]));
    wait_for_looks(&home, 2);
    assert!(blob(&home, &digest).exists(), "it was sent less than a day ago");
    // Given: an input whose time is over. A client asks for it before the collector runs.
    let query = format!("{{\"digests\":[\"{digest}\"]}}");
    let missing =
        || home.post::<BlobsMissing>("/v1/blobs/missing", "application/json", query.as_str(), None).unwrap();
    assert_eq!(grey(&home, SHORT, &["down"]).status, 0);
    expire(&home, &digest);
    done(&home, &[], &["cluster", "status"]);
    assert!(missing().missing.is_empty());
    let promised = std::fs::metadata(blob(&home, &digest)).unwrap().modified().unwrap();
    assert!(promised > SystemTime::now() + Duration::from_secs(24 * 3_600), "a promise of less than a day");
    assert_eq!(grey(&home, SHORT, &["down"]).status, 0);
    done(&home, SHORT, &["cluster", "status"]);
    wait_for_looks(&home, 2);
    assert!(blob(&home, &digest).exists());
    // Given: a live job with this input, whose promised time is over.
    let gate = home.path("gate");
    let script = format!("until [ -e {} ]; do sleep 0.05; done; wc -l < input", gate.display());
    let body = format!(
        "{{\"command\":[\"sh\",\"-c\",\"{script}\"],\
         \"inputs\":[{{\"path\":\"input\",\"digest\":\"{digest}\",\"size_bytes\":{}}}]}}",
        text.len()
    );
    let created: JobCreated = home.post("/v1/tasks", "application/json", body, None).unwrap();
    expire(&home, &digest);
    wait_for_looks(&home, 2);
    home.kill_9();
    done(&home, SHORT, &["cluster", "status"]);
    wait_for_looks(&home, 2);
    assert!(blob(&home, &digest).exists(), "a live job lost its input");
    std::fs::write(&gate, "").unwrap();
    // Then: the input is deleted after the job's record, and clients have to upload it again.
    wait_until("the job is gone", || is_gone(&home, SHORT, &["job", "status", &created.job]));
    wait_until("the input is gone", || !blob(&home, &digest).exists());
    assert_eq!(missing().missing, [digest]);
}

#[test]
fn invalid_retention_is_refused_before_start() {
    let home = Home::new();
    for (name, given, said) in [
        ("GREY_RETAIN_LOGS", "91d", "longer than --retain-history, which is 90d"),
        ("GREY_RETAIN_INPUTS", "23h", "--retain-inputs is 23h; it must be from 1d"),
        ("GREY_RETAIN_HISTORY", "1ms", "--retain-history is 1ms; it must be from 1s"),
    ] {
        let ran = grey(&home, &[(name, given)], &["run", "--", "true"]);
        assert_eq!(ran.status, 125, "{}", ran.errors);
        assert!(ran.errors.contains(said), "{}", ran.errors);
        assert!(!home.data().join("log.redb").exists());
    }
    let ran = grey(&home, &[], &["dev", "--retain-logs", "30"]);
    assert_eq!(ran.status, 2);
    assert!(ran.errors.contains("units: ms, s, m, min, h, d"), "{}", ran.errors);
}

#[test]
fn local_cluster_keeps_its_times_and_shorter_ones_wait() {
    let home = Home::new();
    let results_ms = || home.json(&["cluster", "retention"])["results_ms"].as_u64().unwrap();
    done(&home, &[("GREY_RETAIN_RESULTS", "6mo"), ("GREY_RETAIN_HISTORY", "1y")], &["run", "seq", "100000"]);
    done(&home, &[], &["cluster", "check"]);
    done(&home, &[], &["down"]);
    done(&home, &[], &["cluster", "check"]);
    assert_eq!(results_ms(), 180 * 86_400_000);

    let shortened = grey(&home, &[], &["cluster", "retention", "--logs", "1s", "--results", "6m"]);
    let said = "logs older than 1 s and results older than 6 min, which is up to 575 KiB of logs and output files; \
                `grey cluster retention --logs 30d --results 180d` undoes that";
    assert!(shortened.errors.contains(said), "{shortened:?}");
    assert_eq!(results_ms(), 180 * 86_400_000);
    assert_eq!(grey(&home, &[], &["cluster", "retention", "--logs", "30d", "--results", "180d"]).errors, "");
    done(&home, &[], &["down"]);
    done(&home, &[("GREY_RETAIN_RESULTS", "1s"), ("GREY_RETAIN_LOGS", "7mo")], &["cluster", "check"]);
    assert!(grey(&home, &[], &["cluster", "retention"]).errors.contains("deletes results older than 1 s"));
    done(&home, &[], &["cluster", "retention", "--results", "6m", "--now"]);
    assert_eq!(results_ms(), 360_000);
}

#[test]
fn lost_list_stops_all_deletion_and_its_result_is_a_miss() {
    let home = Home::new();
    let script = "date +%N; mkdir out; seq 20000 | split -a 3 -l 10 - out/";
    let run = || done(&home, &[], &["run", "--cache=always", "--out", "out", "--", "sh", "-c", script]);
    let first = run();
    assert_eq!(run(), first);
    let files = || home.runs("find $GREY_DATA/blobs -mindepth 2 -type f | sort");
    let before = files();
    let list = before.lines().min_by_key(|path| std::fs::metadata(path).unwrap().len()).unwrap();
    std::fs::rename(list, home.path("list")).unwrap();
    home.runs("find $GREY_DATA/blobs -mindepth 2 -type f -exec touch -d 2020-01-01 {} +");
    let checked = grey(&home, &[], &["cluster", "check"]);
    assert!(checked.status == 1 && checked.text.contains("damaged jobs: j1 j2"), "{checked:?}");
    let doctor = grey(&home, &[], &["doctor"]);
    assert!(doctor.status != 0 && doctor.text.contains("1 file(s) are lost, needed by j1, j2"), "{doctor:?}");
    assert_eq!(files().lines().count(), before.lines().count() - 1);
    assert_ne!(run(), first);
    done(&home, &[], &["cluster", "check"]);
}

#[test]
fn check_finds_damage_in_records_and_indexes_of_history_and_in_audit_records() {
    for damage in [
        "printf A | dd of=history-00000000.seg conv=notrunc bs=1 seek=40",
        "truncate -s -20 history-00000000.seg",
        "printf ABCD | dd of=$(find . -name '*audit*.seg' | head -n 1) conv=notrunc bs=1 seek=40",
    ] {
        let home = Home::new();
        // A deletion seals the segment, which gives it an index.
        home.runs("grey run echo a; grey job delete j1");
        wait_until("the segment is sealed", || home.log().contains("removed deleted or expired data"));
        home.runs(&format!("grey cluster check; cd $GREY_DATA; {damage}"));
        for _ in 0..2 {
            assert!(home.fails("grey cluster check").contains("is damaged"), "{damage}");
        }
        assert!(home.fails("grey doctor").contains("replace that server"), "{damage}");
    }
}
