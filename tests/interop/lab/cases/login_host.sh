# Tools such as Toil hide variables from sbatch. Its jobs must still reach the cluster.
# Prints: n2
env -i PATH="$PATH" sbatch --wait -w n2 -o bare --wrap hostname
XDG_DATA_HOME=$PWD/data sbatch --wait -w n2 -o moved --wrap hostname
cat bare moved
