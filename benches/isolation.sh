#!/usr/bin/env bash
# The rate of `true` tasks at each isolation level, as a share of that at `pid-namespace`. It needs root:
# benches/isolation.sh GREY [ROUNDS] [TASKS]
set -euo pipefail
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
rounds=${2:-6} tasks=${3:-2000} levels=(pid-namespace limits full)

"$grey" run --quiet -- true
for ((round = 0; round < rounds; round++)); do
  for level in "${levels[@]}"; do
    echo "version = 1
task = [{ count = $tasks, command = ['true'], constraints.sandbox = '$level' }]" >job.toml
    begun=${EPOCHREALTIME/./}
    "$grey" submit job.toml --wait >log 2>&1 || { cat log >&2; exit 1; }
    echo $((tasks * 1000000 / (${EPOCHREALTIME/./} - begun))) >>"$level"
  done
done
median() { sort -n "$1" | sed -n "$(((rounds + 1) / 2))p"; }
for level in "${levels[@]}"; do
  printf '%-14s %5d/s %4d %%\n' "$level" "$(median "$level")" $((100 * $(median "$level") / $(median pid-namespace)))
done
