# shellcheck shell=bash
# The work of the teams in `story.rs`. Each function checks its own results, and their provenance.

job_named() { grey job list --name "$1" --limit 1 -o name; }

# Submits job.toml, and follows its bundle from the inputs to the results.
submit_and_verify() {
  rm -rf results job.bundle
  grey submit job.toml --wait --results results
  grey job proof "$(job_named "$1")" --bundle job.bundle --commands
  grey verify --root "$ROOT" job.bundle --task-file job.toml --results results
}

training() {
  head -c 1G /dev/urandom >data
  cat >train.sh <<'END'
step=0 sum=
[ ! -e "$GREY_STATE/last" ] || read -r step sum <"$GREY_STATE/last"
echo "from step $step" >&2
while [ $step -lt 64 ]; do
  sum=$({ echo "$sum"; dd if=data bs=16M skip=$step count=1 status=none; } | md5sum | cut -c-32)
  sleep "$1"
  step=$((step + 1))
  echo "$step $sum" >"$GREY_STATE/new" && mv "$GREY_STATE/new" "$GREY_STATE/$step.done"
done
echo "$sum"
END
  cat >job.toml <<'END'
version = 1
name = "training"
[[task]]
inputs = ["data", "train.sh"]
command = ["sh", "train.sh", "9.4"]
cpu = 1
resume = true
disconnect = "5m"
END
  submit_and_verify training
  grep 'from step [1-9]' results/*/stderr
  GREY_STATE=. sh train.sh 0 | diff - results/*/stdout
}

pipeline() {
  mkdir project
  cat >project/search.sh <<'END'
sleep 15
seq "${GREY_ITEM}0000" "${GREY_ITEM}9999" | factor | awk 'NF == 2' >"$GREY_OUT/$GREY_ITEM"
END
  cat >job.toml <<'END'
version = 1
name = "pipeline"
cache = true
[[task]]
name = "search"
project = "project"
each = { range = "0..9" }
command = ["sh", "search.sh"]
outputs = ["*"]
cpu = 1
[[task]]
name = "count"
inputs = [{ from = "search", to = "parts" }]
command = ["sh", "-c", "cat parts/* | wc -l"]
END
  # The bill shows that the second job runs nothing.
  for _ in 1 2; do
    submit_and_verify pipeline
    [ "$(cat results/*/stdout)" = 9592 ]
  done
}

grid() {
  cat >job.toml <<'END'
version = 1
name = "grid"
[[task]]
each = { grid = { rate = "1..5", seed = "1..4" } }
command = ["sh", "-c", "sleep 10; expr $0 '*' $1", "{rate}", "{seed}"]
cpu = 1
END
  submit_and_verify grid
  [ "$(awk '{ sum += $1 } END { print NR, sum }' results/*/stdout)" = "20 150" ]
}

array() {
  cd "$SHARED" || return
  umask 0
  grey -q slurm install bin
  bin/sbatch --wait -J array --array 1-20 -o 'part-%a' --wrap 'sleep 10; srun printenv SLURM_ARRAY_TASK_ID'
  tail -qn1 part-{1..20} | diff - <(seq 20)
  grey job proof "$(job_named array)" --bundle job.bundle
  grey verify --root "$ROOT" job.bundle
}

build() {
  bazel build //:app "--remote_executor=$SERVER" "--tls_certificate=$SERVER_CA" --remote_retries=20 --jobs=8 \
    "--remote_header=authorization=Bearer $GREY_TOKEN"
  grey task proof --of bazel-bin/app --bundle ../app.bundle
  grey verify --root "$ROOT" ../app.bundle
  cc -Iinclude main.c src/*.c -o ../expected
  [ "$(bazel-bin/app)" = "$(../expected)" ]
}
