#!/usr/bin/env bash
# The result cache, bundles, and arrays that follow by item, each on a new local cluster: benches/pipelines.sh GREY
set -euo pipefail
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"

seconds() { # ARGUMENTS OF GREY...
  local begun=$EPOCHREALTIME
  "$grey" "$@" >log 2>&1 || { cat log >&2; return 1; }
  awk "BEGIN { print $EPOCHREALTIME - $begun }"
}
row() { # NAME FORMAT EXPRESSION
  awk "BEGIN { printf \"%-44s $2\\n\", \"$1\", $3 }"
}
hits() { grep -o '[0-9]* of [0-9]* task' log || echo none; }
new_cluster() {
  "$grey" down --quiet || true
  rm -rf "$GREY_DATA"
  "$grey" cluster status >/dev/null 2>&1
}

new_cluster
seq 5000000 >numbers
echo 'split -n l/50 numbers "$GREY_OUT/"' >split.sh
echo 'factor <"$1" | awk "NF == 2" | wc -l >"$GREY_OUT/$1"' >count.sh
echo 'cat in/* | awk "{ n += \$1 } END { print n }"' >merge.sh
cat >job.toml <<'EOF'
version = 1
cache = true
task = [
  { name = "split", inputs = ["split.sh", "numbers"], command = ["sh", "split.sh"], outputs = ["*"] },
  { name = "count", each = { from = "split" }, inputs = ["count.sh"], command = ["sh", "count.sh", "{}"], outputs = ["*"] },
  { name = "merge", inputs = ["merge.sh", { from = "count", to = "in" }], command = ["sh", "merge.sh"] },
]
EOF
first=$(seconds submit job.toml --wait)
again=$(seconds submit job.toml --wait)
row "52 tasks, first and unchanged" "%.2f s, %.3f s: 1/%.0f; hits: $(hits)" "$first, $again, $first / $again"
echo '# changed' >>merge.sh
changed=$(seconds submit job.toml --wait)
row "with a changed last script" "%.3f s; hits: $(hits)" "$changed"

new_cluster
tasks=${TASKS:-100000}
echo "version = 1
task = [{ cache = true, each = { range = '1..$tasks' }, command = ['true'], cpu = '500m' }]" >job.toml
first=$(seconds submit job.toml --wait)
again=$(seconds submit job.toml --wait)
row "an array of $tasks, first and cached" "%.0f/s, %.0f/s; hits: $(hits)" "$tasks / $first, $tasks / $again"
for job in j1 j2; do
  written=$(seconds job proof $job --bundle bundle --commands)
  checked=$(seconds verify bundle --task-file job.toml)
  row "the bundle of $job" "%.0f bytes a task; written %.0f/s, verified %.0f/s" \
    "$(stat -c %s bundle) / $tasks, $tasks / $written, $tasks / $checked"
done

echo "version = 1
[[task]]
name = 'a'
executor = 'noop'
each = { range = '1..1000000' }" >job.toml
for name in "one array of 1,000,000" "two, chained by item"; do
  new_cluster
  took=$(seconds submit job.toml --wait)
  peak_kib=$(awk '/VmHWM/ { print $2 }' "/proc/$(cat "$GREY_DATA/lock")/status")
  row "$name" "%.1f s, peak memory %.0f MiB" "$took, $peak_kib / 1024"
  printf "[[task]]\nexecutor = 'noop'\neach = { after = 'a' }\n" >>job.toml
done
