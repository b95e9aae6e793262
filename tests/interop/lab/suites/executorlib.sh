# The tests that executorlib's own CI runs on Slurm, with MPICH. The checkout is at the tag executorlib-1.10.2.
# Packages: executorlib==1.10.2 pysqa==0.4.4 h5py==3.16.0 mpi4py==4.1.2
cp -r /run/lab/checkout/tests/unit/executor .
# The wheel of mpi4py knows Debian's MPICH by another name.
mkdir lib
ln -s /usr/lib/*/libmpich.so.12 lib/libmpi.so.12
export LD_LIBRARY_PATH=$PWD/lib MPI4PY_MPIABI=mpich
python -m unittest -v executor/test_slurm_job.py executor/test_slurm_cluster.py 2>&1 | tee report
grep -q '^Ran 8 tests' report
grep -qx OK report
