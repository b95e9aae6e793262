#!/usr/bin/env bash
# Kills a local and a founded cluster of a release under load, and packs what they leave for tests/compat/killed.rs.
#
#   tests/compat/killed.sh BINARY FOLDER
#
# It needs root, and uses only commands that every release has.
set -euo pipefail

address=127.0.0.1:7711

until_it_holds() { # COMMAND...
  for _ in $(seq 1200); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.1
  done
  echo "this never held: $*" >&2
  exit 1
}

# Prints the id of a new job, and adds it to the file `acknowledged`.
submit() { # FILE [FLAG...]
  grey submit --quiet --json "$@" | grep -oP '"job": *"\Kj[0-9]+' | tee -a acknowledged
}

has_ended() { grey job status "$1" --json | grep '"ended": *true'; }

# Saves the results of a job once it has ended. The kill leaves no half of a file in `results`.
save_results() { # JOB
  grey job wait "$1" >/dev/null 2>&1 || has_ended "$1" >/dev/null || return
  # The status also says whether the job has succeeded.
  grey job result "$1" --json >result.part 2>/dev/null || [ -s result.part ] || return
  mv result.part "results/$1.json"
}

write_task_files() {
  seq 20000 >numbers.txt
  echo '{ "version": 1, "task": [{ "command": ["printenv", "GREY_INDEX"], "count": 3 }] }' >short.json
  echo '{ "version": 1, "task": [{ "command": ["printenv", "GREY_INDEX"], "count": 30 }] }' >array.json
  echo '{ "version": 1, "task": [{ "command": ["false"], "retries": { "failure": 1 } }] }' >failing.json
  echo '{ "version": 1, "task": [{ "command": ["sleep", "600"], "timeout": "1s" }] }' >late.json
  echo '{ "version": 1, "task": [{ "command": ["sleep", "600"] }] }' >endless.json
  echo '{ "version": 1, "task": [{ "command": ["echo", "cached"], "cache": true }] }' >cached.json
  cat >files.json <<'END'
{ "version": 1, "task": [{
  "command": ["sh", "-c", "tac numbers.txt >$GREY_OUT/reversed.txt"],
  "inputs": [{ "path": "numbers.txt" }],
  "outputs": ["reversed.txt"]
}] }
END
  cat >interrupted.json <<'END'
{ "version": 1, "task": [{
  "command": ["sh", "-c", "[ $GREY_ATTEMPT != 1 ] || sleep 600; tail -n 1 numbers.txt"],
  "inputs": [{ "path": "numbers.txt" }]
}] }
END
}

# Runs jobs that end in every way, and saves their results and proofs.
finish_jobs() {
  files_job=$(submit files.json)
  save_results "$files_job"
  grey tenant create lab >/dev/null
  for file in array.json failing.json late.json; do save_results "$(submit "$file")"; done
  save_results "$(submit short.json --tenant lab)"
  if [[ $(grey run --help) = *--cache* ]]; then
    for _ in miss hit; do save_results "$(submit cached.json)"; done
  fi
  cancelled=$(submit endless.json)
  until_it_holds is_running "$cancelled"
  grey job cancel "$cancelled" >/dev/null
  save_results "$cancelled"
  grey cluster root --json >root.json
  proved_job=$(submit short.json)
  save_results "$proved_job"
  grey job proof "$proved_job" --out proofs
}

is_running() { grey task list --job "$1" --json | grep '"state": *"running"'; }

has_jobs() { [ "$(wc -l <acknowledged)" -ge "$1" ]; }

# One client submits as fast as it can, and another one reads results, until the nodes die.
kill_under_load() { # PROCESS...
  interrupted_job=$(submit interrupted.json)
  until_it_holds is_running "$interrupted_job"
  local reader submitter job
  while job=$(submit short.json); do save_results "$job"; done &
  reader=$!
  until_it_holds has_jobs 20
  while submit short.json >/dev/null; do :; done &
  submitter=$!
  until_it_holds has_jobs 35
  kill -KILL "$reader" "$submitter" "$@"
  cat >recorded.json <<END
{
  "now_s": $(($(date +%s) + 120)),
  "server": "$address",
  "files_job": "$files_job",
  "proved_job": "$proved_job",
  "interrupted_job": "$interrupted_job"
}
END
}

# A clean stop after the first job writes a checkpoint, and all other work is behind it.
record_local() {
  export GREY_DATA=$PWD/data
  save_results "$(submit short.json)"
  grey down
  grey job list >/dev/null
  # Otherwise, a client would start the killed cluster again.
  export GREY_ADDR=unix:$PWD/data/grey.sock
  finish_jobs
  kill_under_load "$(cat data/lock)"
}

# This server never stops, so its log has everything since the founding.
record_cluster() {
  local flags=(--name s1 --listen "$address" --advertise "$address") server
  grey --data-dir s1 cluster init "${flags[@]}" >/dev/null
  grey --data-dir s1 server "${flags[@]}" 2>s1.log &
  server=$!
  until_it_holds test -s s1/operator.token
  GREY_TOKEN=$(cat s1/operator.token)
  export GREY_ADDR=https://$address GREY_CA=$PWD/s1/ca.pem GREY_TOKEN
  until_it_holds grey cluster status
  grey cluster token --role worker >worker.token
  grey --data-dir w1 worker --name w1 --join "$address" --join-token-file worker.token 2>w1.log &
  local worker=$!
  finish_jobs
  kill_under_load "$server" "$worker"
}

if [ "$1" = --inside ]; then
  ip link set lo up
  mkdir results
  write_task_files
  "record_$2"
  exit
fi

script=$(realpath "$0")
folder=$(realpath "$2")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
install -D "$1" "$scratch/bin/grey"
for kind in local cluster; do
  mkdir "$scratch/$kind"
  # Tasks and shims end with the PID namespace, as in a power cut.
  env --ignore-environment --chdir "$scratch/$kind" PATH="$scratch/bin:/usr/sbin:/usr/bin:/bin" HOME="$scratch" \
    unshare --net --pid --fork --mount-proc bash "$script" --inside "$kind"
  if [ "$kind" = local ]; then nodes=(data); else nodes=(s1 w1); fi
  # The reserve only holds disk space, and the log is for people.
  tar -c --sort=name --numeric-owner --warning=no-file-ignored --exclude={reserve,grey.log} -C "$scratch/$kind" \
    "${nodes[@]}" acknowledged proofs recorded.json results root.json |
    zstd -19 -qf -o "$folder/$kind.killed.tar.zst"
done
