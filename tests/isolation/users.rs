//! The Unix users of tenants.

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use grey_testkit::RunsGrey;
use grey_testkit::machine::within;
use grey_testkit::{Ran, wait_until};

use super::machine::{Machine, Who, as_each_user};

/// Restarts the cluster with a directory that all tenants may write.
fn restart(machine: &Machine) {
    let shared = machine.path("shared");
    std::fs::create_dir_all(&shared).unwrap();
    std::fs::set_permissions(&shared, PermissionsExt::from_mode(0o1777)).unwrap();
    machine.ok(&["down"]);
    let declared = format!("shared={}:rw", shared.display());
    let ran =
        Ran::of(machine.command(&["run", "true"]).env("GREY_WORKER_MOUNTS", declared).output().unwrap());
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

fn run(machine: &Machine, tenant: &str, script: &str) -> Ran {
    machine
        .run(&["-t", tenant, "--cpu", "100m", "--mount", "shared:rw"], &format!("cd /mnt/shared; {script}"))
}

fn submit(machine: &Machine, script: &str) -> String {
    let task = format!(
        "cpu = '100m'\nmounts = [{{ name = 'shared', writable = true }}]\ncommand = ['sh', '-c', '{script}']"
    );
    machine.submit("", &[task])
}

fn private_files_stay_with_their_tenant(machine: &Machine) {
    machine.ok(&["tenant", "create", "ada"]);
    assert_eq!(run(machine, "default", "umask 077; mkdir private; echo mine > private/file").status, 0);
    let other = run(machine, "ada", "cat private/file");
    assert!(other.text.is_empty() && other.errors.contains("Permission denied"), "{other:?}");
    restart(machine);
    assert_eq!(run(machine, "default", "cat private/file").text, "mine\n");
    machine.ok(&["tenant", "user", "ada", "--uid", "41500", "--gid", "41600"]);
    assert_eq!(run(machine, "ada", "touch chosen $HOME/own && id -G").text, "41600\n");
    let file = machine.path("shared/chosen").metadata().unwrap();
    assert_eq!((file.uid(), file.gid()), (41_500, 41_600));
}

fn attempts_of_one_tenant_share_only_the_mount(machine: &Machine) {
    let job = submit(
        machine,
        "touch note /tmp/note /dev/shm/note; echo $PWD > /mnt/shared/private/place; \
         until test -e /mnt/shared/private/done; do sleep 0.1; done # neighbour",
    );
    let place = machine.path("shared/private/place");
    wait_until("the first attempt runs", || place.metadata().is_ok_and(|file| file.len() > 0));
    let script = "ls $(cat private/place)/note /tmp/note /dev/shm/note; grep -l 'neigh[b]our' /proc/[0-9]*/cmdline; \
                  touch private/done";
    let second = run(machine, "default", script);
    assert_eq!((second.status, second.text.as_str()), (0, ""), "{}", second.errors);
    machine.ok(&["job", "wait", &job]);
    // The kernel counts the processes of all attempts of a user against this limit.
    machine.ok(&["down"]);
    let run =
        machine.command(&["run", "--sandbox", "full", "--", "sh", "-c", "echo forked | cat | cat | cat"]);
    let mut limited = within(&["prlimit", "--nproc=2:"], &run);
    assert_eq!(Ran::of(limited.output().unwrap()).text, "forked\n");
}

#[test]
fn tenant_has_a_lasting_user_of_its_own_where_the_worker_is_root() {
    as_each_user(|machine| {
        restart(machine);
        if machine.who() == Who::Root {
            private_files_stay_with_their_tenant(machine);
            return attempts_of_one_tenant_share_only_the_mount(machine);
        }
        machine.ok(&["tenant", "user", "default", "--uid", "41500"]);
        submit(machine, "true");
        let explained = machine.ok(&["task", "explain", "t3"]);
        assert!(explained.contains("needs the Unix user of its tenant"), "{explained}");
    });
}
