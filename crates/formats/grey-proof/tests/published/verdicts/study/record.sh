#!/usr/bin/env bash
# Records a job with an environment, inputs of items, and files in place: `record.sh target/debug/grey`. It needs uv.
set -euo pipefail
binary=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
work=$(mktemp -d)
unset GREY_ADDR GREY_CONTEXT GREY_TENANT "${!UV_@}" "${!PIP_@}"
export GREY_DATA=$work/data XDG_CONFIG_HOME=$work/config XDG_CACHE_HOME=$work/cache
export PIP_CONFIG_FILE=/dev/null UV_NO_CONFIG=1
GREY_BUILD_PATH=$(dirname "$(command -v uv)")
export GREY_BUILD_PATH
trap '"$binary" down; rm -rf "$work"' EXIT

mkdir "$work/study"
cd "$work/study"
echo 'project = { name = "study", version = "1", requires-python = ">=3.9" }' >pyproject.toml
uv lock --offline
touch a b
cat >job.yaml <<'END'
version: 2
defaults: { project: . }
task:
- name: many
  each: [a, b]
  inputs: [{ path: '{}', to: own }]
  command: [sh, -c, 'mkdir $0-parts; seq -f $0-parts/%g 4100 | xargs touch', '{}']
  outputs: ['{}-parts']
- { name: few, command: [touch, one], outputs: [one], inputs: [{ from: many, to: . }] }
- { name: last, command: [ls], inputs: [{ from: few, to: . }] }
END
"$binary" submit job.yaml --wait
"$binary" job proof --bundle ../job.bundle --commands
# The settings of the build have paths of this machine.
zcat ../job.bundle | grep -v search_path | gzip -n >"$here/study.bundle"
"$binary" cluster root >"$here/root.json"
