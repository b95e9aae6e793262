//! The right of a job, people with several tenants, and the context of a login host.

use std::path::Path;

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::accounts::{ADA, BOB, Site};
use grey_testkit::cluster::TestCluster;
use grey_testkit::shell::with_slurm_commands;

/// `refused TEXT COMMAND...` expects a failure with this text, and `field NAME` reads a text from JSON.
const HELPERS: &str = r#"
    refused() { local said; if said=$("${@:2}" 2>&1) || [[ $said != *"$1"* ]]; then echo "$*: $said" >&2; return 1; fi; }
    field() { sed -n "s/.*\"$1\": *\"\([^\"]*\)\".*/\1/p"; }
"#;

fn on_cluster(cluster: &TestCluster, script: &str) -> String {
    cluster.start_worker("w1");
    with_slurm_commands(&mut cluster.command_of(Path::new("bash"), &[]), &format!("{HELPERS}{script}"))
}

#[test]
fn right_of_a_task_is_narrow_survives_its_leader_and_ends() {
    let script = r#"
        grey -q tenant create other >/dev/null
        grey token create boss --role operator --json >boss
        hold() {
            GREY_TOKEN=$(field token <boss) grey -q run --detach --cpu 0.1 --disconnect 2m --api-access --cache=always -- \
                sh -c "env >$PWD/env; cp \$GREY_TASK_CONTEXT $PWD/new; mv $PWD/new $PWD/$1; sleep 600" >/dev/null
            await test -e $1
        }
        as() { env -u GREY_ADDR -u GREY_TOKEN -u GREY_CA GREY_TASK_CONTEXT=$PWD/$1 grey -q "${@:2}"; }
        hold first; hold second
        [ "$(grep -c grey-task- env)" = 0 ]
        grey -q cluster transfer >/dev/null
        as first run --cpu 0.1 -- echo child
        as first job status j3 --json | field submitter
        refused 'only its own tenant' as first run --tenant other -- true
        refused 'token of a task' as first token create mine --role viewer
        refused 'token of a task' as first schedule run nightly
        refused 'token of a task' as first node list
        grey -q job cancel j1 >/dev/null
        await refused 'attempt is over' as first job list
        as second job list >/dev/null
        refused 'was revoked' as second job wait j2 &
        grey -q token revoke $(field id <boss) >/dev/null
        refused 'was revoked' as second job list
        wait $!"#;
    assert_eq!(on_cluster(&TestCluster::of_three(), script), "child\nboss\n");
}

#[test]
fn member_uses_several_tenants_by_their_aliases_and_administers_one() {
    let script = r#"
        for name in a b c; do grey -q tenant create $name; done >/dev/null
        grey -q tenant aliases b Proj_B.1 b/x@gpu '<b>%2f?#&+' >/dev/null
        grey token create ada --role tenant-admin --tenant a --json >ada
        grey -q tenant members B/X@gpu --token $(field id <ada) --json | field name
        ada() { GREY_TOKEN=$(field token <ada) "$@"; }
        echo data >input
        ada grey -q run --tenant proj_b.1 --in input -- cat input
        ada grey -q run -- true
        ada grey tenant show '<B>%2F?#&+' >/dev/null; ada grey job list --tenant '<B>%2F?#&+' >/dev/null
        ada grey job list --json | field tenant
        job=$(ada sbatch --parsable -A PROJ_B.1 --wrap 'sleep 600')
        ada squeue -h -o %j; ada scancel $job
        refused 'the tenants are a, b' ada grey run --tenant c -- true
        refused 'role `submitter`' ada grey secret remove KEY --tenant b/x@gpu
        refused 'role `submitter`' ada grey tenant cache b --unproved true
        refused 'is unknown' ada grey token create eve --role viewer --tenant b
        GREY_TENANT=b refused 'role `submitter`' ada grey token create eve --role viewer
        refused 'does not allow' ada grey tenant members a --login corp:eve
        grey -q tenant members b --token $(field id <ada) --remove >/dev/null
        refused 'no job j1' ada grey job status j1"#;
    assert_eq!(on_cluster(&TestCluster::founded(1), script), "ada\ndata\na\nb\nwrap\n");
}

#[test]
fn task_without_api_access_warns_of_a_nested_cluster_unless_it_names_a_directory() {
    let script = r#"export GREY_MACHINE_CONTEXT=
        "$0" -q job list; "$0" down
        export GREY_DATA=own
        "$0" -q job list 2>&1; "$0" down"#;
    let ran = Home::new().grey(&["run", "--", "sh", "-ec", script, grey_testkit::grey_binary()]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert!(ran.errors.contains("--api-access") && !ran.text.contains("--api-access"), "{ran:?}");
}

#[test]
fn jobs_of_a_local_cluster_submit_their_successors() {
    let script = r#"
        printf '%s\n' '#!/bin/bash -e' 'squeue -h -j $SLURM_JOB_ID -o "$1 %T" >>chain' \
            'if [ $1 -lt 3 ]; then sbatch --export=NONE link.sh $(($1 + 1)); else touch end; fi' >link.sh
        sbatch -Q link.sh 1 2>said
        grep -o '^.*started a local cluster' said
        await test -e end
        cat chain"#;
    let home = Home::new();
    let said = with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), script);
    assert_eq!(said, "grey: started a local cluster\n1 RUNNING\n2 RUNNING\n3 RUNNING\n");
}

#[test]
fn login_host_serves_users_without_their_variables_and_jobs_keep_the_user() {
    let Some(site) = Site::with_workers(1) else { return };
    let (file, ca) = (site.accounts.path("context.json"), site.accounts.path("ca.pem"));
    let mut add =
        site.cluster.command(&["context", "add", "lab", &site.cluster.address(1), "--machine", "--ca"]);
    assert!(add.arg(ca).env("GREY_MACHINE_CONTEXT", &file).status().unwrap().success());
    let prelude = format!(
        "set -e; {HELPERS} grey -q slurm install bin; PATH=$PWD/bin:$PATH; export GREY_MACHINE_CONTEXT={file:?}
        bare() {{ env -i PATH=$PATH GREY_MACHINE_CONTEXT=$GREY_MACHINE_CONTEXT \"$@\"; }}\n"
    );
    let of_ada = r#"
        echo $GREY_TOKEN | grey context token
        bare sbatch -QW --wrap 'grey -q run --cpu 0.1 -- id -un'; cat slurm-*.out"#;
    let of_bob = "refused 'grey login' bare env HOME=$HOME sbatch --wrap true; test ! -e .local";
    for (person, script, expected) in [(ADA, of_ada, "ada\n"), (BOB, of_bob, "")] {
        let ran = site.shell(person, &format!("{prelude}{script}"));
        assert_eq!((ran.status, ran.text.as_str()), (0, expected), "{}", ran.errors);
    }
}
