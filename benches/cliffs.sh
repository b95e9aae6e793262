#!/usr/bin/env bash
# The time just below each limit at which Grey changes its method, against the time just above it, through 3 servers and
# a worker on this machine. A ratio far from 1 is a cliff. Each run has new data. PATTERN selects rows by their names.
# benches/cliffs.sh GREY [RUNS] [PATTERN] [FIRST_PORT]
# shellcheck disable=SC2016,SC2317,SC2329 # Tasks expand their own variables, and `cliff` calls the cases.
set -euo pipefail
runs=${2:-5} pattern=${3:-.} port=${4:-7700} here=$(dirname "$(realpath "$0")")
# shellcheck source=benches/timing.sh
. "$here/timing.sh"
# shellcheck source=benches/three_servers.sh
. "$here/three_servers.sh"
kib=1024 mib=1048576

fresh() { mktemp -d case.XXXXXX; }
writer() { echo "head -c $(($1 * $2)) /dev/urandom | split -a 4 -b $2 - \$GREY_OUT/f"; } # FILES BYTES
run() { seconds "$grey" run --quiet --output-limit 1GiB "$@"; }
submit() { # TASK...
  { echo 'version = 1'; printf '[[task]]\n%b\n' "$@"; } >job.toml
  seconds "$grey" submit --quiet --wait job.toml
}

# Each case takes a count and a size, and prints seconds.
outputs() { run --out 'f*' --results "$(fresh)" -- sh -c "$(writer "$@")"; }
sent() { # OPTION FILES BYTES
  local files
  files=$(fresh)
  GREY_OUT=$files sh -c "$(writer "$2" "$3")"
  sync -f .
  run "$1" "$files" -- true
}
inputs() { sent --in "$@"; }
project() { sent --project "$@"; }
known_inputs() {
  local files
  files=$(fresh)
  GREY_OUT=$files sh -c "$(writer "$@")"
  run --in "$files" -- true >/dev/null
  run --in "$files" -- true
}
logs() { submit "count = $1\ncommand = ['head', '-c', '$2', '/dev/urandom']"; }
reports() { submit "count = 50\ncommand = ['sh', '-c', '$(writer "$@")']\noutputs = ['f*']"; }
gathered() {
  submit "name = 'a'\ncount = 16\ncommand = ['sh', '-c', '$(writer $(($1 / 16)) "$2")\$GREY_INDEX-']\noutputs = ['f*']" \
    "inputs = [{ from = 'a' }]\ncommand = ['true']"
}

# The last server copies files after their task has finished, which must not count for the next run.
settle() {
  local before now=
  until [ "${before-none}" = "$now" ]; do
    before=$now
    sleep 0.1
    now=$(stat -c %y s?/blobs/incoming)
  done
  sync -f .
}
cliff() { # NAME CASE COUNT_BELOW BYTES_BELOW COUNT_ABOVE BYTES_ABOVE
  [[ $1 =~ $pattern ]] || return 0
  rm -f below above
  for _ in $(seq "$runs"); do
    settle
    "$2" "$3" "$4" >>below
    settle
    "$2" "$5" "$6" >>above
  done
  row "$1" below above
}

# A new store creates its folders first.
outputs 500 5000 >/dev/null
cliff "listed outputs: 1,000 / 1,100 of 8 kB" outputs 1000 8000 1100 8000
cliff "listed inputs: 1,000 / 1,100 of 8 kB" inputs 1000 8000 1100 8000
cliff "known inputs: 1,000 / 1,100 of 8 kB" known_inputs 1000 8000 1100 8000
cliff "gathered files: 8,192 / 8,208 of 100 B" gathered 8192 100 8208 100
cliff "inline logs: 200 tasks, at 4 KiB" logs 200 $((4 * kib)) 200 $((4 * kib + 1))
cliff "inline file: 50 tasks, at 4 KiB" reports 1 $((4 * kib)) 1 $((4 * kib + 1))
cliff "inline files: 50 tasks, at 64 KiB together" reports 16 $((4 * kib)) 17 $((4 * kib))
cliff "first batch: 7 / 8 outputs of 8 kB" outputs 7 8000 8 8000
cliff "second batch: 128 / 129 outputs of 8 kB" outputs 128 8000 129 8000
cliff "batched outputs: 64 at 256 KiB" outputs 64 $((256 * kib)) 64 $((256 * kib + 1))
cliff "batched inputs: 64 at 256 KiB" inputs 64 $((256 * kib)) 64 $((256 * kib + 1))
cliff "packed files: 32 of a project at 512 KiB" project 32 $((512 * kib - 1)) 32 $((512 * kib))
cliff "stripes: 32 inputs at 512 KiB" inputs 32 $((512 * kib)) 32 $((512 * kib + 1))
cliff "resumable uploads: 32 outputs at 512 KiB" outputs 32 $((512 * kib)) 32 $((512 * kib + 1))
cliff "early forwarding: 4 inputs at 4 MiB" inputs 4 $((4 * mib - 1)) 4 $((4 * mib + 1))
cliff "overlay: a known input at 32 MiB" known_inputs 1 $((32 * mib - 1)) 1 $((32 * mib))
cliff "parts: an input at 64 MiB" inputs 1 $((64 * mib)) 1 $((64 * mib + 1))
# Only the uploads of a tenant are charged.
"$grey" tenant create --quiet bench >/dev/null
GREY_TOKEN=$("$grey" token create --quiet bench --role submitter -t bench)
cliff "reservations: 16 inputs at 1 MiB" inputs 16 $mib 16 $((mib + 1))
