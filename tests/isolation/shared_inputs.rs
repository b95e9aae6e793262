//! Large inputs, which a worker that is root shares between attempts, and others copy.

use super::machine::{Who, as_each_user};
use grey_testkit::RunsGrey;

#[test]
fn task_can_write_rename_and_delete_a_large_input_and_no_other_task_sees_that() {
    as_each_user(|machine| {
        let content = b"original".repeat(5 << 20);
        machine.file("large", &content);
        for level in ["pid-namespace", "full"] {
            let run = |options: &[&str], script: &str| {
                let common = ["run", "--sandbox", level, "--in", "large", "--output-limit", "1GiB"];
                machine.ok(&[&common, options, &["--", "sh", "-c", script]].concat())
            };
            assert_eq!(
                run(&[], "printf changed! 1<>large; head -c 16 large; rm large; ls"),
                "changed!original"
            );
            // `ln` fails between file systems, where `mv` would copy.
            let moved = "head -c 8 large; chmod +x large; mkdir d; mv large d; mv d e; ln e/large $GREY_OUT/o; rm -r e";
            assert_eq!(run(&["--out", "o", "--results", level], moved), "original");
            assert!(std::fs::read(machine.path(level).join("o")).unwrap() == content);
            // An overlay needs a file system that is none itself, and reflinks make it needless.
            let kinds = run(&[], "stat -f -c %T .");
            let below =
                std::process::Command::new("stat").args(["-f", "-c", "%T"]).arg(machine.data()).output();
            if machine.who() == Who::Root && below.unwrap().stdout.starts_with(b"ext") {
                assert_eq!(kinds, "overlayfs\n");
            }
        }
        let attempts = machine.data().join("attempts");
        let has_layers = || {
            attempts
                .read_dir()
                .unwrap()
                .flatten()
                .any(|entry| entry.path().extension().is_some_and(|end| end == "layers"))
        };
        grey_testkit::wait_until("the layers are gone", || !has_layers());
    });
}
