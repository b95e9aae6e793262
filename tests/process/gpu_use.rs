//! The use of GPUs, from a vendor's tool to the commands and the pages. No real GPU takes part: scripts stand for the
//! tools, and print constructed figures in their documented forms.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use grey_api::{GpuUsage, JobUsage, TaskStatus, TaskUsage};
use grey_testkit::shell::with_slurm_commands;
use grey_testkit::user::assert_has;
use grey_testkit::{Home, RunsGrey, wait_until};

use super::web_page::{answered, logged_in};

const GIB: u64 = 1 << 30;

/// Starts a local cluster whose worker finds this tool, and no other.
fn machine(tool: &str, script: &str) -> Home {
    let home = Home::new();
    let tools = home.path("tools");
    std::fs::create_dir(&tools).unwrap();
    for name in ["nvidia-smi", "amd-smi", "rocm-smi"] {
        let script = if name == tool { script } else { "echo 'No devices were found'; exit 6" };
        let text = format!("#!/bin/sh\ncd '{}'\n{script}\n", home.path("").display());
        std::fs::write(tools.join(name), text).unwrap();
        std::fs::set_permissions(tools.join(name), PermissionsExt::from_mode(0o755)).unwrap();
    }
    let mut first = home.command(&["run", "--gpu", "1", "--", "true"]);
    for name in ["CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"] {
        first.env_remove(name);
    }
    first.env("PATH", format!("{}:{}", tools.display(), std::env::var("PATH").unwrap()));
    let ran = first.env("GREY_WORKER_DEVICES", "auto").output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    home
}

/// A machine with 3 GPUs. `measure` is the script for the query of their use.
fn nvidia(measure: &str) -> Home {
    let rows = "GPU-a0, NVIDIA A100, 81920\nGPU-b1, NVIDIA A100, 81920\nGPU-c2, NVIDIA A100, 81920";
    let script = format!(
        "case $1 in -L) ;; *memory.total) echo '{rows}';; *memory.used) {measure};; *) exit 2;; esac"
    );
    machine("nvidia-smi", &script)
}

/// A line of shell that runs until [`finish`].
fn waiting(home: &Home) -> String {
    format!("until test -e {}; do sleep 0.2; done", home.path("go").display())
}

fn start(home: &Home, gpus: &str) {
    home.ok(&["run", "--detach", "--cpu", "100m", "--gpu", gpus, "--", "sh", "-c", &waiting(home)]);
}

fn finish(home: &Home, job: &str) {
    std::fs::write(home.path("go"), "").unwrap();
    home.ok(&["job", "wait", job]);
}

fn gpu(home: &Home, task: &str) -> Option<Box<GpuUsage>> {
    home.get::<TaskStatus>(&format!("/v1/tasks/{task}")).unwrap().gpu
}

fn wait_for_sample(home: &Home, task: &str, age_ms: u64) {
    wait_until("the GPUs of the task have a sample", || {
        gpu(home, task).and_then(|gpu| gpu.latest).is_some_and(|latest| latest.age_ms >= age_ms)
    });
}

#[test]
fn each_task_shows_its_own_gpus_and_idle_ones_are_pointed_out() {
    let home = nvidia("printf 'GPU-c2, 70, 81920, 2048\\nGPU-a0, 90, 81920, 40960\\nGPU-b1, 0, 81920, 4\\n'");
    start(&home, "2");
    wait_for_sample(&home, "t2", 0);
    let script = format!("sbatch -Q --gres=gpu:1 --mem=10M --wrap '{}'", waiting(&home));
    with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), &script);
    wait_for_sample(&home, "t3", 5_000);
    let text = |arguments: &[&str]| home.grey(arguments).text;
    assert_has(
        &text(&["task", "status", "t2"]),
        &["gpu       45% load, 40 GiB of memory on the fullest of 2\n"],
    );
    assert_has(&text(&["top"]), &["GPU", "45%, 40 GiB", "70%, 2 GiB"]);
    let running = text(&["job", "usage", "j2"]);
    assert!(running.contains("45%") && !running.contains("idle"), "a task may be starting: {running}");

    finish(&home, "j2");
    finish(&home, "j3");
    home.grey(&["down"]);
    let advice = "request gpu = 1, or check that the program keeps its GPUs busy";
    let finding = "left 1 of its 2 GPUs idle for ";
    assert_has(&text(&["job", "usage", "j2"]), &["held and idle in 1 of 1", advice, finding, ", gpu = 1\n"]);
    assert_has(&text(&["task", "result", "t2"]), &["45% load on average, 40 GiB of memory at most", finding]);
    assert_has(&text(&["task", "list", "--job", "j2", "--output", "wide"]), &["45%, 40 GiB (idle)"]);
    let busy = home.get::<JobUsage>("/v1/jobs/j3/usage").unwrap().groups[0].gpu.clone().unwrap();
    assert_eq!((busy.idle_attempts, busy.advised_gpu_milli), (0, None));
    assert_eq!((busy.load_percent.unwrap().median, busy.memory_bytes.unwrap().highest), (70, 2 * GIB));
    let script = "sacct -nP -j 3 -o JobID,TRESUsageInAve";
    let accounted = with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), script);
    assert_eq!(accounted, "3|\n3.batch|gres/gpumem=2048M,gres/gpuutil=70\n");

    let (address, cookie) = logged_in(&home);
    let page = |path: &str| answered(&address, &format!("GET /ui/{path}"), &cookie, "");
    assert_has(
        &page("jobs/j2"),
        &["held and idle in 1 of 1 attempt", advice, finding, "GPU 45%, 40 GiB (idle)"],
    );
    assert_has(&page("tasks/t2"), &[advice, finding, "<b>GPU load</b>", "<b>GPU memory</b>", "GPU 1 load"]);
    for path in ["jobs/j3", "tasks/t3"] {
        assert!(page(path).contains("70%") && !page(path).contains("idle"), "{}", page(path));
    }
}

