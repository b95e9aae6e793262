"""Debian's Slurm on the hosts of a lab, without its accounting database."""

from hosts import FIRST_JOB, INSIDE, USERS, Hosts, Site, wait_until

SETTINGS = f"""\
ClusterName=lab
SlurmctldHost=login
SlurmUser=root
AuthType=auth/none
CredType=cred/none
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=pmi2
MailProg=/bin/true
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
FirstJobId={FIRST_JOB}
EnforcePartLimits=ALL
SchedulerParameters=batch_sched_delay=0,sched_interval=1
SlurmdParameters=config_overrides
ReturnToService=2
MinJobAge=7200
MaxArraySize=1000001
MessageTimeout=60
GetEnvTimeout=30
StateSaveLocation={INSIDE}/hosts/login
SlurmdSpoolDir={INSIDE}/hosts/%n/spool
SlurmdPidFile=/run/slurmd-%n.pid
"""


def start(hosts: Hosts, site: Site) -> None:
    text = f"{SETTINGS}GresTypes={','.join(['gpu', *site.devices])}\n"
    text += f"DefMemPerCPU={site.default_memory_mib}\n" if site.default_memory_mib else ""
    for node in site.nodes:
        text += f"NodeName={node} Sockets=1 CoresPerSocket={site.cpus} ThreadsPerCore=1 RealMemory={site.memory_mib}"
        if node not in site.nodes_without_gpus:
            text += f" Gres=gpu:{site.gpu_type}:{site.gpus}"
            text += "".join(f",{kind}:{n}" for kind, n in site.devices.items())
        text += f" Features={','.join(site.features_of(node))}\n" if site.features_of(node) else "\n"
    for at, (name, partition) in enumerate(site.partitions.items()):
        text += f"PartitionName={name} Nodes={','.join(partition.get('nodes', site.nodes))}"
        text += f" MaxTime={partition.get('minutes', 'INFINITE')} Default={'NO' if at else 'YES'}\n"
    hosts.write("slurm/slurm.conf", text)
    # Slurm uses no cgroups here, but its plugin for version 2 does not load without systemd.
    hosts.write("slurm/cgroup.conf", "CgroupPlugin=cgroup/v1\n")
    with_gpus = ",".join(node for node in site.nodes if node not in site.nodes_without_gpus)
    gpus = f"NodeName={with_gpus} Name=gpu Type={site.gpu_type} File=/run/gpu[0-{site.gpus - 1}] Flags=nvidia_gpu_env\n"
    hosts.write("slurm/gres.conf", gpus + "".join(f"Name={kind} Count={n}\n" for kind, n in site.devices.items()))
    devices = f"for n in $(seq 0 {site.gpus - 1}); do mknod /run/gpu$n c 1 3; done"
    hosts.run("root", "sh", "-ec", f"cp -r slurm /etc; {devices}")
    hosts.daemon("login", "slurmctld", "-D")
    for node in site.nodes:
        hosts.daemon(node, "slurmd", "-D", "-N", node)
    wait_until("all nodes are idle", lambda: hosts.attempt("root", "sinfo", "-ho", "%t").stdout == "idle\n")
    for name in site.reservations:
        terms = ["StartTime=now", "Duration=infinite", "Nodes=ALL", f"Users={','.join(USERS)}"]
        hosts.run("root", "scontrol", "create", "reservation", f"ReservationName={name}", *terms)
