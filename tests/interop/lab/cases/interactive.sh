# Prints: salloc 3
# Prints: typed 42 on n2 as ada
# The host of the command is left out: Grey runs it on the first node, and says so.
salloc -w 'n[1-2]' sh -c 'echo $SLURM_JOB_NODELIST $SLURM_NNODES; srun hostname | sort; exit 3'
echo "salloc $?"
{
  await test -e ready
  echo 'test -t 0 && echo typed $((6 * 7)) on $(hostname) as $(id -un) >typed; exit 5'
  await test -e finished
} | {
  script -qec "srun -w n2 --pty sh -c 'touch ready; exec sh'" /dev/null >&2
  echo "srun $?"
  touch ready finished
}
cat typed
