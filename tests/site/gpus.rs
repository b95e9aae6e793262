//! GPUs from discovery to the sandbox, and the variables of distributed training. Scripts stand for the vendors' tools,
//! and `/dev/zero` for each GPU. Their output and the CDI files are constructed, except for [`MIG_LIST`].

use std::os::unix::fs::PermissionsExt;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, missing};
use serde_json::{Value, json};

/// The output of `nvidia-smi -L` on a real machine, from influxdata/telegraf, issue 5812.
const MIG_LIST: &str = "GPU 0: NVIDIA A100-SXM4-80GB (UUID: GPU-513536b6-7d19-9063-b049-1e69664bb298)
  MIG 1g.20gb     Device  0: (UUID: MIG-ce861fb0-a248-58ce-a9a8-f9adbc22a66a)
  MIG 1g.20gb     Device  1: (UUID: MIG-a45882f0-9215-5733-a0c1-49286ab31cb5)
  MIG 1g.20gb     Device  2: (UUID: MIG-f00d722c-f4e1-52c9-aa31-750441ae1bfe)
  MIG 1g.20gb     Device  3: (UUID: MIG-930574a9-d43a-5d2b-95da-3e68384c8d6b)
GPU 1: NVIDIA A100-SXM4-80GB (UUID: GPU-d8594bd4-0fc3-8595-e355-7c98138f3b95)
GPU 2: NVIDIA A100-SXM4-80GB (UUID: GPU-5e375e7e-b41f-155b-dcdc-534524c356fc)
GPU 3: NVIDIA A100-SXM4-80GB (UUID: GPU-69ec2344-ebac-b028-f88f-452abb3d7f11)";
const SHOW: &str = "echo $CUDA_VISIBLE_DEVICES $CUDA_DEVICE_ORDER $ROCR_VISIBLE_DEVICES $GREY_GPU_UUIDS";
const SHOW_FILES: &str = "echo $CUDA_VISIBLE_DEVICES $ROCR_VISIBLE_DEVICES $(ls /dev/gpus)";

/// A local cluster, whose worker finds only the given tool.
struct Machine {
    home: Home,
    variables: Vec<(&'static str, &'static str)>,
}

