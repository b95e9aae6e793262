#!/usr/bin/env bash
# Records the files of this directory on a temporary cluster with 4 workers: `record.sh target/debug/grey [PORT]`.
# The machine must have the isolation level `full`. ../cases.json names tasks by their numbers.
set -euo pipefail
binary=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
address=127.0.0.1:${2:-17461}
work=$(mktemp -d)
cd "$work"
unset GREY_ADDR GREY_CONTEXT GREY_TENANT GREY_DATA
export XDG_CONFIG_HOME=$work/config XDG_CACHE_HOME=$work/cache
trap 'kill $(jobs -pr); wait; rm -rf "$work"' EXIT
grey() { GREY_ADDR=https://$address GREY_CA=server/ca.pem GREY_TOKEN=$(cat server/operator.token) "$binary" "$@"; }

GREY_DATA=$work/server "$binary" cluster init --listen "$address" --advertise "$address" >/dev/null
GREY_DATA=$work/server "$binary" server --listen "$address" --advertise "$address" 2>server.log &
until grey cluster root >"$here/root.json"; do kill -0 $! && sleep 0.1; done

# Starts a worker with a name. Further arguments are those of its join token.
worker() {
  GREY_JOIN_TOKEN=$(grey cluster token --role worker "${@:2}") GREY_JOIN=$address GREY_DATA=$work/$1 \
    "$binary" worker --name "$1" 2>"$1.log" &
  workers=$((${workers:-0} + 1))
  until grey node list 2>&1 | grep "$workers worker(s) are present"; do kill -0 $! && sleep 0.5; done
}

# Runs a script for each item.
run() {
  printf '%s\n' 'version: 2' 'cache: true' 'task:' \
    "- { name: work, each: [$1], command: [sh, -c, '$2', '{}'], constraints: { sandbox: full } }" >job.yaml
  grey submit job.yaml --wait
}

# Each result comes from the only worker that takes tasks.
worker nobody
run x 'echo 0' # t1
grey node cordon nobody
worker ann --owner ann
run 'a, b' 'echo same'  # t2 and t3, with equal results
run a 'echo same'       # t4, a cache hit of t2
run x 'echo $GREY_TASK' # t5
run x 'echo 1'          # t6

worker bob --owner bob
grey task verify t2 --wait                 # t7
grey task verify t3 --wait                 # t8
grey task verify t5 --wait || [ $? = 1 ]   # t9
grey task verify t1 --workers 2 --wait
grey job proof j2 --bundle "$here/reproduced.bundle" --commands
grey task proof t5 --bundle "$here/contradicted.bundle" --commands
grey task proof t5 --out "$here/contradicted.json"
grey task proof t9 --bundle "$here/contradicting.bundle" --commands
grey task proof t1 --bundle "$here/no-owner.bundle" --commands

worker cy --owner cy
grey task verify t4 --workers 2 --wait
grey task proof t4 --bundle "$here/hit.bundle" --commands
grey node uncordon nobody
grey task verify t6 --workers 3 --wait
grey task proof t6 --bundle "$here/checker-without-owner.bundle" --commands
