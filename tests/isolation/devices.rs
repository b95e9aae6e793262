//! Device nodes and driver files of tasks. Ordinary nodes of this machine stand for those of a GPU.

use std::os::unix::fs::PermissionsExt;

use grey_testkit::Ran;
use grey_testkit::RunsGrey;

use super::machine::as_each_user;

#[test]
fn task_gets_the_nodes_and_files_of_its_own_devices() {
    as_each_user(|machine| {
        let directory = machine.path("cdi");
        std::fs::create_dir(&directory).unwrap();
        let library = machine.file("driver.so", b"driver\n");
        let node = |number: u32, source: &str| {
            let nodes = serde_json::json!([{ "path": format!("/dev/card{number}"), "hostPath": source }]);
            serde_json::json!({ "name": number.to_string(), "containerEdits": { "deviceNodes": nodes } })
        };
        let specification = serde_json::json!({
            "cdiVersion": "0.6.0",
            "kind": "example.com/gpu",
            "containerEdits": {
                "env": ["DRIVER=1"],
                "mounts": [{ "hostPath": library, "containerPath": "/opt/driver/driver.so" }],
            },
            "devices": [node(0, "/dev/zero"), node(1, "/dev/full")],
        });
        std::fs::write(directory.join("cards.json"), specification.to_string()).unwrap();
        machine.ok(&["down"]);
        let mut first = machine.command(&["run", "true"]);
        first.env("GREY_WORKER_DEVICES", "gpu=2").env("GREY_CDI_DIRS", &directory);
        let ran = Ran::of(first.output().unwrap());
        assert_eq!(ran.status, 0, "{}", ran.errors);
        let script = "head -c 3 /dev/card0 | wc -c; ls /dev | grep card; cat /opt/driver/driver.so; \
                      echo $DRIVER $GREY_DEVICE_GPU $CUDA_VISIBLE_DEVICES";
        let ran = machine.run(&["--device", "gpu=1"], script);
        assert_eq!(ran.text, "3\ncard0\ndriver\n1 0 0\n", "{}", ran.errors);
        let ran = machine.run(&["--device", "gpu=2"], "ls /dev | grep card; echo $CUDA_VISIBLE_DEVICES");
        assert_eq!(ran.text, "card0\ncard1\n0,1\n", "{}", ran.errors);
        // Then: the loader of an image searches the driver's directory last.
        let config = serde_json::json!({ "Env": ["PATH=/bin", "LD_LIBRARY_PATH=/app"] });
        let image = machine.file("app.tar", &grey_testkit::image::image(&config)).display().to_string();
        let ran = machine.run(&["--device", "gpu=1", "--image", &image], "echo $LD_LIBRARY_PATH");
        assert_eq!(ran.text, "/app:/opt/driver\n", "{}", ran.errors);
        // Then: the place of the driver is not created through a link in an archive.
        let (tree, outside) = (machine.path("tree"), machine.path("outside"));
        for directory in [&tree, &outside] {
            std::fs::create_dir(directory).unwrap();
            std::fs::set_permissions(directory, PermissionsExt::from_mode(0o777)).unwrap();
        }
        std::os::unix::fs::symlink(&outside, tree.join("driver")).unwrap();
        let ran = machine.run(&["--device", "gpu=1", "--tree", &format!("/opt={}", tree.display())], "true");
        assert!(ran.errors.contains("/opt/driver/driver.so is in its way"), "{}", ran.errors);
        assert_eq!(std::fs::read_dir(outside).unwrap().count(), 0);
        // Then: a task without devices sees none.
        assert_eq!(machine.run(&[], "ls /dev | grep card; echo $DRIVER").text, "\n");
    });
}

#[test]
fn program_names_its_thread_as_the_driver_of_nvidia_does() {
    as_each_user(|machine| {
        let ran = machine.run(&[], "printf cuda >/proc/$$/comm && cat /proc/$$/comm");
        assert_eq!(ran.text, "cuda\n", "{}", ran.errors);
    });
}
