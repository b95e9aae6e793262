# Prints: mpich: sum 10 of 4 ranks on 2 hosts
# Prints: openmpi: sum 10 of 4 ranks on 2 hosts
for library in mpich openmpi; do
  build-sum $library
  job -N2 --ntasks-per-node=2 "mpirun.$library ~/sum-$library" | sed "s/^/$library: /"
done
