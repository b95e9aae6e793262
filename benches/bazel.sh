#!/usr/bin/env bash
# Bazel on Grey, beside its local sandbox and its disk cache on the same CPUs: benches/bazel.sh GREY_BINARY
set -euo pipefail
grey=$(realpath "$1") root=$(realpath "$(dirname "$0")/..") work=$(mktemp -d)
cd "$work"
unset GREY_ADDR GREY_CONTEXT
export GREY_DATA=$work/grey FILES=${FILES:-500} BAZEL
BAZEL=$("$root/.ci/conda" bazel 7.7.1 bazel-real)
# shellcheck source=/dev/null
. "$root/tests/bazel/project.sh"
exec 3< <(exec "$grey" dev --listen 127.0.0.1:0 -o jsonl 2>"$work/grey.log")
node=$!
trap 'end_bazel; kill "$node"; wait "$node"; rm -r "$work"' EXIT
read -r address token < <(head -1 <&3 | python3 -c 'print("{address} {token}".format(**__import__("json").loads(input())))')
remote=("--remote_executor=${address/http/grpc}" "--remote_header=authorization=Bearer $token" --jobs=16
  --remote_default_exec_properties=sandbox=full)

# The milliseconds of a clean build.
build() {
  bazel clean 2>/dev/null
  local start=${EPOCHREALTIME/./}
  bazel build //:app "$@" 2>&1 | grep -E 'ERROR|processes:' >&2 || exit
  echo $(((${EPOCHREALTIME/./} - start) / 1000))
}
median() { sort -n | sed -n 3p; }
compare() { echo "$1: Grey $2 ms, local $3 ms, $((100 * $2 / $3)) %"; }

# The first build warms Bazel up.
build "--disk_cache=$work/disk" >/dev/null
compare 'clean build' "$(build "${remote[@]}")" "$(build --spawn_strategy=sandboxed)"
for _ in {1..5}; do
  build "${remote[@]}" >>../ours
  build "--disk_cache=$work/disk" >>../theirs
done
compare 'cached build' "$(median <../ours)" "$(median <../theirs)"

python3 - <<'END'
import hashlib, pathlib
field = lambda number, data: bytes([number << 3 | 2, len(data)]) + data
digest = lambda data: field(1, hashlib.sha256(data).hexdigest().encode()) + bytes([16, len(data)])
for name, one in [("FindMissingBlobs", digest), ("BatchUpdateBlobs", lambda data: field(1, digest(data)) + field(2, data))]:
    message = b"".join(field(2, one(b"%d" % number)) for number in range(10_000))
    pathlib.Path("..", name).write_bytes(len(message).to_bytes(5, "big") + message)
END
call() {
  curl -sS --http2-prior-knowledge -H content-type:application/grpc -H "authorization: Bearer $token" -o /dev/null \
    -w '%{time_total} s, answer of %{size_download} bytes\n' --data-binary "@../$1" \
    "$address/build.bazel.remote.execution.v2.ContentAddressableStorage/$1"
}
echo "FindMissingBlobs, 10,000 absent: $(for _ in {1..5}; do call FindMissingBlobs; done | median)"
echo "BatchUpdateBlobs, 10,000: $(call BatchUpdateBlobs)"
echo "FindMissingBlobs, 10,000 present: $(for _ in {1..5}; do call FindMissingBlobs; done | median)"
# After a minute, the question also renews their retention.
sleep 61
echo "FindMissingBlobs, 10,000 present and renewed: $(call FindMissingBlobs)"
