# Prints: stopped early
job -n2 'srun --wait=1 sh -c "[ \$SLURM_PROCID = 0 ] && exit 3; sleep 100 && touch late" || echo stopped early'
job -n2 'srun -K sh -c "[ \$SLURM_PROCID = 0 ] && exit 3; sleep 100 && touch late" || echo killed'
job -n2 'echo line | srun -l --input=0 sh -c "[ \$SLURM_PROCID = 1 ] || cat"'
job -n2 'for option in -E -I --quit-on-interrupt --accel-bind=g --no-kill; do srun $option true; echo $option $?; done'
job -N2 'srun sh -c "exit \$((SLURM_PROCID + 4))"'
# A colon starts another component, which this job lacks.
job -n2 'srun -n1 echo a : -n1 echo b | grep -c : || true'
# Snakemake drops most of the job's variables before it calls srun.
job 'unset SLURM_JOB_{PARTITION,USER,UID}; srun printenv SLURM_JOB_{PARTITION,USER,UID}'
# Steps wait for each other's GPUs and memory.
twice='for _ in 1 2; do srun --exclusive -n1 $size sh -c "echo begins; sleep 2; echo ends" & done; wait'
job -N1 -n2 --mem=1000 --gres=gpu:2 "size=--mem=100; $twice"
job -N1 -n2 --mem=1000 "size=--mem=1000; $twice"
