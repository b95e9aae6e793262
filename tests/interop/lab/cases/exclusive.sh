# Prints: 8
job -N1 --exclusive 'probe; mpirun.mpich hostname | wc -l'
# A known difference: this step sees all GPUs on both, but Slurm leaves the variable unset and Grey lists them.
job -N2 --exclusive 'probe; srun env -u CUDA_VISIBLE_DEVICES probe | sort'
job -N2 --exclusive -c2 probe
