#!/usr/bin/env bash
# A cluster of 3 servers with many simulated workers of 4 CPUs, all on this machine: the leader's memory and CPU time, the
# rate of tasks, and the time until all workers work for a new leader. benches/many_workers.sh GREY [WORKERS] [FIRST_PORT]
set -euo pipefail
count=${2:-1000} port=${3:-7700} here=$(dirname "$(realpath "$0")")
# SIMULATOR names a build of benches/simulated_workers.rs.
simulator=${SIMULATOR:-$(cargo bench --bench simulated_workers --no-run --message-format json |
  sed -n 's/.*"executable":"\([^"]*simulated_workers[^"]*\)".*/\1/p')}
# shellcheck source=benches/timing.sh
. "$here/timing.sh"
# shellcheck source=benches/three_servers.sh
. "$here/three_servers.sh"
export GREY_ADDR=$GREY_ADDR,https://127.0.0.1:$((port + 1)),https://127.0.0.1:$((port + 2))

submit() { # TASKS CPUS SECONDS OPTION...
  printf 'version = 2\n[[task]]\nname = "a"\ncount = %s\ncpu = %s\ncommand = ["sleep", "%s"]\n' "${@:1:3}" >job.toml
  "$grey" submit --quiet job.toml "${@:4}"
}
cpu_ms() { awk -v hertz="$(getconf CLK_TCK)" '{ print ($14 + $15) * 1000 / hertz }' "/proc/$1/stat"; }
memory() { awk '/^VmRSS/ { printf "%.0f MiB", $2 / 1024 }' "/proc/$1/status"; }

"$grey" node cordon --quiet w1 >/dev/null
"$grey" cluster token --quiet --role worker --uses unlimited >simulated.token
begun=$SECONDS
"$simulator" simulated "127.0.0.1:$port" simulated.token "$count" >simulated.log 2>&1 &
nodes[simulated]=$!
await "len(status['workers']) > $count"
echo "$count workers have joined one after another in $((SECONDS - begun)) s"

name=s$(status 'status["leader"]')
leader=${nodes[$name]}
sleep 5
before=$(cpu_ms "$leader")
sleep 10
echo "idle leader: $((($(cpu_ms "$leader") - before) / 100)) % of a CPU, $(memory "$leader")"

rate() { # TASKS SECONDS
  local before took
  before=$(cpu_ms "$leader")
  took=$(seconds submit "$1" 1 "$2" --wait)
  awk "BEGIN { printf \"$1 tasks of $2 s: %.0f/s, \", $1 / $took }"
  echo "$((($(cpu_ms "$leader") - before) * 1000 / $1)) µs of the leader's CPU time each, $(memory "$leader")"
}
rate $((8 * count)) 10

# Each worker gets a long task, and has room for 1 more. So a job of that many tasks ends only when all have worked.
long=$(submit "$count" 3 3600 --output name)
usual=$(seconds submit "$count" 1 10 --wait)
kill -KILL "$leader"
unset "nodes[$name]"
took=$(seconds submit "$count" 1 10 --wait)
awk "BEGIN { printf \"all workers work for a new leader after %.1f s\n\", $took - $usual }"
first=$("$grey" task list --quiet --job "$long" --output jsonl | grep -c '"state":"running","attempt":1,')
echo "$first of $count long tasks still run in their first attempt"
"$grey" job cancel --quiet "$long" >/dev/null

leader=${nodes[s$(status 'status["leader"]')]}
rate 100000 0
