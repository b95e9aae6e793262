//! PyTorch and Lightning across 2 hosts, in gangs and in Slurm jobs.

use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::conda_program;
use grey_testkit::hosts::Hosts;
use grey_testkit::machine::within;
use grey_testkit::shell::with_slurm_commands;

/// Each process has other data, so the weight is right only if all of them exchange their gradients.
const TRAINING: &str = r#"
import socket, sys, torch, torch.distributed as dist
assert socket.gethostbyname(socket.gethostname()) == "127.0.1.1"
model = layer = torch.nn.Linear(1, 1, bias=False)
if "lightning" in sys.argv:
    from lightning_fabric import Fabric
    fabric = Fabric(accelerator="cpu", strategy="ddp", devices=2, num_nodes=2)
    fabric.launch()
    model, backward = fabric.setup(model), fabric.backward
else:
    dist.init_process_group("gloo")
    model, backward = torch.nn.parallel.DistributedDataParallel(model), torch.Tensor.backward
optimizer = torch.optim.SGD(model.parameters(), lr=0.2)
for _ in range(30):
    optimizer.zero_grad()
    backward((model(torch.ones(1, 1)) - dist.get_rank()).square().sum())
    optimizer.step()
hosts = [None] * dist.get_world_size()
dist.all_gather_object(hosts, socket.gethostname())
if dist.get_rank() == 0:
    print(*sorted(hosts), f"weight={layer.weight.item():.3f} threads={torch.get_num_threads()}", flush=True)
dist.barrier()
dist.destroy_process_group()
"#;

/// Starts a worker whose host's name means 127.0.1.1 there, as Debian installs it.
fn add_worker(hosts: &Hosts, name: &str, other: &str) {
    let names = hosts.path(&format!("{name}.hosts"));
    let text = format!("127.0.0.1 localhost\n127.0.1.1 {name}\n{} {other}\n", hosts.network.address(other));
    std::fs::write(&names, text).unwrap();
    let mut worker = std::process::Command::new(grey_testkit::grey_binary());
    worker.args(["worker", "--name", name, "--device", "gpu=2"]).env("GREY_DATA", hosts.path(name));
    let token = hosts.ok(&["cluster", "token", "--role", "worker"]);
    worker.env("GREY_JOIN", hosts.endpoint("s1")).env("GREY_JOIN_TOKEN", token.trim());
    let boot = format!("hostname {name}; mount --bind {names:?} /etc/hosts; exec \"$@\"");
    hosts.spawn(name, within(&["unshare", "--uts", "--mount", "sh", "-ec", &boot, "sh"], &worker));
}

/// A cluster, and the directory of PyTorch's programs. The interfaces of the 2 workers have different names.
fn cluster() -> Option<(Hosts, String)> {
    let torchrun = conda_program("pytorch-cpu+pytorch-lightning", "2", "torchrun")?;
    let hosts = Hosts::up(1, 0)?;
    ["w1", "w2"].iter().for_each(|name| hosts.network.add_host(name));
    hosts.network.shell("w2", "ip link set eth0 down; ip link set eth0 name ens5; ip link set ens5 up");
    add_worker(&hosts, "w1", "w2");
    add_worker(&hosts, "w2", "w1");
    hosts.wait_for_workers(2);
    std::fs::write(hosts.path("train.py"), TRAINING).unwrap();
    Some((hosts, torchrun.strip_suffix("/torchrun").unwrap().to_owned()))
}

#[test]
fn gang_trains_across_2_hosts_without_flags_for_its_nodes() {
    let Some((hosts, programs)) = cluster() else { return };
    // Each member needs all GPUs of a worker, though nothing computes on them.
    let task = "run --gang 2 --gpu 2 --cpu 2 --memory 2GiB --in train.py --";
    for (program, arguments) in
        [("torchrun", "--nproc-per-node 2 train.py"), ("python", "train.py lightning")]
    {
        let program = format!("{programs}/{program}");
        let words: Vec<&str> =
            task.split(' ').chain([program.as_str()]).chain(arguments.split(' ')).collect();
        let text = hosts.ok(&words);
        assert!(text.contains("w1 w1 w2 w2 weight=1.500 threads=1\n"), "{program}: {text}");
    }
}

#[test]
fn slurm_job_trains_across_2_hosts_and_has_no_ranks_of_its_gang() {
    let Some((hosts, programs)) = cluster() else { return };
    let script = r#"
        job() { sbatch -Q --wait -N2 --mem 2G -t 5 -o log "$@" || { cat log; false; }; }
        job --wrap 'env; srun env'
        grep -E '^((LOCAL_|NODE_)?RANK=|WORLD_SIZE|MASTER_|PET_|GLOO_|NCCL_)' log | LC_ALL=C sort -u
        NCCL_SOCKET_IFNAME=ib job --wrap 'srun printenv NCCL_SOCKET_IFNAME'; cat log
        job --ntasks-per-node 2 --wrap 'srun "$PROGRAMS/python" train.py lightning'; grep -o 'w1.*weight=[0-9.]*' log
        echo '"$PROGRAMS/torchrun" --nnodes $SLURM_NNODES --node-rank $SLURM_NODEID --master-addr $1 \
            --nproc-per-node 2 train.py' >node.sh
        job -c2 --wrap 'srun sh node.sh $(scontrol show hostnames | head -1)'; grep -o 'w1.*weight=.*' log"#;
    let text =
        with_slurm_commands(hosts.command_of(Path::new("bash"), &[]).env("PROGRAMS", programs), script);
    let expected = [
        "GLOO_SOCKET_IFNAME=ens5",
        "GLOO_SOCKET_IFNAME=eth0",
        "NCCL_SOCKET_IFNAME==ens5",
        "NCCL_SOCKET_IFNAME==eth0",
        "ib",
        "ib",
        "w1 w1 w2 w2 weight=1.500",
        "w1 w1 w2 w2 weight=1.500 threads=1",
    ];
    assert_eq!(text.lines().collect::<Vec<_>>(), expected);
}
