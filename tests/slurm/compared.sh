# Runs on Slurm and on Grey, and must print the same. Ids differ, so `show` replaces them.
show() { sed -E "s/(^|job |JOB )$id(\b|_)/\1ID\2/"; }
state() { squeue -h -t all -j "$1" -o %T; }
ended() { [ -z "$(squeue -h -j "$1")" ]; }
export SBATCH_PARTITION=batch SBATCH_MEM_PER_NODE=100 MARK='a b' OTHER=1
mkdir -p work/below && cd work

cat >job.sh <<'END'
#!/bin/bash
#SBATCH -J 'my job' -n2 # comment
#SBATCH --cpus-per-task 1 --time=1:30
#SBATCH --out=%x-%j.log -e errors
echo "$* $MARK ${PWD##*/} ${SLURM_SUBMIT_DIR##*/} $(umask)"
for name in JOB_NAME NTASKS NNODES JOB_NUM_NODES CPUS_PER_TASK CPUS_ON_NODE TASKS_PER_NODE JOB_CPUS_PER_NODE \
  MEM_PER_NODE JOB_PARTITION PROCID NODEID RESTART_COUNT ARRAY_TASK_ID; do echo "$name=$(printenv SLURM_$name)"; done
echo "unset: $RANK$OPENBLAS_NUM_THREADS"
#SBATCH --ignored
srun -l sh -c 'echo $SLURM_PROCID $SLURM_LOCALID $SLURM_NTASKS $SLURM_STEP_ID' | sort
echo piped | srun cat
srun -o 'task-%s-%2t' printenv SLURM_PROCID; grep . task-*
srun sh -c 'exit $((SLURM_PROCID + 4))' 2>/dev/null; echo "srun $?"
srun -n1 sh -c 'kill -9 $$' 2>/dev/null; echo "srun $?"
srun -n3 true 2>/dev/null; echo "srun $?"
srun -n1 ./missing 2>/dev/null; echo "srun $?"
echo warning >&2
exit 3
END
said=$(umask 027; sbatch --wait -D below job.sh -x 'y z') || echo "sbatch $?"
id=${said##* }
show <<<"$said"
cat "below/my job-$id.log"
# On a busy machine, Slurm's `srun` can find that the step before it still holds its CPUs, and says that it waits.
grep -vE '^srun: (Job [0-9]+ step creation (temporarily|still) disabled|Step created for job)' below/errors
# `sbatch --wait` can return while the job is still completing.
await ended "$id"
squeue -t all -j "$id" -o '%i|%j|%t|%T|%r|%l|%D|%C|%m|%P|%k|%K' | show
scontrol show job "$id" | grep -oE '(JobState|ExitCode|TimeLimit|NumCPUs|NumTasks|StdOut|StdErr)=.*' | cut -d' ' -f1 | sed "s|$PWD||"

first=$(sbatch --parsable -o first --wrap 'trap "echo signalled; exit 1" USR1; touch runs; sleep 600 & wait')
id=$(sbatch --parsable -a 1-3,7%2 -t 1-2 -d "afterany:$first" --export=MARK,NEW=2 --comment=note --wrap \
  'echo $SLURM_ARRAY_TASK_ID of $SLURM_ARRAY_TASK_COUNT, $SLURM_ARRAY_TASK_MIN-$SLURM_ARRAY_TASK_MAX: $MARK $NEW $OTHER')
await test -e runs
await eval '[ "$(state $first)" = RUNNING ] && squeue -j $id | grep -q Dependency'
squeue -j "$id" | sed -E 's/^ +//' | show
squeue -h -r -j "$id" -S i -o '%i %.4K %4t|%l %k' | show
squeue -j "$id" -O 'StateCompact:4,Name:.6|,Partition'
sinfo -p batch -o '%R %a %D'
scancel "${id}_2"
cleanup=$(sbatch --parsable -d "afternotok:$first" -o cleanup --wrap 'echo cleaned; kill -9 $$')
scancel --batch --signal=USR1 "$first"
await ended "$id"
await ended "$cleanup"
grep . slurm-"$id"_*.out first cleanup | sed "s/-${id}_/-ID_/"
scontrol show job "$cleanup" | grep -oE '(JobState|ExitCode)=[^ ]*'

id=$(sbatch --parsable -o cancelled --wrap 'touch started; exec sleep 600')
await test -e started
scancel --name=wrap --user="$(id -un)"
await eval '[ "$(state $id)" = CANCELLED ] && grep -q CANCELLED cancelled'
grep -o '\*\*\* JOB.*' cancelled | sed -E 's/ON .* CANC/CANC/; s/AT [0-9T:-]+/AT/' | show

echo input | srun -p batch --mem=100 sh -c 'cat; exit 7' || echo "srun $?"
scontrol show hostnames 'a[08-10],b'
squeue -j 999999 2>&1 | grep -o 'Invalid job id specified'
for wrong in '-p none' '-c 4096' '-t soon' --unknown; do
  sbatch $wrong --wrap true || echo "refused $wrong"
done
echo true | sbatch || echo "refused without #!"