#[test]
fn gpus_are_not_measured_for_tasks_that_hold_none() {
    let home = nvidia("echo >>queries; echo 'GPU-a0, 90, 81920, 40960'");
    // On a busy machine, the first task may have run for long enough to be measured.
    let queries = || std::fs::read(home.path("queries")).unwrap_or_default().len();
    home.ok(&["run", "--detach", "--", "sh", "-c", &waiting(&home)]);
    let wait_for_samples = |count: usize| {
        wait_until("the task has samples", || {
            home.get::<TaskUsage>("/v1/tasks/t2/usage").unwrap().samples.len() >= count
        })
    };
    wait_for_samples(1);
    let before = queries();
    wait_for_samples(4);
    assert_eq!((queries(), gpu(&home, "t2")), (before, None));
    finish(&home, "j2");
}

#[test]
fn tool_that_fails_or_hangs_leaves_the_use_unknown_and_the_worker_at_work() {
    let home = nvidia(
        "test -e hang && { : >hangs; exec sleep 30; }; echo 'Unable to determine the device handle'; exit 15",
    );
    start(&home, "1");
    wait_for_sample(&home, "t2", 5_000);
    assert_has(&home.grey(&["task", "status", "t2"]).text, &["gpu       load unknown, memory unknown\n"]);
    assert_eq!(home.log().matches("Unable to determine the device handle").count(), 1, "{}", home.log());

    std::fs::write(home.path("hang"), "").unwrap();
    wait_until("the tool hangs", || home.path("hangs").exists());
    home.ok(&["run", "--cpu", "100m", "--gpu", "1", "--", "true"]);
    finish(&home, "j2");
    let usage = home.grey(&["job", "usage", "j2"]).text;
    assert!(usage.contains("unknown") && !usage.contains("idle") && !usage.contains("no GPU"), "{usage}");
}

#[test]
fn fractions_of_an_amd_gpu_are_marked_as_shared_and_a_cancelled_task_keeps_its_figures() {
    let listed = r#"[{"gpu": 0, "asic": {"market_name": "MI210"}}]"#;
    let measured = r#"[{"gpu": 0, "usage": {"gfx_activity": {"value": 42, "unit": "%"}},
        "mem_usage": {"used_vram": {"value": 1024, "unit": "MB"}}}]"#;
    let home =
        machine("amd-smi", &format!("case $1 in static) echo '{listed}';; metric) echo '{measured}';; esac"));
    start(&home, "0.5");
    wait_for_sample(&home, "t2", 0);
    let alone = gpu(&home, "t2").unwrap();
    assert_eq!(
        (alone.requested_gpu_milli, alone.brief(|bytes| bytes.to_string())),
        (500, format!("42%, {GIB}"))
    );
    start(&home, "0.25");
    wait_for_sample(&home, "t3", 0);
    for task in ["t2", "t3"] {
        assert_has(&home.grey(&["task", "status", task]).text, &["42% load", GpuUsage::SHARED]);
    }
    home.ok(&["task", "cancel", "t3"]);
    wait_until("the cancelled task has its figures", || {
        gpu(&home, "t3").is_some_and(|gpu| gpu.latest.is_none() && gpu.load_percent == Some(42))
    });
    finish(&home, "j2");
}
