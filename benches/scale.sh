#!/usr/bin/env bash
# Time, memory and disk space of a local cluster with millions of tasks: benches/scale.sh GREY
set -euo pipefail
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"

milliseconds() { # COMMAND...
  local begun=${EPOCHREALTIME/./}
  "$@" >log 2>&1 || { cat log >&2; return 1; }
  echo $(((${EPOCHREALTIME/./} - begun) / 1000))
}
submit() { curl --silent --show-error --fail --unix-socket "$GREY_DATA/grey.sock" http://localhost/v1/tasks "$@"; }
array() { submit -d '{"executor":"noop","count":1000000}' && "$grey" job wait "j$1"; }
memory_kib() { awk '/VmRSS/ { print $2 }' "/proc/$(cat "$GREY_DATA/lock")/status"; }
new_cluster() {
  "$grey" down --quiet || true
  rm -rf "$GREY_DATA"
  milliseconds "$grey" cluster status
}

echo "first command of a new cluster: $(new_cluster) ms"
for job in 1 2 3 4; do echo "an array of 1,000,000 noop tasks: $(milliseconds array $job) ms"; done
echo "memory after them: $(($(memory_kib) / 1024)) MiB"

new_cluster >/dev/null
milliseconds array 1 >/dev/null
echo "disk space of 1,000,000 ended tasks: $(du -sm "$GREY_DATA" | cut -f1) MiB"
before_kib=$(memory_kib)
# Each task takes all CPUs, so all but the first one wait.
for _ in {1..10}; do
  seq 10000 | sed 's/.*/{"command": ["sleep", "9999&"], "name": "x&", "cpu_millicores": '"$(nproc)"'000}/' |
    submit -H 'content-type: application/x-ndjson' --data-binary @- >/dev/null
done
echo "memory of a pending task: $((($(memory_kib) - before_kib) * 1024 / 100000)) bytes"
kill -9 "$(cat "$GREY_DATA/lock")"
echo "start after kill -9 with all of them: $(milliseconds "$grey" cluster status) ms"
