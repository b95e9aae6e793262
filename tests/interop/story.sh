# shellcheck shell=bash
# The work of the people in `story.rs`. Each team checks its own results. $SITE is a directory that everybody can read.

ROOT=$SITE/root.json

job_named() { grey job list --name "$1" --limit 1 -o name; }

submit() {
  rm -rf results
  grey submit job.toml --wait --results results
}

# Runs a command that must exit with 1 and print a text.
refuses() {
  local said status=0
  said=$("${@:2}" 2>&1) || status=$?
  [[ $status = 1 && $said = *"$1"* ]] || { echo "$*: exit status $status: $said"; return 1; }
}

set_up() {
  grey cluster isolation limits
  grey cluster preemption on --wait 5s --min-run 5s --max-grace 2s
  grey cluster sampling on --floor 100%
  grey cluster prices currency=EUR cpu_hour=1 reserved_cpu_hour=2 --from 2020-01-01
  grey cluster root >root.json
  install -m 644 root.json ca.pem "$SITE"
  for team in astro bio chem geo lab; do
    grey -q tenant create $team
    grey token create $team --role tenant-admin --tenant $team --json >$team.json
    jq -r .token $team.json >$team.token
  done
  # The other two use files and programs of the workers.
  for team in astro chem lab; do grey tenant isolation $team full; done
  grey tenant network lab host
  grey user map ada --token "$(jq -r .id lab.json)" --uid "$1"
  grey cluster token --role worker --uses unlimited >workers.token
  grey cluster token --role worker --only-tenant geo >liar.token
  mkdir -m 777 "$SITE/scratch"
  cat >worker.toml <<END
[worker.mounts]
scratch = { path = "$SITE/scratch", writable = true, tenants = ["chem"] }
home = { path = "$SITE/home", writable = true, tenants = ["lab"] }
END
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
  submit
  grep 'from step [1-9]' results/*/stderr
  GREY_STATE=. sh train.sh 0 | diff - results/*/stdout
}

pipeline() {
  mkdir project
  cat >project/search.sh <<'END'
sleep 15
seq "${GREY_ITEM}0000" "${GREY_ITEM}9999" | factor | awk 'NF == 2' >"$GREY_OUT/$GREY_ITEM"
END
  cat >job.toml <<END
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
command = ["sh", "-c", "cat parts/* | grep -cf $SITE/pattern"]
END
  # The bill shows that the second job runs nothing, and the third only the stage that reads the changed file.
  for pattern in . . '7$'; do
    echo "$pattern" >"$SITE/pattern"
    submit
    seq 99999 | factor | awk 'NF == 2' | grep -c "$pattern" | diff - <(cat results/*/stdout)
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
  submit
  [ "$(awk '{ sum += $1 } END { print NR, sum }' results/*/stdout)" = "20 150" ]
}

array() {
  cd "$SITE/scratch" || return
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

project() {
  cat >pyproject.toml <<'END'
[project]
name = "survey"
version = "1"
requires-python = ">=3.10"
dependencies = ["model"]
END
  # The index has a newer version, so only the lock file can lead to this one.
  uv lock --upgrade-package model==1.0
  echo 'import model, time; time.sleep(90); print(model.__version__)' >survey.py
  printf '%s\n' results job.bundle >.greyignore
  cat >job.toml <<'END'
version = 2
name = "project"
[[task]]
name = "survey"
project = "."
command = ["sh", "-c", "python survey.py >version"]
outputs = ["version"]
END
  submit
  [ "$(cat results/survey/version)" = 1.0 ]
}

# Ada runs this in her home.
mpi() {
  local mpich=$SITE/home/lab/mpich
  MPICH_CC=cc "$mpich/bin/mpicc" sum.c -o sum "-Wl,-rpath,$mpich/lib"
  grey -q slurm install bin
  # The workers share a kernel, so MPICH would try shared memory between their sandboxes.
  export UCX_TLS=tcp,self MPIR_CVAR_NOLOCAL=1
  bin/sbatch --wait -J mpi --nodes 2 --requeue -o log --wrap 'sleep 20; srun ./sum' || { cat log; return 1; }
  grep '^sum 3,' log
  [ "$(stat -c %U log)" = ada ]
  grey job proof "$(job_named mpi)" --bundle job.bundle
  grey verify --root "$ROOT" job.bundle --user ada --isolation full
}

count_primes() {
  cat >job.toml <<END
version = 2
name = "$1"
cache = true
[[task]]
name = "count"
each = { range = "1..8" }
command = ["sh", "-c", "sleep 5; seq \${GREY_ITEM}000 | factor | grep -vc ' .* ' >primes"]
outputs = ["primes"]
cpu = $(nproc)
reproducible = true
END
  submit
  for item in {1..8}; do seq "${item}000" | factor | grep -vc ' .* '; done >expected
}

# Each task fills a worker, so the liar gets some of them.
cheated() {
  count_primes cheated
  refuses differ cmp expected <(cat results/count/*/primes)
  await refuses 'liar was outvoted' grey job verdicts "$(job_named cheated)"
}

block_the_liar() {
  [ "$(grey node checks --json | jq -r '.[] | select(.suspected) | .name')" = liar ]
  grey node block liar
}

primes() {
  count_primes primes
  cat results/count/*/primes | diff expected -
}

# Fetches everything again, which shows that no fault or clock has cost a result.
publish() {
  for job in training pipeline grid project cheated primes; do
    mv $job/results $job.first
    local layout=()
    grep -q 'version = 1' $job/job.toml || layout=(--by-stage)
    grey job result "$(job_named $job)" --results $job/results "${layout[@]}"
    diff -r -x proof.json $job.first $job/results
    grey job proof "$(job_named $job)" --bundle $job/job.bundle --commands
  done
}

verify() { (cd "$1" && grey verify --root "$ROOT" job.bundle --task-file job.toml --results results "${@:2}"); }

audit() {
  for job in training grid primes; do verify $job --quorum 2; done
  # Its last stage reads a file of the workers.
  refuses undeclared-reads verify pipeline
  verify pipeline --quorum 2 --allow undeclared-reads
  refuses contradicted verify cheated --strict
  # A bundle does not show how an environment was built, and a strict check must not pretend that it does.
  refuses 'lock file' verify project --strict
  verify project --allow-partial
  echo 170 >primes/results/count/1/primes
  refuses count/1/primes verify primes --strict
}
