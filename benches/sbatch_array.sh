#!/usr/bin/env bash
# An array of empty Slurm jobs with two builds of `grey`, run in turn: benches/sbatch_array.sh OLD NEW [PAIRS] [ELEMENTS]
set -euo pipefail
# shellcheck source=benches/timing.sh
. "$(dirname "$0")/timing.sh"
new=$(realpath "$2") pairs=${3:-5} elements=${4:-1000}
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
old=$grey

measure() { # NAME BINARY
  grey=$2 GREY_DATA=$folder/$1/data
  "$grey" -q slurm install "$1/bin"
  seconds "$1/bin/sbatch" --wait -o /dev/null --wrap true >/dev/null
  seconds "$1/bin/sbatch" --wait -o /dev/null --array "1-$elements" --wrap true >>"$1/times"
  "$grey" down --quiet
}
for _ in $(seq "$pairs"); do
  measure old "$old"
  measure new "$new"
done
row "the rate of the new build, against the old" old/times new/times
