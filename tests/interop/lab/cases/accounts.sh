# Users: ada bob
# Prints: physics
for account in Proj_A.1 physics; do
  job -A $account 'echo $SLURM_JOB_ACCOUNT; id -un; squeue -h -j $SLURM_JOB_ID -o %a'
done
