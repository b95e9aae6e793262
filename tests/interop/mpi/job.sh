#!/bin/bash
# Starts `sum.c` in every way. The arguments are this directory, and the installations of MPICH 5 and Open MPI 5.
#SBATCH --nodes=2 --ntasks-per-node=2 --time=10 --output=log
set -eu
mpicc.mpich "$1/sum.c" -o mpich4
mpicc.openmpi "$1/sum.c" -o openmpi4
MPICH_CC=cc "$2/bin/mpicc" "$1/sum.c" -o mpich5 "-Wl,-rpath,$2/lib"
OMPI_CC=cc "$3/bin/mpicc" "$1/sum.c" -o openmpi5
# The hosts share a kernel, so UCX would try shared memory between them.
export UCX_TLS=tcp,self
export OMPI_MCA_pml=ob1 OMPI_MCA_hwloc_base_binding_policy=none

checks=0
sums() {
  said=$("$@") && [ "$(uniq <<<"$said")" = "sum 10, ${here:-2} on this node" ] || { echo "$*: $said"; exit 1; }
  checks=$((checks + 1))
}
fails() {
  ! said=$("${@:2}" 2>&1) && [[ $said = *"$1"* && $said != *'on this node'* ]] || { echo "$*: $said"; exit 1; }
  checks=$((checks + 1))
}

# Over TCP, Debian's MPICH often hangs in MPI_Finalize, also under Slurm. So it finishes only within 1 node here.
here=4 UCX_TLS=sysv,self sums srun -O -N1 -n4 ./mpich4
sums mpirun.mpich ./mpich5
sums "$2/bin/mpirun" ./mpich5
sums mpirun.openmpi ./openmpi4
sums "$3/bin/mpirun" ./openmpi5
sums srun ./mpich5
sums srun --mpi=pmi2 -m cyclic sh -c './mpich5 && ./mpich5'
for program in ./mpich4 ./mpich5; do
  fails 'aborted the MPI program' srun $program abort
  fails 'without MPI_Finalize' srun $program leave
done
for program in ./openmpi4 ./openmpi5; do
  fails 'with mpirun' srun $program
  fails 'with mpirun' srun sh -c "$program 2>/dev/null; true"
done
fails 'with mpirun' srun "$3/bin/python" -c 'from mpi4py import MPI'
echo "$checks checks hold"
