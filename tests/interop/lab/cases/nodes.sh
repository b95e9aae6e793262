# Nodes are machines, and each has one name.
# Prints: n[1-4]
job -N4 'echo $SLURM_JOB_NODELIST; scontrol show hostnames; srun -l hostname | sort; srun -N1 -w $(hostname) hostname'
job -N2 'srun hostname | sort -u | wc -l'
job -w 'n[2-3]' --ntasks-per-node=2 'probe; srun probe | sort'
job -x 'n[1-2],n4' hostname
job -N2 -w n4 -x n1,n2 'srun hostname | sort'
job -N3 -C 'intel|amd' 'srun hostname | sort'
job -C amd hostname
job -w n9 hostname
