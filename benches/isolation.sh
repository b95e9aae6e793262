#!/usr/bin/env bash
# The rate of `true` tasks at each isolation level, as a share of the rates of `xargs -P` and of `pid-namespace`.
# It needs root: benches/isolation.sh GREY [ROUNDS] [TASKS]
set -euo pipefail
# shellcheck source=benches/timing.sh
. "$(dirname "$0")/timing.sh"
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
rounds=${2:-6} tasks=${3:-2000} levels=(pid-namespace limits full)

rate() { # COMMAND...
  local begun=${EPOCHREALTIME/./}
  "$@" >log 2>&1 || { cat log >&2; exit 1; }
  echo $((tasks * 1000000 / (${EPOCHREALTIME/./} - begun)))
}

"$grey" run --quiet -- true
for ((round = 0; round < rounds; round++)); do
  seq "$tasks" | rate xargs -P "$(nproc)" -n 1 /bin/true >>xargs.rates
  for level in "${levels[@]}"; do
    echo "version = 1
task = [{ count = $tasks, command = ['true'], cpu = '1000m', constraints.sandbox = '$level' }]" >job.toml
    rate "$grey" submit job.toml --wait >>"$level.rates"
  done
done
for name in xargs "${levels[@]}"; do
  own=$(median "$name.rates")
  printf '%-14s %5d/s %4d %% of xargs %4d %% of pid-namespace\n' "$name" "$own" \
    $((100 * own / $(median xargs.rates))) $((100 * own / $(median pid-namespace.rates)))
done
