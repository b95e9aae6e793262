# shellcheck shell=bash disable=SC2154
# Builds on $SERVER with the flags and properties of other services. Source this file after project.sh.
says() { grep -e "$1" ../said || { cat ../said; false; }; }
build() { bazel build --remote_header="x-buildbuddy-api-key=$token" "$@" &>../said; }
grey tenant create team
token=$(grey token create ci --role submitter --tenant team)
cat >.bazelrc <<END
build --remote_executor=$SERVER --bes_backend=$SERVER --tls_certificate=$work/s1/browser-ca.pem
build --remote_cache_compression --remote_instance_name=projects/a/instances/default_instance
END
cat >>defs.bzl <<'END'
def _shell(ctx):
    out = ctx.actions.declare_directory(ctx.label.name)
    words = ["x" * 120 + str(number) for number in range(ctx.attr.words)]
    ctx.actions.run_shell(command = ctx.attr.text, arguments = [out.path] + words, inputs = ctx.files.srcs, outputs = [out], env = _ENV)
    return [DefaultInfo(files = depset([out]))]
shell = rule(_shell, attrs = dict(_SOURCES, text = attr.string(), words = attr.int()))
END
cat >BUILD <<END
load(":defs.bzl", "shell")
platform(name = "machine", exec_properties = {"OSFamily": "Linux", "Arch": "$(uname -m)", "EstimatedCPU": "64", "Pool": "default"})
platform(name = "absent", exec_properties = {"label-pool": "nowhere", "worker_timeout": "1s"})
shell(name = "long", words = 5000, srcs = ["data"], text = "mkdir -p \$1; echo \$# >\$1/count; cp data \$1; ln -s /bin/sh \$1/sh")
shell(name = "slow", text = "sleep 600")
END
{ seq 300000; head -c 500000 /dev/urandom; } >data

build //:long || says 'no error'
cmp data bazel-bin/long/data
[ "$(cat bazel-bin/long/count) $(readlink bazel-bin/long/sh)" = '5001 /bin/sh' ]

bazel clean
token=$(grey token create laptop --role cache-reader --tenant team) build //:long --remote_executor= --remote_cache="$SERVER" ||
  says 'no error'
says '1 remote cache hit'
grey tenant cache team | grep '50 %'

build //:slow --host_platform=//:absent && false
says 'no worker could run.*nowhere'

has_state() { grey task status t3 --json | grep -q "\"state\": *\"$1\""; }
server=$(bazel info server_pid)
build //:slow &
await has_state running
kill -9 "$server"
wait $! && false
# The cluster waits for 30 s, which `await` would count against its own limit.
sleep 20
await has_state cancelled