impl Machine {
    fn new(tool: &str, script: &str, variables: &[(&'static str, &'static str)]) -> Machine {
        let home = Home::new();
        std::fs::write(home.path(tool), format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(home.path(tool), PermissionsExt::from_mode(0o755)).unwrap();
        Machine { home, variables: variables.to_vec() }
    }

    fn nvidia(rows: &str, list: &str, variables: &[(&'static str, &'static str)]) -> Machine {
        let script =
            format!("case $1 in -L) echo '{list}';; *memory.total) echo '{rows}';; *) exit 2;; esac");
        Machine::new("nvidia-smi", &script, variables)
    }

    /// Writes a CDI file, in which the name at position N has the device file `/dev/gpus/fileN`.
    fn declare(&self, namings: &[&[&str]]) {
        let device = |(number, name)| {
            let node = json!({ "path": format!("/dev/gpus/file{number}"), "hostPath": "/dev/zero" });
            json!({ "name": name, "containerEdits": { "deviceNodes": [node] } })
        };
        let devices: Vec<Value> =
            namings.iter().flat_map(|names| names.iter().enumerate()).map(device).collect();
        let file = json!({ "cdiVersion": "0.6.0", "kind": "example.com/gpu", "devices": devices });
        std::fs::write(self.home.path("gpus.json"), file.to_string()).unwrap();
    }

    fn run(&self, flags: &str, script: &str) -> Ran {
        let mut command = self.home.command(&["run"]);
        command.args(flags.split(' ')).args(["--", "/bin/sh", "-c", script]);
        for name in
            ["CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER"]
        {
            command.env_remove(name);
        }
        command.env("PATH", self.home.path("")).env("GREY_CDI_DIRS", self.home.path(""));
        Ran::of(command.env("GREY_WORKER_DEVICES", "auto").envs(self.variables.clone()).output().unwrap())
    }

    #[track_caller]
    fn prints(&self, flags: &str, script: &str) -> String {
        let ran = self.run(flags, script);
        assert_eq!(ran.status, 0, "{ran:?}");
        ran.text.trim().to_owned()
    }

    #[track_caller]
    fn refuses(&self, flags: &str, reason: &str) {
        let ran = self.run(flags, "true");
        assert!(ran.status == 125 && ran.errors.contains(reason), "{ran:?}");
    }

    fn has_sandbox(&self) -> bool {
        let status: Value =
            serde_json::from_str(&self.home.grey(&["cluster", "status", "--json"]).text).unwrap();
        let level = &status["workers"][0]["sandbox"];
        if level != "full" {
            missing("full-isolation", &format!("the worker's level is {level}"));
        }
        level == "full"
    }
}

#[test]
fn task_gets_the_gpus_of_its_worker_at_every_level() {
    let rows = "GPU-a0, NVIDIA T400, 2048\nGPU-b1, NVIDIA T400, 2048\nGPU-c2, NVIDIA A100, 81920\nGPU-d3, NVIDIA A100, 81920";
    let machine = Machine::nvidia(rows, "", &[("CUDA_VISIBLE_DEVICES", "2,3")]);
    let flags = "--gpu 2 --gpu-model a100 -e CUDA_DEVICE_ORDER=FASTEST_FIRST";
    assert_eq!(machine.prints(flags, SHOW), "2,3 PCI_BUS_ID GPU-c2,GPU-d3");
    if !machine.has_sandbox() {
        return;
    }
    let (flags, numbers) = ("--gpu 2 --sandbox full", ["0", "1", "2", "3"]);
    machine.declare(&[&numbers]);
    assert_eq!(machine.prints(flags, SHOW_FILES), "0,1 file2 file3");
    // Then: UUIDs win over numbers, which differ within a cgroup.
    machine.declare(&[&numbers, &["GPU-c2", "GPU-a0", "GPU-b1", "GPU-d3"]]);
    assert_eq!(machine.prints(flags, SHOW_FILES), "0,1 file0 file3");
    // Then: a file from before a change of the hardware yields no other GPU.
    machine.declare(&[&numbers, &["GPU-a0", "GPU-b1", "GPU-c2", "GPU-e4"]]);
    machine.refuses(flags, "declare no device GPU-d3");
}

#[test]
fn counted_gpus_are_those_of_the_worker_in_a_sandbox_too() {
    let variables = [("GREY_WORKER_DEVICES", "gpu=2"), ("CUDA_VISIBLE_DEVICES", "1,GPU-c")];
    let machine = Machine::new("nvidia-smi", "exit 9", &variables);
    assert_eq!(machine.prints("--gpu 2", SHOW), "1,GPU-c");
    machine.declare(&[&["0", "1", "2"], &["GPU-a0", "GPU-b1", "GPU-c2"]]);
    if machine.has_sandbox() {
        assert_eq!(machine.prints("--gpu 2 --sandbox full", SHOW_FILES), "0,1 file1 file2");
    }
}

#[test]
fn divided_gpu_is_offered_as_its_slices() {
    let uuids: Vec<&str> = MIG_LIST.lines().map(|line| line.rsplit([' ', ')']).nth(1).unwrap()).collect();
    let rows = [0, 5, 6, 7].map(|line| format!("{}, NVIDIA A100-SXM4-80GB, 81920", uuids[line])).join("\n");
    let all = Machine::nvidia(&rows, MIG_LIST, &[]);
    assert_eq!(all.prints("--gpu 7", "echo $CUDA_VISIBLE_DEVICES"), uuids[1..].join(","));
    all.refuses("--gpu-memory 40GB", "cannot run");

    let slice = uuids[2];
    let one = Machine::nvidia(&rows, MIG_LIST, &[("CUDA_VISIBLE_DEVICES", slice)]);
    assert_eq!(one.prints("--gpu-model 1g.20gb --gpu-memory 20GB", "echo $CUDA_VISIBLE_DEVICES"), slice);
    if one.has_sandbox() {
        for names in [&uuids[1..], &["0:0", "0:1"]] {
            one.declare(&[names]);
            assert_eq!(one.prints("--gpu 1 --sandbox full", SHOW_FILES), format!("{slice} file1"));
        }
    }
}

#[test]
fn amd_gpus_count_within_the_variable_of_rocr() {
    let gpus =
        json!(["W7900", "W7900", "MI210", "MI210"].map(|name| json!({ "asic": { "market_name": name } })));
    let machine = Machine::new("amd-smi", &format!("echo '{gpus}'"), &[("ROCR_VISIBLE_DEVICES", "2,3")]);
    assert_eq!(machine.prints("--gpu 2 --gpu-model mi210", SHOW), "0,1 2,3");
    machine.refuses("--gpu 3", "cannot run");
    machine.declare(&[&["0", "1", "2", "3"]]);
    if machine.has_sandbox() {
        assert_eq!(machine.prints("--gpu 2 --sandbox full", SHOW_FILES), "0,1 file2 file3");
    }
}

#[test]
fn jetson_offers_its_gpu_with_the_memory_of_the_machine() {
    let uuid = "54d0709b-558d-5a59-9c65-0c5fc14a21a4";
    let list = format!("GPU 0: Orin (nvgpu) (UUID: {uuid})");
    let machine = Machine::nvidia(&format!("{uuid}, Orin (nvgpu), [N/A]"), &list, &[]);
    assert_eq!(machine.prints("--gpu-model orin --gpu-memory 1GB", SHOW), format!("0 PCI_BUS_ID {uuid}"));
}

#[test]
fn member_knows_its_interface_and_has_a_local_rank_only_with_up_to_1_gpu() {
    let machine = Machine::nvidia("", "", &[("GREY_WORKER_DEVICES", "gpu=4")]);
    let show = |flags: &str| {
        let script = "echo ${LOCAL_RANK-none} $GLOO_SOCKET_IFNAME $NCCL_SOCKET_IFNAME";
        machine.prints(&format!("--gang 2 --cpu 100m {flags}"), script)
    };
    assert_eq!(show("--gpu 1"), "0 lo =lo");
    assert_eq!(show("--gpu 2 -e NCCL_SOCKET_IFNAME=ib"), "none lo ib");
    assert_eq!(show("-e GLOO_SOCKET_IFNAME=ib0 -e NCCL_CONF_FILE=nccl.conf"), "0 ib0");
}
