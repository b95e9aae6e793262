#!/bin/sh
# Stands for uv in a task.
# shellcheck source=/dev/null
. "@PREFIX@/common.sh"

subcommand=
is_value=
for word; do
  case $is_value$word in
    --color | --cache-dir) is_value=yes: ;;
    yes:*) is_value= ;;
    -q* | --quiet | -v* | --verbose | --color=* | --cache-dir=* | -n | --no-cache | --offline | --no-progress) ;;
    *) subcommand=$word; break ;;
  esac
done
case $subcommand in
  run | sync) ;;
  *)
    if real=$(real_program uv); then exec "$real" "$@"; fi
    refuse "a task has only \`uv run\` and \`uv sync\`, but not \`uv $subcommand\`; change the packages on your machine"
    ;;
esac
while [ "$1" != "$subcommand" ]; do shift; done
shift

python=
while [ $# != 0 ]; do
  option=$1
  case $option in --extra | --group | --color) [ $# = 1 ] || { option=$1=$2; shift; } ;; esac
  case $option in
    --) shift; break ;;
    -q* | --quiet | -v* | --verbose | --color=* | --no-progress | -n | --no-cache | --offline) ;;
    --frozen | --locked | --no-sync | --active | --dev | --group=dev) ;;
    -s | --script) python=script ;;
    -m | --module) python=module ;;
    -) break ;;
    --extra=* | --group=*)
      is_selected "$option" || refuse "the task lacks the packages of \`uv $subcommand $option\`; give grey the same flag"
      ;;
    -*)
      is_selected "$option" ||
        refuse "\`uv $subcommand $option\` is not possible in a task; choose its packages with flags of grey such as --extra, and its variables with --env-file"
      ;;
    *) break ;;
  esac
  shift
done

for name in UV_CONSTRAINT UV_ENV_FILE UV_ISOLATED UV_NO_DEFAULT_GROUPS UV_NO_DEV UV_NO_GROUP UV_NO_PROJECT UV_OVERRIDE \
  UV_PROJECT UV_PYTHON UV_WORKING_DIR; do
  [ -z "$(printenv "$name")" ] || refuse "\`uv $subcommand\` cannot follow $name in a task, whose packages are chosen before it starts"
done

# Uv would take the packages from the script's own metadata, or else from the nearest project.
if [ "$python" != module ] && [ -f "${1-}" ] && grep -q '^# /// script' -- "$1"; then
  source=$1
else
  source=$(nearest pyproject.toml '^\[(project|tool.uv.workspace)]')
  [ -z "$source" ] || ! [ -f "${source%/*}/uv.lock" ] || must_be_own_tool uv uv.lock
fi
[ -z "$source" ] || is_built "$source" ||
  refuse "\`uv $subcommand\` would use the packages of ${source#"$GREY_PROJECT"/}, which the task does not have; name that file in --environment, or add --all-packages for a workspace"

[ "$subcommand" = run ] || exit 0
[ $# != 0 ] || refuse "\`uv run\` needs a command"
case $python:$1 in
  module:*) exec python -m "$@" ;;
  script:* | *:-) exec python "$@" ;;
  *.py) [ ! -f "$1" ] || exec python "$@" ;;
  *) [ ! -f "$1/__main__.py" ] || exec python "$@" ;;
esac
exec "$@"
