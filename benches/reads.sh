#!/usr/bin/env bash
# The cost of watching a task, of confirming its hit, and of a pipeline that has nothing to do: benches/reads.sh GREY VENV
# The virtual environment needs scikit-learn and Snakemake.
set -euo pipefail
tools=$(realpath "$2")/bin
# shellcheck source=benches/timing.sh
. "$(dirname "$0")/timing.sh"
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
rounds=${ROUNDS:-7}

# The whole machine counts, so that the tracer and the worker do.
busy() { awk -v ticks="$(getconf CLK_TCK)" '$1 == "cpu" { printf "%.2f", ($2 + $3 + $4 + $7 + $8) / ticks }' /proc/stat; }
cpu_seconds() { # COMMAND...
  local begun
  begun=$(busy)
  seconds "$@" >>wall
  awk "BEGIN { print $(busy) - $begun }"
}

task=(-- "$tools/python" -c 'import sklearn.svm')
seconds "$grey" run "${task[@]}" >/dev/null
cpu_seconds "$grey" run --cache "${task[@]}" >first
for _ in $(seq "$rounds"); do
  cpu_seconds "$grey" run "${task[@]}" >>plain
  cpu_seconds "$grey" run --cache=refresh "${task[@]}" >>watched
  seconds "$grey" run --cache "${task[@]}" >>hit
  grep -q 'cache hit' log
done
row "CPU time, watched / plain" watched plain
row "the same for a worker's first task" first plain
row "a hit with $("$grey" task reads t2 --all | wc -l) paths / the task" hit wall

mkdir samples
seq 100000 | split -l 100 -a 3 - samples/
cat >job.toml <<'EOF'
version = 2
cache = true
[[task]]
name = "sorted"
each = { files = "samples/*" }
command = ["sort", "-r", "{}", "-o", "{/}"]
outputs = ["{/}"]
[[task]]
name = "top"
each = { from = "sorted" }
command = ["sh", "-c", 'head -n 1 "$GREY_ITEM" >"$GREY_OUT/$GREY_ITEM"']
outputs = ["*"]
[[task]]
name = "sum"
inputs = [{ from = "top", to = "in" }]
command = ["sh", "-c", "cat in/* >all"]
outputs = ["all"]
EOF
cat >Snakefile <<'EOF'
rule sum:
    input: expand("snake/top/{name}", name=sorted(glob_wildcards("samples/{name}").name))
    output: "snake/all"
    shell: "cat {input} >{output}"
rule top:
    input: "snake/sorted/{name}"
    output: "snake/top/{name}"
    shell: "head -n 1 {input} >{output}"
rule reverse:
    input: "samples/{name}"
    output: "snake/sorted/{name}"
    shell: "sort -r {input} -o {output}"
EOF
for run in cold again again again; do
  seconds "$grey" submit job.toml --wait --results results >>"grey-$run"
  seconds "$tools/snakemake" --cores all --scheduler greedy >>"snakemake-$run"
done
cmp results/sum/all snake/all
row "3 stages over 1,000 files, Grey / Snakemake" grey-cold snakemake-cold
row "the same with nothing to do" grey-again snakemake-again
