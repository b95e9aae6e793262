//! Colleagues in one tenant: whose work is whose, and what others cannot do to it.

use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::shell::{bash, with_slurm_commands};
use grey_testkit::wait_until;

/// `person FILE NAME ROLE OPTIONS...` stores a new token of the tenant `lab`, and `as FILE COMMAND...` uses it.
/// `refused TEXT COMMAND...` expects a failure with this text, and `is TASK STATE` tests the state of a task.
const HELPERS: &str = r#"
    person() { grey -q token create "$2" --tenant lab --role "${@:3}" >"$1.token"; }
    as() { GREY_TOKEN=$(cat "$1.token") "${@:2}"; }
    refused() { local said; if said=$("${@:2}" 2>&1) || [[ $said != *"$1"* ]]; then echo "$*: $said" >&2; return 1; fi; }
    is() { grey task status "$1" --json | grep -q "\"state\": *\"$2\""; }
    hold() { grey -q run --detach --cpu 0.1 "$@" -- sleep 600 >/dev/null; }
"#;

fn with_lab(cluster: TestCluster) -> TestCluster {
    cluster.start_worker("w1");
    cluster.ok(&["tenant", "create", "lab"]);
    cluster
}

fn run(cluster: &TestCluster, script: &str) -> String {
    bash(&mut cluster.command_of(Path::new("bash"), &[]), &format!("{HELPERS}{script}"))
}

#[test]
fn colleague_changes_no_work_by_default_and_never_reaches_secret_variables() {
    let cluster = with_lab(TestCluster::founded(1));
    let by_default = r#"
        person ada ada submitter; person cyd cyd submitter; person boss boss tenant-admin
        echo API_KEY=private >.env
        as ada hold --env-file .env; as ada hold; as ada hold --api-access; hold --tenant lab
        as ada grey -q run --cpu 0.1 --env-file .env -- true
        as ada grey -q schedule create night --cron @yearly -- true >/dev/null
        for task in t1 t2 t3 t4; do await is $task running; done
        for change in 'task exec t1 -- printenv API_KEY' 'task exec t2 -- true' 'cancel j1' 'task timeout t1 1s' \
            'task requeue t1' 'job delete j5' 'schedule pause night' 'schedule run night' \
            'schedule remove night' 'schedule create night --cron @daily --replace -- false'; do
            refused 'belongs to ada' as cyd grey $change
        done
        as boss grey task exec t2 -- echo administrator
        as ada grey task exec t1 -- printenv API_KEY"#;
    assert_eq!(run(&cluster, by_default), "administrator\nprivate\n");

    let without_ownership = r#"
        grey tenant ownership lab off
        as cyd grey task exec t2 -- echo colleague
        grey task exec t2 -- echo operator
        for other in 'as cyd' 'as boss' ''; do
            refused 'secret variables of ada' $other grey task exec t1 -- printenv API_KEY
            refused 'access to the API of ada' $other grey task exec t3 -- true
            refused 'secret variables of ada' $other grey task verify t5
            for job in j1 j5; do refused 'has secret variables' $other grey job rerun $job --all; done
        done
        for other in cyd boss; do refused 'the rights of founder' as $other grey task exec t4 -- true; done
        as cyd grey -q schedule pause night >/dev/null
        as cyd grey -q cancel j2 >/dev/null
        grey tenant ownership lab on >/dev/null; grey cluster ownership off >/dev/null
        refused 'belongs to ada' as cyd grey cancel j1
        as ada grey -q job rerun j5 --all
        for job in j1 j3 j4; do as boss grey -q cancel $job >/dev/null; done"#;
    let expected =
        "changes   by every submitter of a job's tenant: `ownership` is off\ncolleague\noperator\nj6\n";
    assert_eq!(run(&cluster, without_ownership), expected);
}

