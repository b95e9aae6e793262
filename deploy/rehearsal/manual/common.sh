# shellcheck shell=bash
# The start of every step. Steps run in a scratch directory with a copy of deploy/kubernetes, the manual's blocks in
# `blocks`, and this version of `grey` in `bin`.
set -Eeuo pipefail
shopt -s inherit_errexit
trap 'echo "${BASH_SOURCE[0]##*/}:$LINENO: failed: $BASH_COMMAND" >&2' ERR
here=$(dirname "${BASH_SOURCE[0]}")
# The developer's own cluster and contexts must play no part.
unset "${!GREY_@}"
export PATH=$PWD/bin:$PATH XDG_CONFIG_HOME=$PWD/home XDG_DATA_HOME=$PWD/home XDG_STATE_HOME=$PWD/home
state=$PWD/production.state
touch "$state"
# shellcheck source=/dev/null
source "$state"

cluster() { "$here/../../kubernetes/local/cluster" "$@"; }
kube() { kubectl --namespace "$NAMESPACE" "$@"; }
passed() { printf '%4d s  ok: %s\n' $SECONDS "$1"; }
fail() {
  echo "this is wrong: $1" >&2
  exit 1
}

# manual BLOCK [COMMAND...]: runs a block of the manual, inside of COMMAND if there is one.
manual() {
  printf '%4d s  the manual, %s\n' $SECONDS "$1"
  sed 's/^/        $ /' "blocks/$1"
  "${@:2}" "$here/reader" "blocks/$1" "$state"
  echo "$1" >>blocks-run
  # shellcheck source=/dev/null
  source "$state"
}

# choose NAME=VALUE...: the reader's choice of another tenant or overlay.
choose() {
  echo "export $*" >>"$state"
  export "${@?}"
}

# client NAMESPACE COMMAND...: runs a command in the pod that the manual gives a tenant.
client() { kubectl --namespace "$1" exec grey-client -- "${@:2}"; }
# task TENANT ARGUMENT...: runs a small task.
task() { client "$1" grey --quiet run --cpu 200m --timeout 5m "${@:2}"; }
# The text of a script for `bash -c` in a pod or task.
script() { cat "$here/pods/$1"; }
# operate FILTER ARGUMENT...: an operator's command, with its rows as a list through jq.
operate() { kgrey --quiet "${@:2}" --output jsonl | jq --slurp --raw-output "$1"; }
# pods COMPONENTS FILTER: each pod that is not being deleted, through jq.
pods() {
  kube get pods --selector "app.kubernetes.io/component in ($1)" --output json |
    jq --raw-output ".items[] | select(.metadata.deletionTimestamp | not) | $2"
}
address_of() { kube get pod "$1" --output 'jsonpath={.status.podIP}'; }
# status TENANT TASK FILTER
status() { client "$1" grey --quiet task status "$2" --json | jq --raw-output "$3"; }

# expect CLAIM OUTPUT COMMAND...: the command succeeds with this output.
expect() {
  local said
  said=$("${@:3}")
  [ "$said" = "$2" ] || fail "$1: expected \`$2\`, got \`$said\`"
  passed "$1"
}

# refused CLAIM PATTERN COMMAND...: the command fails, and for the right reason.
refused() {
  local said
  if said=$("${@:3}" 2>&1); then fail "$1: the command succeeded: $said"; fi
  grep -qE "$2" <<<"$said" || fail "$1: expected \`$2\` in \`$said\`"
  passed "$1"
}

# eventually CLAIM OUTPUT COMMAND...: the command succeeds with this output within 2 minutes.
eventually() {
  local said deadline=$((SECONDS + 120))
  until said=$("${@:3}" 2>&1) && [ "$said" = "$2" ]; do
    [ $SECONDS -lt $deadline ] || fail "$1: expected \`$2\` within 120 s, got \`$said\`"
    sleep 1
  done
  passed "$1"
}

# load start|progress|check: for both tenants at once.
load() {
  client acme bash -c "$(script load)" load "$1" &
  client globex bash -c "$(script load)" load "$1"
  wait $!
}

# Prints the numbers of voters and of workers at `full`, if the cluster's nodes are exactly the ready pods.
census() {
  local nodes
  nodes=$(operate . node list)
  diff <(jq --raw-output '.[].name' <<<"$nodes" | sort) \
    <(pods server,worker,edge 'select(.status.containerStatuses[0].ready).metadata.name' | sort) &&
    jq --raw-output '[map(select(.leads or (.replication | .votes and .state == "in_step"))),
      map(select(.presence == "present" and .sandbox == "full" and (.cordoned | not)))] | map(length) | join(" ")' \
      <<<"$nodes"
}
is_whole() { eventually "3 servers vote, 3 workers enforce \`full\`, and there is no other node" "3 3" census; }
