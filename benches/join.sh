#!/usr/bin/env bash
# The time in which many workers join 1 server with 1 token, all on this machine: benches/join.sh GREY [WORKERS] [PORT]
set -euo pipefail
grey=$(realpath "$1") workers=${2:-200} address=127.0.0.1:${3:-7700} folder=$(mktemp -d)
trap 'jobs -p | xargs --no-run-if-empty kill; wait; rm -rf "$folder"' EXIT
cd "$folder"
unset GREY_CONTEXT GREY_DATA GREY_ADDR GREY_CA GREY_TOKEN

present() { "$grey" cluster status --quiet --json | python3 -c 'import json, sys; print(len(json.load(sys.stdin)["workers"]))'; }
await() { # COMMAND...
  until "$@" 2>log; do
    ((SECONDS < 300)) || { echo "gave up after 300 s at: $*" && cat log && return 1; } >&2
    sleep 0.5
  done
}
have_joined() { (($(present) == workers)); }

"$grey" cluster init --quiet --name s1 --data-dir s1 --listen "$address" >/dev/null
"$grey" server --name s1 --data-dir s1 --listen "$address" >s1.log 2>&1 &
GREY_TOKEN=$(cat s1/operator.token)
export GREY_ADDR=https://$address GREY_CA=s1/ca.pem GREY_TOKEN
await "$grey" cluster token --quiet --role worker --uses unlimited >token
begun=${EPOCHREALTIME/./}
for ((number = 1; number <= workers; number++)); do
  "$grey" worker --name "w$number" --data-dir "w$number" --join "$address" --join-token-file token >"w$number.log" 2>&1 &
done
await have_joined
echo "$workers workers joined in $(((${EPOCHREALTIME/./} - begun) / 1000)) ms"
