# Prints: refused
sinfo -h -o '%P %D %N' | sort
# Where Slurm has no limit, Grey has one of 30 days.
sinfo -h -p short,long -o '%P %l' | sort
for partition in short long; do
  job -p $partition -w n3 'echo $SLURM_JOB_PARTITION $(hostname); squeue -h -j $SLURM_JOB_ID -o %l'
done
job -p long -N2 'srun hostname | sort'
job -p shrot true
job -p short -t 31 true
job -p short -w n4 true
