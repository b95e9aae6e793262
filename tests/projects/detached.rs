//! Tasks that run while no command follows them: `grey attach`, their ports and their files.

use std::fs::{create_dir, read, read_link, read_to_string, remove_file, write};
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::image::image;
use grey_testkit::terminal::Terminal;
use grey_testkit::user::User;
use grey_testkit::{Home, Ran, finish, free_port, kill, require, wait_until};
use serde_json::{Value, json};

use crate::isolation::machine::as_each_user;

#[test]
fn attach_fetches_once_into_the_directory_of_the_run_and_spares_edits() {
    let home = Home::new();
    create_dir(home.path("project")).unwrap();
    create_dir(home.path("elsewhere")).unwrap();
    for name in ["project/plain-é", "project/edited"] {
        write(home.path(name), "sent\n").unwrap();
    }
    let text = |name: &str| read_to_string(home.path("project").join(name)).unwrap();
    let detach = |script| {
        let options = ["run", "--detach", "--project", "project", "--results", "project", "--proof", "proof"];
        home.grey(&[&options[..], &["sh", "-c", script]].concat()).text
    };
    assert_eq!(detach("echo task >>plain-é; echo new | tee new; exit 3"), "t1\n");
    assert_eq!(home.grey(&["wait", "t1"]).status, 3);
    let ran = home.command(&["attach"]).current_dir(home.path("elsewhere")).output().unwrap();
    assert_eq!((ran.status.code(), &ran.stdout[..]), (Some(3), &b"new\n"[..]), "{ran:?}");
    assert_eq!([text("plain-é"), text("new")], ["sent\ntask\n", "new\n"]);
    assert!(home.path("proof").exists() && !home.path("project/grey-kept").exists());

    remove_file(home.path("project/new")).unwrap();
    assert!(home.grey(&["attach"]).errors.contains("--results DIR") && !home.path("project/new").exists());
    assert_eq!(home.grey(&["attach", "t1", "--results", "elsewhere"]).status, 3);
    assert!(home.path("elsewhere/new").exists());

    assert_eq!(detach("echo task >edited"), "t2\n");
    write(home.path("project/edited"), "mine\n").unwrap();
    assert_eq!(home.grey(&["attach", "t2"]).status, 125);
    assert_eq!([text("edited"), text("grey-kept/1/from-task/edited")], ["mine\n", "task\n"]);
}

#[test]
fn interrupted_attach_leaves_the_task_running() {
    let home = Home::new();
    assert_eq!(home.json(&["run", "-d", "sh", "-c", "echo begun; sleep 300"])["task"], "t1");
    let mut terminal = Terminal::with(home.command(&["attach"]));
    terminal.read_until("begun");
    // Output comes straight from the worker, so it can arrive before the report of the start.
    let state = || home.json(&["task", "status", "t1"])["state"].clone();
    wait_until("the start is reported", || state() == "running");
    kill(terminal.process_id(), "INT");
    assert_eq!(terminal.finish().status, 130);
    assert_eq!(state(), "running");
}

#[test]
fn ls_and_requeue_take_a_task_whose_start_is_not_reported_yet() {
    let home = Home::new();
    // The pipe wakes the client with the task's first action, sooner than a poll would.
    home.runs(
        "for command in ls requeue; do
             mkfifo $command
             task=$(grey run -q -d -- sh -c 'echo >$0; exec sleep 300' $PWD/$command)
             timeout 60 cat $command
             grey task $command $task
             grey cancel $task
         done",
    );
}

#[test]
fn port_leads_to_the_task_in_its_own_network_and_in_that_of_the_client() {
    if !require("python3") {
        return;
    }
    let script = "import socket, sys\nserver = socket.create_server(('127.0.0.1', int(sys.argv[1])))\n\
                  peer = server.accept()[0]\npeer.sendall(b'hello')\npeer.recv(1)";
    as_each_user(|machine| {
        for sandbox in ["none", "full"] {
            let command = |port: u16| {
                let port = port.to_string();
                machine.command(&[
                    "run",
                    "-q",
                    "--sandbox",
                    sandbox,
                    "--port",
                    &port,
                    "python3",
                    "-c",
                    script,
                    &port,
                ])
            };
            let taken = TcpListener::bind("127.0.0.1:0").unwrap();
            let ran = Ran::of(command(taken.local_addr().unwrap().port()).output().unwrap());
            assert!(ran.status == 125 && ran.errors.contains("chooses a free local port"), "{ran:?}");
            // Closing `taken` would not free its port for sure: a child that another thread has forked may still have it.
            let address = ("127.0.0.1", free_port());
            let run = command(address.1).spawn().unwrap();
            let mut answer = [0; 5];
            wait_until("the task answers", || {
                TcpStream::connect(address).and_then(|mut stream| stream.read_exact(&mut answer)).is_ok()
            });
            assert_eq!((&answer, finish(run).status), (b"hello", 0), "{sandbox}");
        }
    });
}

#[test]
fn files_are_listed_and_copied_with_the_rights_of_the_task() {
    as_each_user(|machine| {
        // The image has neither `tar` nor all libraries of Grey.
        machine.file("image.tar", &image(&json!({})));
        let outside = machine.file("outside", b"not for the task");
        create_dir(machine.path("project")).unwrap();
        create_dir(machine.path("project/deep")).unwrap();
        machine.file("project/deep/file", b"sent");
        std::os::unix::fs::symlink("deep/file", machine.path("project/link")).unwrap();
        let script = "head -c 300000 /dev/zero >'a b'; echo out >$GREY_OUT/o; echo ready; sleep 300";
        assert_eq!(machine.run(&["-d", "--image", "image.tar", "--project", "project"], script).text, "t2\n");
        wait_until("the files exist", || machine.grey(&["logs", "t2"]).text.contains("ready"));

        let listed: Vec<Value> = serde_json::from_str(&machine.ok(&["task", "ls", "t2", "--json"])).unwrap();
        let kinds = Value::from_iter(listed.iter().map(|entry| json!([entry["name"], entry["kind"]])));
        assert_eq!(kinds, json!([["a b", "file"], ["deep", "directory"], ["link", "symlink"]]));
        assert_eq!(listed[0]["size_bytes"], 300_000);

        machine.ok(&["task", "cp", "t2:.", "copy"]);
        machine.ok(&["task", "cp", "t2:$GREY_OUT/o", "copy"]);
        machine.ok(&["task", "cp", "t2:link", "renamed"]);
        machine.ok(&["task", "cp", "t2:/proc/self/cmdline"]);
        assert_eq!(read(machine.path("copy/a b")).unwrap(), vec![0; 300_000]);
        assert_eq!(read_link(machine.path("copy/link")).unwrap(), Path::new("deep/file"));
        for (name, text) in
            [("copy/deep/file", "sent"), ("copy/o", "out\n"), ("renamed", "sent"), ("cmdline", "")]
        {
            assert_eq!(read_to_string(machine.path(name)).unwrap(), text);
        }
        let ran = machine.grey(&["task", "cp", &format!("t2:{}", outside.display()), "copy"]);
        assert!(ran.status == 1 && ran.errors.contains("No such file"), "{ran:?}");
        machine.ok(&["cancel", "t2"]);
        assert!(machine.grey(&["task", "ls", "t2"]).errors.contains("grey task result t2"));
    });
}
