//! PyTorch's launcher in a gang.

use grey_testkit::cluster::TestCluster;
use grey_testkit::{conda_program, wait_until};

/// Each process has other data, so the weight is right only if all of them exchange their gradients.
const TRAINING: &str = r#"
import torch, torch.distributed as dist
dist.init_process_group("gloo")
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1, bias=False))
optimizer = torch.optim.SGD(model.parameters(), lr=0.2)
for _ in range(100):
    optimizer.zero_grad()
    (model(torch.ones(1, 1)) - dist.get_rank()).square().sum().backward()
    optimizer.step()
if dist.get_rank() == 0:
    print(f"{dist.get_world_size()} processes: {model.module.weight.item():.3f}")
dist.destroy_process_group()
"#;

#[test]
fn torchrun_trains_across_2_workers_without_flags_for_its_nodes() {
    let Some(torchrun) = conda_program("pytorch-cpu", "2", "torchrun") else { return };
    let cluster = TestCluster::founded(1);
    ["w1", "w2"].iter().for_each(|name| cluster.start_worker(name));
    wait_until("the workers are there", || cluster.workers() == 2);
    std::fs::write(cluster.path("train.py"), TRAINING).unwrap();
    let cpu = format!("{}m", cluster.json(&["cluster", "status"]).unwrap()["workers"][0]["cpu_millicores"]);
    let task = ["run", "--gang", "2", "--cpu", &cpu, "--memory", "2GiB", "--in", "train.py", "--"];
    let ran = cluster.grey(&[&task[..], &[&torchrun, "--nproc-per-node", "2", "train.py"]].concat());
    assert_eq!((ran.status, ran.text.lines().last()), (0, Some("4 processes: 1.500")), "{ran:?}");
}
