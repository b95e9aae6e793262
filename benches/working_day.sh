#!/usr/bin/env bash
# A large project through a new local cluster, as ratios to plain tools on the same disk: benches/working_day.sh GREY [FILES]
set -euo pipefail
# shellcheck source=benches/timing.sh
. "$(dirname "$0")/timing.sh"
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
files=${2:-20000} rounds=${ROUNDS:-3} tasks=20

# Ext4 is slow to create files where it has just removed many, so nothing is removed before the end.
time_to() { # FILE COMMAND...
  sync
  (cd "$folder" && seconds env -C "$project" "${@:2}" >>"$1")
}
write_files="for n in \$(seq $((files / 100))); do
  mkdir -p results/\$n; head -c 800000 /dev/urandom | split -b 8000 - results/\$n/
done"

"$grey" run --quiet -- true
for round in $(seq "$rounds"); do
  project=$folder/project$round
  mkdir "$project"
  (cd "$project" && git init -q && sh -c "$write_files" && mv results data && "$grey" init --quiet </dev/null >/dev/null)
  time_to first_rsync rsync -a . "../copy$round"
  time_to first "$grey" run true
  for edit in 1 2 3; do
    echo "$edit" >>"$project/data/1/aa"
    time_to edit_rsync rsync -a . "../copy$round"
    time_to edit "$grey" run true
  done

  # The first array also fills the worker's other slots.
  echo "version = 2
task = [{ count = $tasks, command = ['true'] }]" >"$project/array.toml"
  time_to first_array "$grey" submit --wait array.toml
  time_to array "$grey" submit --wait array.toml

  project=$folder/outputs$round
  mkdir "$project"
  (cd "$project" && git init -q && "$grey" init --quiet </dev/null >/dev/null)
  # The task makes its files with the plain command, so the ratio is at least 1.
  time_to outputs_cp cp -r "../project$round/data" "../plain$round"
  time_to outputs "$grey" run --output-limit 100GiB cp -r "$folder/project$round/data" results
  diff -r "plain$round" "$project/results"
done
for name in first_array array; do awk "{ print \$1 / $tasks }" $name >"each_$name"; done
row "the first run, against rsync -a" first first_rsync
row "a run after 1 edit" edit edit_rsync
row "each task of a first array of $tasks" each_first_array edit_rsync
row "each task of a further array" each_array edit_rsync
row "$files output files, against cp -r" outputs outputs_cp
