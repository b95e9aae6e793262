# Users: bob
# Prints: sum 10 of 4 ranks on 2 hosts
# Prints: sum 6 of 3 ranks on 2 hosts
# Prints: sum 3 of 2 ranks on 2 hosts
build-sum mpich
job -N2 --ntasks-per-node=2 'srun ~/sum-mpich; srun --mpi=pmi2 -n3 ~/sum-mpich; srun ~/sum-mpich abort || echo aborted'
srun -N2 ~/sum-mpich
