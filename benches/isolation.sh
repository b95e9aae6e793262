#!/usr/bin/env bash
# The rate of `true` tasks at each isolation level and of separated ones, as a share of the rates of `xargs -P` and of
# `pid-namespace`. It needs jq, and root for the levels `limits` and `full`: benches/isolation.sh GREY [ROUNDS] [TASKS]
set -euo pipefail
# shellcheck source=benches/timing.sh
. "$(dirname "$0")/timing.sh"
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
rounds=${2:-6} tasks=${3:-2000} levels=(pid-namespace)
[ "$(id -u)" != 0 ] || levels+=(limits full)

rate() { # COMMAND...
  local begun=${EPOCHREALTIME/./}
  "$@" >log 2>&1 || { cat log >&2; exit 1; }
  echo $((tasks * 1000000 / (${EPOCHREALTIME/./} - begun)))
}

# Tasks are separated only for a token, and only a TCP port takes tokens.
"$grey" dev --listen 127.0.0.1:0 --json >dev.json &
until [ -s dev.json ]; do kill -0 $!; sleep 0.1; done
address=$(jq -r .address dev.json)
token=$("$grey" token create stranger --role submitter --tenant default --json | jq -r .token)

write_job() { # LEVEL
  echo "version = 1
task = [{ count = $tasks, command = ['true'], cpu = '1000m', constraints.sandbox = '$1' }]" >job.toml
}

for ((round = 0; round < rounds; round++)); do
  seq "$tasks" | rate xargs -P "$(nproc)" -n 1 /bin/true >>xargs.rates
  for level in "${levels[@]}"; do
    write_job "$level"
    rate "$grey" submit job.toml --wait >>"$level.rates"
  done
  write_job pid-namespace
  GREY_TOKEN=$token rate "$grey" --addr "$address" submit job.toml --wait >>separated.rates
done
for name in xargs "${levels[@]}" separated; do
  own=$(median "$name.rates")
  printf '%-14s %5d/s %4d %% of xargs %4d %% of pid-namespace\n' "$name" "$own" \
    $((100 * own / $(median xargs.rates))) $((100 * own / $(median pid-namespace.rates)))
done
