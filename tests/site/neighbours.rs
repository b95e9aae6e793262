//! Tasks that share a machine.

use grey_testkit::Home;
use grey_testkit::RunsGrey;

#[test]
fn files_that_are_named_after_a_process_id_stay_apart() {
    let home = Home::new();
    let script = format!("echo one >>'{0}'.$$; cat '{0}'.$$", home.path("scratch").display());
    for _ in 0..3 {
        let ran = home.command(&["run", "--", "sh", "-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&ran.stdout), "one\n", "{ran:?}");
    }
}
