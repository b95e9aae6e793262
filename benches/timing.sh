# shellcheck shell=bash
# For benchmarks to source: times commands, and prints ratios of medians.
seconds() { # COMMAND...
  local begun=$EPOCHREALTIME
  "$@" >log 2>&1 || { cat log >&2; return 1; }
  awk "BEGIN { print $EPOCHREALTIME - $begun }"
}
median() { sort -g "$1" | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'; }
row() { # NAME FILE BASE_FILE
  awk "BEGIN { a = $(median "$2"); b = $(median "$3"); printf \"%-44s %.3f s / %.3f s = %.3f\\n\", \"$1\", a, b, a / b }"
}
