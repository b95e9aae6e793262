#!/usr/bin/env bash
# An input and an output through 3 servers and a worker on this machine: the bytes that each node writes for each byte of
# content, and the time of other submissions beside such a transfer.
# With GREY_CONTENT_STORE and the AWS variables, it uses that bucket.
# benches/cluster_data.sh GREY [MIB] [FIRST_PORT]
set -euo pipefail
mib=${2:-256} port=${3:-7700}
# shellcheck source=benches/three_servers.sh
. "$(dirname "$0")/three_servers.sh"

written() { awk '$1 == "write_bytes:" { print $2 }' "/proc/${nodes[$1]}/io"; }
# Submits 20 tasks a second while a command runs, and prints percentiles of their times. A stall delays only
# 1 submission however long it lasts, so the longest time matters too.
beside() { # COMMAND...
  python3 - "$@" <<'END'
import http.client, os, ssl, subprocess, sys, time
server = http.client.HTTPSConnection(os.environ["GREY_ADDR"].removeprefix("https://"), context=ssl.create_default_context(cafile="s1/ca.pem"))
headers = {"Authorization": "Bearer " + os.environ["GREY_TOKEN"], "Content-Type": "application/json"}
command, times, begun = subprocess.Popen(sys.argv[1:]), [], time.monotonic()
while command.poll() is None:
    sent = time.monotonic()
    server.request("POST", "/v1/tasks", '{"executor": "noop"}', headers)
    answer = server.getresponse()
    assert answer.read() and answer.status == 200, answer.status
    times.append(time.monotonic() - sent)
    time.sleep(0.05)
p50, p90, p99 = (sorted(times)[len(times) * percent // 100] * 1000 for percent in (50, 90, 99))
print(f"{time.monotonic() - begun:.1f} s, {len(times)} submissions, p50 {p50:.1f}, p90 {p90:.1f}, p99 {p99:.1f}, longest {max(times) * 1000:.1f} ms")
sys.exit(command.returncode)
END
}
row() { # NAME COMMAND...
  local -A before
  local name
  sync
  for name in s1 s2 s3 w1; do before[$name]=$(written $name); done
  "${@:2}"
  printf 'written for each byte of %s:' "$1"
  # The last server can take a minute to fetch its copy.
  [ -n "${GREY_CONTENT_STORE:-}" ] || for _ in {1..90}; do
    [ "$(for name in s?; do find "$name"/blobs/?? -type f 2>/dev/null | wc -l; done | uniq | wc -l)" != 1 ] || break
    sleep 1
  done
  for name in s1 s2 s3 w1; do
    awk "BEGIN { printf \" $name %.3f\", ($(written $name) - ${before[$name]}) / ($mib * 2 ^ 20) }"
  done
  echo
}

head -c "${mib}M" /dev/urandom >large
term=$(status 'status["term"]')
rewrite=("$grey" run --quiet --in large --out o --output-limit "$((2 * mib))MiB" --results results -- sh -c '{ echo; cat large; } >$GREY_OUT/o')
row "an input" "$grey" run --quiet --in large -- test -s large
row "an output" "${rewrite[@]}"
echo changed >>large
sync
echo "idle: $(beside sleep 15)"
echo "beside a new input and its output: $(beside "${rewrite[@]}")"
echo "elections: $(($(status 'status["term"]') - term))"
