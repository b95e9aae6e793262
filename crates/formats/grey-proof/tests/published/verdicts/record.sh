#!/usr/bin/env bash
# Records the bundles and proofs of this directory on a temporary local cluster: `record.sh target/debug/grey`.
# The machine must have the isolation level `full`. cases.json names tasks by their numbers, so add new jobs at the end.
set -euo pipefail
binary=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
cd "$work"
unset GREY_ADDR GREY_CONTEXT GREY_TENANT
export GREY_DATA=$work/data XDG_CONFIG_HOME=$work/config XDG_CACHE_HOME=$work/cache
grey() { "$binary" "$@"; }
job_in() { grep -o '"j[0-9]\+"' | sed -n '1s/"//gp'; }

mkdir shared
"$binary" dev --listen 127.0.0.1:0 --mount "shared=$work/shared" >/dev/null &
cluster=$!
trap 'kill $cluster; wait; rm -rf "$work"' EXIT
until [ -S data/grey.sock ]; do kill -0 $cluster && sleep 0.1; done
grey cluster root >"$here/root.json"

# Submits the tasks on standard input as $job, whose first task is $task. The arguments are further lines of its file.
submit() {
  { printf '%s\n' 'version: 2' 'defaults: { constraints: { sandbox: full } }' "$@" 'task:' && cat; } >job.yaml
  grey submit job.yaml --json >submitted.json
  job=$(job_in <submitted.json)
  task=$(sed -n 's/.*"first_task": *"\(t[0-9]*\)".*/\1/p' submitted.json)
}

# Writes the bundle of $job, which must end with the given exit status of `grey job wait`, or with 0.
record() {
  local status=0
  grey job wait "$job" || status=$?
  [ $status = "${2:-0}" ]
  grey job proof "$job" --bundle "$here/$1.bundle" --commands
}

pipeline() {
  submit 'cache: true' <<END
- { name: clean, command: [sort, -o, clean, raw], inputs: [raw], outputs: [clean] }
- name: site
  each: [$1]
  command: [sh, -c, 'grep \$0 in/clean >\$0.txt', '{}']
  inputs: [{ from: clean, to: in }]
  outputs: ['{}.txt']
- { name: sum, command: [sh, -c, 'cat in/* | wc -l >total'], inputs: [{ from: site, to: in }], outputs: [total] }
END
}

printf 'c\nb\na\n' >raw
pipeline 'a, b'
record two-sites
grey task proof "$task" --out "$here/plain.json"
# The first 3 tasks are cache hits.
pipeline 'a, b, c'
record pipeline
grey job proof "$job" --bundle "$here/no-commands.bundle"

submit <<'END'
- { name: try, each: [good, bad], command: [sh, -c, 'touch $0; [ $0 = good ]', '{}'], outputs: ['{}'] }
- { name: report, command: [ls, in], after_any: [try], inputs: [{ from: try, to: in }] }
END
record failure 1
grey task proof "t$((${task#t} + 1))" --out "$here/failure.json"

submit <<'END'
- { name: entered, command: [sh, -c, 'echo ready; until [ -e go ]; do sleep 0.1; done'], timeout: 1m }
END
until [ "$(grey task logs "$task")" = ready ]; do sleep 0.1; done
# The task may end before the command has returned.
grey task exec "$task" -- touch go || true
record entered
grey task proof "$task" --out "$here/entered.json"

submit <<'END'
- { name: resumed, resume: true, retries: 1,
    command: [sh, -c, 'cd $GREY_STATE; cat last || { echo 1 >new; mv new 1.done; exit 1; }'] }
END
record resumed

printf value | grey secret set TOKEN
grey tenant network default host
submit <<'END'
- { name: doors, command: ['true'], network: host, mounts: [{ name: shared, path: /shared }], secrets: [TOKEN],
    timeout: 1h, warn_before: 1m }
END
record doors

submit <<'END'
- { name: nothing, executor: noop, constraints: { sandbox: none } }
END
record noop

grey tenant create other
submit 'tenant: other' <<'END'
- { name: foreign, command: ['true'] }
END
record other-tenant

# A result of more than 1,024 files is one directory.
submit <<'END'
- name: many
  command: [sh, -c, 'cd $GREY_OUT; mkdir -p a/empty; seq -f a/%g 1025 | xargs touch; echo 1 >a.sh; chmod +x a.sh']
  outputs: ['**']
- { name: all, command: [ls, in], inputs: [{ from: many, to: in }] }
END
record large

# More than 8,192 gathered files become a directory.
submit <<'END'
- name: part
  each: { range: 1..9 }
  command: [sh, -c, 'cd $GREY_OUT; mkdir $0 empty; seq -f $0/%g 911 | xargs touch; echo 1 >$0.sh; chmod +x $0.sh', '{}']
  outputs: ['**']
- { name: all, command: [ls, in], inputs: [{ from: part, to: in/parts }] }
END
record gathered

# The bundle has a name that is not UTF-8 with U+FFFD.
mkdir linked odd
touch linked/file $'odd/\xff'
ln -s file linked/link
submit <<'END'
- { name: linked, command: [ls], project: linked }
- { name: odd, command: [ls], project: odd }
END
record projects

submit 'cache: true' <<END
- { name: reads, command: [cat, $work/raw], constraints: { sandbox: none } }
END
record undeclared-reads

# The bundle of one task whose item is a file of a directory.
submit <<'END'
- { name: many, command: [sh, -c, 'cd $GREY_OUT; seq 1025 | xargs touch'], outputs: ['**'] }
- { name: one, each: { from: many }, command: [cat, '{}'] }
END
task=t$((${task#t} + 1))
grey task wait "$task"
grey job cancel "$job"
grey task proof "$task" --bundle "$here/item.bundle" --commands

# No key of a task file declares a channel.
job=$(curl -sS --fail-with-body --unix-socket data/grey.sock http://localhost/v1/tasks \
  -d '{"command": ["true"], "channel": true, "constraints": {"sandbox": "full"}}' | job_in)
record channel

submit <<'END'
- { name: variable, command: ['true'], secret_env: { KEY: value } }
END
record secret-env
