#!/usr/bin/env bash
# Slurm's commands on Grey, beside Debian's Slurm with the same CPUs: benches/slurm.sh GREY_BINARY
set -euo pipefail
grey=$(realpath "$1") work=$(mktemp -d) daemons=()
cd "$work"
unset GREY_ADDR GREY_CONTEXT
export GREY_DATA=$work/grey SLURM_CONF=$work/slurm.conf
trap 'kill "${daemons[@]}"; "$grey" -q down; wait; rm -r "$work"' EXIT
cat >slurm.conf <<END
ClusterName=bench
SlurmctldHost=$(hostname -s)(127.0.0.1)
SlurmctldPort=16817
SlurmdPort=16818
CommunicationParameters=NoInAddrAny,NoCtldInAddrAny
SlurmUser=$(id -un)
SlurmdUser=$(id -un)
AuthType=auth/none
CredType=cred/none
ProctrackType=proctrack/linuxproc
MailProg=/bin/true
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
# By default, Slurm starts batch jobs only every 3 s.
SchedulerParameters=batch_sched_delay=0
SlurmdParameters=config_overrides
StateSaveLocation=$work
SlurmdSpoolDir=$work
SlurmctldPidFile=$work/slurmctld.pid
SlurmdPidFile=$work/slurmd.pid
NodeName=$(hostname -s) NodeAddr=127.0.0.1 CPUs=$(nproc)
PartitionName=batch Nodes=ALL Default=YES State=UP
END
for daemon in slurmctld slurmd; do
  "/usr/sbin/$daemon" -D 2>"$daemon.log" &
  daemons+=($!)
done
"$grey" -q slurm install bin

# The median of so many runs of a command, in milliseconds.
median() {
  local runs=$1 start
  shift
  for _ in $(seq "$runs"); do
    start=${EPOCHREALTIME/./}
    "$@" >/dev/null || exit
    echo $(((${EPOCHREALTIME/./} - start) / 1000))
  done | sort -n | sed -n "$((runs / 2 + 1))p"
}
compare() {
  local runs=$1 ours theirs
  shift
  ours=$(median "$runs" bin/sbatch "$@")
  theirs=$(median "$runs" /usr/bin/sbatch "$@")
  echo "sbatch $*: Grey $ours ms, Slurm $theirs ms, $((theirs / ours)) times as fast"
}
compare 11 --wait --wrap true
compare 1 --wait --array "1-${ELEMENTS:-1000}" --wrap true

bin/sbatch -Q --exclusive --wrap 'sleep 7200'
array=$(bin/sbatch --parsable --array 1-100000 --wrap true)
echo "squeue -r with an array of 100,000: $(median 5 bin/squeue -r) ms"
bin/scancel "$array"
seq "${JOBS:-100000}" | xargs -P 8 -I{} bin/sbatch -Q -J job-{} --wrap true
echo "squeue with $(bin/squeue -h -t PD | wc -l) waiting jobs: $(median 5 bin/squeue) ms"
