# shellcheck shell=bash
# For benchmarks to source: enters a temporary folder with 3 servers and a worker, and removes all at the end.
# The script's first argument is the binary, and `port` is the first of 3 ports.
grey=$(realpath "$1") port=${port:-7700}
folder=$(mktemp -d)
declare -A nodes
trap 'kill "${nodes[@]}"; wait; rm -rf "$folder"' EXIT
cd "$folder"
unset GREY_ADDR GREY_CONTEXT GREY_TOKEN GREY_CA GREY_DATA
export XDG_CACHE_HOME=$folder/cache

start() { # NAME ROLE OPTION...
  "$grey" "$2" --name "$1" --data-dir "$1" "${@:3}" >"$1.log" 2>&1 &
  nodes[$1]=$!
}
join() { # NAME ROLE OPTION...
  "$grey" cluster token --quiet --role "$2" >"$1.token"
  start "$@" --join "127.0.0.1:$port" --join-token-file "$1.token"
}
status() { "$grey" cluster status --quiet --json | python3 -c "import json, sys; status = json.load(sys.stdin); print($1)"; }
await() { # EXPRESSION
  for _ in {1..200}; do
    [ "$(status "$1" 2>/dev/null)" != True ] || return 0
    sleep 0.3
  done
  echo "the cluster did not start: $1" >&2
  return 1
}

"$grey" cluster init --quiet --name s1 --data-dir s1 --listen "127.0.0.1:$port" >/dev/null
start s1 server --listen "127.0.0.1:$port"
GREY_TOKEN=$(cat s1/operator.token)
export GREY_ADDR=https://127.0.0.1:$port GREY_CA=s1/ca.pem GREY_TOKEN
await 'status["leader"] == 1'
join s2 server --listen "127.0.0.1:$((port + 1))"
join s3 server --listen "127.0.0.1:$((port + 2))"
join w1 worker
await 'len(status["voters"]) == 3 and len(status["workers"]) == 1'
