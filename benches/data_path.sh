#!/usr/bin/env bash
# Large and many files through a new local cluster, as ratios to plain tools on the same disk:
# benches/data_path.sh GREY [MIB] [FILES]
set -euo pipefail
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"
mib=${2:-1024} files=${3:-20000}

seconds() { # COMMAND...
  sync
  local begun=$EPOCHREALTIME
  "$@" >log 2>&1 || { cat log >&2; return 1; }
  awk "BEGIN { print $EPOCHREALTIME - $begun }"
}
row() { # NAME PLAIN_SECONDS COMMAND...
  local name=$1 plain=$2 took
  took=$(seconds "${@:3}") || { printf '%-36s failed\n' "$name"; return; }
  awk "BEGIN { printf \"%-36s %6.2f s %6.2f x %.2f s\\n\", \"$name\", $took, $took / $plain, $plain }"
}
store() { { echo "$2" && cat "$1"; } >"$2" && sync "$2" && openssl dgst -sha256 "$2"; }
store_4_times() { store large 1 && store 1 2 && store 2 3 && store 3 4; }

"$grey" run --quiet -- true
head -c "${mib}M" /dev/urandom >large
hashed=$(seconds openssl dgst -sha256 large)
row "input, first time" "$(seconds store large 1)" "$grey" run --in large -- test -s large
row "the same input again" "$hashed" "$grey" run --in large -- test -s large
echo 'version = 1
task = [{ count = 20, inputs = ["large"], command = ["test", "-s", "large"] }]' >shared.toml
row "20 tasks that share it" "$hashed" "$grey" submit shared.toml --wait

step() { # NUMBER INPUT
  echo "[[task]]
name = 's$1'
inputs = [$2]
outputs = ['o']
output_limit = '$((2 * mib))MiB'
command = ['sh', '-c', '{ echo $1; cat in/o; } >\$GREY_OUT/o']"
}
{
  echo "version = 1"
  step 1 "{ path = 'large', to = 'in/o' }"
  for number in 2 3 4; do step $number "{ from = 's$((number - 1))', to = 'in' }"; done
} >chain.toml
rm 1
plain=$(seconds store_4_times)
rm 1 2 3 4
row "4 dependent tasks that rewrite it" "$plain" "$grey" submit chain.toml --wait

for ((first = 0; first < files; first += 100)); do
  mkdir -p many/$first
  head -c 800000 /dev/urandom | split -b 8000 - many/$first/
done
copied=$(seconds cp -r many copy)
row "$files files in" "$copied" "$grey" run --in many -- test -d many
echo changed >>many/0/aa
row "the same after 1 change" "$copied" "$grey" run --in many -- test -d many
row "$files files out" "$copied" "$grey" run --output-limit 100GiB --out d --results results -- \
  sh -c "mkdir \$GREY_OUT/d; head -c $((files * 8000)) /dev/urandom | split -b 8000 -a 5 - \$GREY_OUT/d/"