#[test]
fn token_has_the_jobs_and_the_download_cache_of_another_only_as_the_same_person() {
    let script = r#"
        count() { as $1 grey -q run --cpu 0.1 --download-cache -- sh -c 'echo >>~/.cache/runs; wc -l <~/.cache/runs'; }
        person first laptop submitter; person boss boss tenant-admin
        as first hold --name work; count first
        person next desktop submitter --same-as laptop; count next
        grey token create laptop --role submitter --tenant lab 2>said >namesake.token
        grep -q 'is another person' said; count namesake
        refused 'another person with the name laptop' as namesake grey cancel j1
        refused 'names no active job of yours' as namesake grey cancel work
        refused 'several people' person unclear laptop submitter --same-as laptop
        as next grey -q task timeout t1 1h >/dev/null

        for id in $(grey token list | awk '/laptop|desktop/ { print $1 }'); do grey -q token revoke $id >/dev/null; done
        refused 'name one of its jobs' person gone laptop submitter --same-as laptop
        as boss person last phone submitter --same-as j1; count last
        as last grey -q cancel work >/dev/null

        # The run of a colleague's schedule has the cache of whoever asks for it.
        printf 'version = 2\n[[task]]\ncommand = ["sh", "-c", "echo >>~/.cache/runs"]\ndownload_cache = true\n' >job.toml
        as last grey -q schedule create night job.toml --cron @yearly --overlap allow >/dev/null
        job=$(as boss grey -q schedule run night); grey -q job wait $job >/dev/null
        count boss

        grey -q run --tenant lab --cpu 0.1 -- true
        refused 'with a role of the cluster' as boss person other other submitter --same-as j8
        refused 'there is no token' as boss person other other submitter --same-as founder
        grey -q run --cpu 0.1 -- true
        refused 'has no job j9' as boss person other other submitter --same-as j9"#;
    assert_eq!(run(&with_lab(TestCluster::founded(1)), script), "1\n2\n1\n3\n2\n");
}

#[test]
fn upgrade_turns_ownership_on_and_leaves_everybody_their_earlier_work() {
    let cluster = TestCluster::new(1);
    cluster.set_limit(Some(grey_core::SAFETY_LEVEL - 1));
    cluster.init();
    let cluster = with_lab(cluster.led());
    let before = r#"
        person ada ada submitter; person twin ada submitter; person cyd cyd submitter; person boss boss tenant-admin
        grey tenant ownership lab off >/dev/null
        for _ in 1 2 3 4; do as ada hold; done
        as ada grey -q schedule create night --cron @yearly -- true >/dev/null
        as cyd grey -q task timeout t1 1h >/dev/null
        refused 'level' person early ada submitter --same-as cyd"#;
    run(&cluster, before);
    cluster.terminate("s1");
    cluster.set_limit(None);
    cluster.start_server("s1");
    // The command changes nothing until the server has reported its new version.
    wait_until("the level has risen", || {
        cluster
            .try_json(&["cluster", "upgrade"])
            .is_some_and(|now| now["feature_level"] == grey_core::SAFETY_LEVEL)
    });
    let after = r#"
        earlier=$(grey token list | awk '$2 == "ada" { print $1; exit }')
        person namesake ada submitter; person next laptop submitter --same-as $earlier
        for other in cyd namesake; do
            refused 'you may not change it' as $other grey cancel j1
            refused 'you may not change it' as $other grey schedule pause night
        done
        refused 'only an operator' as boss person late ada submitter --same-as j4
        person late ada submitter --same-as j4
        as ada grey -q schedule pause night >/dev/null
        as ada hold
        refused 'another person with the name ada' as twin grey cancel j5
        for change in ada:j1 twin:j2 next:j3 late:j4 next:j5; do as ${change%:*} grey -q cancel ${change#*:} >/dev/null; done
        for task in t1 t2 t3 t4 t5; do await is $task cancelled; done"#;
    run(&cluster, after);
}

#[test]
fn filters_of_scancel_reach_only_the_jobs_of_the_caller() {
    let cluster = TestCluster::founded(1);
    let script = r#"
        grey -q tenant create lab >/dev/null
        person ada ada submitter; person cyd cyd submitter; person boss boss tenant-admin
        train() { as $1 sbatch -Q -J train --wrap 'sleep 600'; }
        train ada
        for filter in '-n train' '-t RUNNING,PENDING' --me; do
            for other in cyd boss; do train $other; as $other scancel $filter; done
        done
        refused 'Access/permission denied' as cyd scancel 1
        refused 'Invalid --nice' as cyd sbatch --nice=-1 --wrap true
        as boss sbatch -Q --nice=-1 --wait --wrap true
        as cyd squeue -h -t RUNNING,PENDING -o %i
        as ada scancel -n train"#;
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let mut shell = cluster.command_of(Path::new("bash"), &[]);
    assert_eq!(with_slurm_commands(&mut shell, &format!("{HELPERS}{script}")), "1\n");
}
