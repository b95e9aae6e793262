"""Turns an observation into the lines that must be equal. Every allowed difference is in this file, with its reason."""

import re
from collections import Counter

from observe import Observation

JOB_FIELDS = ["JobName", "ArrayTaskId", "JobState", "ExitCode", "Partition", "NumNodes", "NumCPUs"]

# Variables that are not compared, as patterns of NAME=VALUE.
IGNORED = {
    r"GREY_\w+=.*|TRACEPARENT=.*": "Grey's own names",
    r"(OMP_NUM_THREADS|RAYON_NUM_THREADS|LOKY_MAX_CPU_COUNT|GOMAXPROCS)=\d+": "Grey limits threads, as the manual says",
    r"BASH_ENV=.*/bash-env": "it keeps Grey's commands in the PATH of a login shell",
    r"(GLOO_SOCKET_IFNAME|NCCL_SOCKET_IFNAME|CUDA_DEVICE_ORDER)=.*": "Grey adds them on purpose, as the manual says",
    r"SLURM_(CONF|WORKING_CLUSTER|NODE_ALIASES|SRUN_COMM_\w+|STEP_LAUNCHER_PORT|PRIO_PROCESS|UMASK|GET_USER_ENV)=.*"
    r"|(SRUN_DEBUG|SLURMD_TRES_BIND)=.*|SLURM_TOPOLOGY_ADDR\w*=.*": "messages between Slurm's own programs",
    r"(OMPI_(?!COMM_WORLD|UNIVERSE)|PMIX_|ORTE_)\w+=.*": "mpirun's ports, keys and directories, new in each run",
    r"(_|SHLVL|OLDPWD)=.*": "the shell's bookkeeping",
    r"SLURM_MEM_PER_CPU=256": "the lab's DefMemPerCPU, which no script has asked for",
    r"SLURM_JOB_(ACCOUNT=(ada|bob)|QOS=normal)": "defaults that Slurm lacks without its database",
    r"SLURM_JOB_CPUS_PER_NODE_PACK_GROUP_0=.*": "Slurm's internal copy of SLURM_JOB_CPUS_PER_NODE",
}
# Variables that must exist on both sides, with any value.
ANY_VALUE = {
    r"SLURM_TASK_PID|PMI_FD|PMI_JOBID": "new in each run",
    r"SLURM_CLUSTER_NAME": "these are 2 clusters",
}
IGNORED_PATTERN = re.compile("|".join(IGNORED), re.DOTALL)
ANY_VALUE_PATTERN = re.compile("|".join(ANY_VALUE))
# Each system words its messages itself. For the same reason, a case's standard error is not compared.
MESSAGE = re.compile(r"(srun|sbatch|salloc|slurmstepd[\w-]*): ")
ATTEMPT = r"/var/lib/[^:]*/attempts/[^:]*"
NODE_LIST = re.compile(r"\bn\[([\d,-]+)\]")


def expand(text: str) -> str:
    def names(found: re.Match[str]) -> str:
        ranges = (part.split("-") for part in found[1].split(","))
        return ",".join(f"n{at}" for ends in ranges for at in range(int(ends[0]), int(ends[-1]) + 1))

    return NODE_LIST.sub(names, text)


def rename_nodes(text: str, node_list: str, script: str) -> str:
    """Any free node will do, so n1 to n4 count by their place in the job, unless the script names one."""
    if re.search(r"\bn[\d[]", script.replace("-n", "")) or not node_list:
        return text
    nodes = expand(node_list).split(",")
    return re.sub(r"\bn\d\b", lambda at: f"NODE{nodes.index(at[0])}" if at[0] in nodes else at[0], expand(text))


def rename_jobs(text: str, jobs: list[dict[str, str]]) -> str:
    """Ids count by the order of submission. The raw ids of an array's elements have no order, so they share a name."""
    first = {job["JobId"]: int(job.get("ArrayJobId", job["JobId"])) for job in jobs}
    order = sorted(set(first.values()))
    for number, submission in first.items():
        text = text.replace(number, f"JOB{order.index(submission)}")
    return text


def without_documented_differences(probe: dict[str, str], gpus: int) -> dict[str, str]:
    """These 6 differences are real. The manual has them, and every claim that rests on this test must name them."""
    kept = dict(probe)
    # A job has a temporary directory of its own, and finds Grey's commands first.
    kept["TMPDIR"] = re.sub(ATTEMPT, "/tmp", probe.get("TMPDIR", ""))
    kept["PATH"] = re.sub(f"{ATTEMPT}:", "", probe.get("PATH", ""))
    # CUDA sees all GPUs without the variable. In a step of an exclusive job, Slurm omits it and Grey lists them.
    kept.setdefault("CUDA_VISIBLE_DEVICES", ",".join(map(str, range(gpus))))
    # Tasks are not bound to cores.
    dropped = ["SLURM_CPU_BIND"]
    # A single task gets PMI only with --mpi, and mpirun's daemons need none.
    if probe.get("SLURM_STEP_NUM_TASKS") == "1" or "OMPI_COMM_WORLD_RANK" in probe:
        dropped += ["PMI_", "SLURM_MPI_TYPE"]
    # In a job of 1 node, srun is reached by loopback.
    if probe.get("SLURM_JOB_NUM_NODES") == "1":
        dropped += ["SLURM_LAUNCH_NODE_IPADDR"]
    return {name: value for name, value in kept.items() if not name.startswith(tuple(dropped))}


def probe_lines(probe: dict[str, str], script: str, gpus: int) -> list[str]:
    keys = ["SLURM_JOB_ID", "SLURM_ARRAY_TASK_ID", "SLURM_STEP_ID", "SLURM_PROCID", "OMPI_COMM_WORLD_RANK"]
    task = "/".join(probe.get(key, "-") for key in keys)
    found = []
    for name, value in without_documented_differences(probe, gpus).items():
        if not IGNORED_PATTERN.fullmatch(f"{name}={value}"):
            # CUDA takes a GPU's UUID as well as its index.
            shown = "*" if ANY_VALUE_PATTERN.fullmatch(name) else re.sub(r"GPU-[\d-]{35}(\d)", r"\1", value)
            if name == "SLURM_SUBMIT_HOST":
                # The node of the job that submitted this one was a free choice, too.
                shown = re.sub(r"^n\d$", "NODE", shown)
            found.append(f"task {task}: {name}={shown!r}")
    return rename_nodes("\n".join(found), probe.get("SLURM_JOB_NODELIST", ""), script).splitlines()


def lines(seen: Observation, gpus: int) -> list[str]:
    node_lists = {job.get("NodeList", "") for job in seen.jobs}
    only_list = node_lists.pop() if len(seen.jobs) == 1 else ""
    facts = [f"job {job['JobId']}: " + " ".join(f"{key}={job.get(key)}" for key in JOB_FIELDS) for job in seen.jobs]
    for title, text in seen.files.items():
        # Tasks write at the same time, so the lines of a file have no order. Those of the case's output have.
        facts += [f"file {title}", *(f"file {title}: {line}" for line in text.splitlines() if not MESSAGE.match(line))]
    facts += [line for probe in seen.probes for line in probe_lines(probe, seen.script, gpus)]
    output, rest = (
        rename_jobs(rename_nodes(text, only_list, seen.script), seen.jobs).splitlines()
        for text in (seen.output, "\n".join(facts))
    )
    return output + [line if count == 1 else f"{line} ({count} times)" for line, count in sorted(Counter(rest).items())]
