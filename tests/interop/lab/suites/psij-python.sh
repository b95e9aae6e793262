# PSI/J's whole suite with all 4 launchers. The checkout is at the tag 0.9.11.
# Packages: psij-python==0.9.11 pytest==8.4.1 pytest-timeout==2.4.0 requests==2.32.4 filelock==3.18.0
# Packages: pytest-xdist==3.8.0
cp -r /run/lab/checkout/tests .
mkdir .psij
export PYTHONPATH=$PWD/tests/plugins1:$PWD/tests/plugins2
# The tests mostly wait for the next poll of the queue. All processes must list them in the same order.
PYTHONHASHSEED=0 python -m pytest -n6 -q -rsf --tb=short --show-capture=no tests \
  --executors slurm:single,slurm:multiple,slurm:srun,slurm:mpirun | tee report
grep -q '^112 passed, 6 skipped' report
