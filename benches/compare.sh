#!/usr/bin/env bash
# Throughput of two builds of `grey`, run in turn on this machine: benches/compare.sh OLD NEW [PAIRS] [TASKS] [PROCESSES]
set -euo pipefail
old=$1 new=$2 pairs=${3:-10} tasks=${4:-50000} processes=${5:-1000}
# A caller that needs the figure of each run names a directory.
if [ -n "${GREY_BENCH_RUNS:-}" ]; then
  runs=$GREY_BENCH_RUNS
  rm -rf "$runs"
  mkdir -p "$runs"
else
  runs=$(mktemp -d)
  trap 'rm -rf "$runs"' EXIT
fi
unset GREY_ADDR GREY_CONTEXT GREY_TOKEN GREY_CA
measure() { # NAME BINARY
  "$2" bench --quiet --json --only throughput --tasks "$tasks" >"$runs/json"
  "$2" bench --quiet --json --only processes --processes "$processes" >>"$runs/json"
  # One figure each, in the order of the report: equal, different, processes.
  grep -o '"tasks_per_s": *[0-9]*' "$runs/json" | grep -o '[0-9]*$' >"$runs/figures"
  for kind in equal different processes; do
    read -r figure
    echo "$figure" >>"$runs/$kind.$1"
  done <"$runs/figures"
}
median() { sort -n "$1" | sed -n "$(((pairs + 1) / 2))p"; }
for ((pair = 1; pair <= pairs; pair++)); do
  # The order changes each time, so that neither always follows the other.
  if ((pair % 2)); then measure old "$old"; measure new "$new"; else measure new "$new"; measure old "$old"; fi
done
for kind in equal different processes; do
  before=$(median "$runs/$kind.old") after=$(median "$runs/$kind.new")
  printf '%-10s %8d/s  %8d/s  %d.%02d times  (new: %d-%d)\n' "$kind" "$before" "$after" \
    $((after / before)) $((after * 100 / before % 100)) \
    "$(sort -n "$runs/$kind.new" | head -1)" "$(sort -n "$runs/$kind.new" | tail -1)"
done
