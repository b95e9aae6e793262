#!/usr/bin/env bash
# The table of many runs against the table of their results, on a new local cluster: benches/runs.sh GREY [RUNS]
set -euo pipefail
# shellcheck source=benches/timing.sh
. "$(dirname "$0")/timing.sh"
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
runs=${2:-10000} rounds=${ROUNDS:-5}

mkdir project
cat >project/train.sh <<'EOF'
echo "{\"loss\": 0.$2$1, \"test\": {\"auc\": 0.$1$2, \"f1\": 0.5, \"recall\": 0.25}, \"epochs\": $1}" >metrics.json
EOF
env -C project "$grey" run --quiet --detach --cpu 250m --in train.sh --each "rate=1..$((runs / 10))" --each seed=1..10 \
  sh train.sh '{rate}' '{seed}' >/dev/null
"$grey" job wait --quiet j1 >/dev/null
for _ in $(seq "$rounds"); do
  seconds "$grey" job result j1 --csv >>result
  seconds "$grey" job compare j1 --sort loss >>table
  seconds "$grey" job compare j1 --sort loss --json >>json
  seconds "$grey" job compare j1 --sort loss --csv >>csv
done
[ "$(grep -c completed log)" = "$runs" ]
for form in table csv json; do
  row "compare as $form / job result --csv" "$form" result
done
