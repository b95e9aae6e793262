#!/bin/sh
# Stands for uv in a task, whose environment is built and read-only.
refuse() {
  echo "grey: $1" >&2
  exit 2
}

subcommand=
for word; do
  case $word in -q | --quiet | --offline | --no-progress) ;; *) subcommand=$word; break ;; esac
done
case $subcommand in
  run | sync) ;;
  *)
    IFS=:
    for directory in $PATH; do
      # shellcheck disable=SC3013 # Every shell of Linux has -ef.
      if [ -x "$directory/uv" ] && ! [ "$directory/uv" -ef "$0" ]; then exec "$directory/uv" "$@"; fi
    done
    refuse "a task has only \`uv run\` and \`uv sync\`, but not \`uv $subcommand\`; change the packages on your machine"
    ;;
esac
while [ "$1" != "$subcommand" ]; do shift; done
shift

python=
while [ $# != 0 ]; do
  option=$1
  case $option in --extra | --group) [ $# = 1 ] || { option=$1=$2; shift; } ;; esac
  case $option in
    --) shift; break ;;
    -q | --quiet | --frozen | --locked | --no-sync | --offline | --active | --dev | --group=dev | --no-progress | --no-cache) ;;
    -s | --script) python=script ;;
    -m | --module) python=module ;;
    -) break ;;
    -*)
      case " $GREY_UV_OPTIONS :$option" in
        *" $option "* | *" --all-extras "*:--extra=* | *" --all-groups "*:--group=*) ;;
        *) refuse "\`uv $subcommand $option\` is not possible in a task; choose its packages with flags of grey such as --extra, and its variables with --env-file" ;;
      esac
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
  source=$PWD
  while ! grep -Eqs '^\[(project|tool.uv.workspace)]' "$source/pyproject.toml" && [ "${source#"$GREY_PROJECT"/}" != "$source" ]; do
    source=${source%/*}
  done
  source=$source/pyproject.toml
  grep -Eqs '^\[(project|tool.uv.workspace)]' "$source" || source=
fi
is_built() (
  set -f
  IFS=:
  for built in $GREY_UV_SOURCES; do
    # shellcheck disable=SC3013
    if [ "$1" -ef "$GREY_PROJECT/$built" ]; then return 0; fi
  done
  return 1
)
[ -z "$source" ] || is_built "$source" ||
  refuse "\`uv $subcommand\` would use the packages of ${source#"$GREY_PROJECT"/}, which the task does not have; name that file in --environment, or add --all-packages for a workspace"

[ "$subcommand" = run ] || exit 0
[ $# != 0 ] || refuse "\`uv run\` needs a command"
case $python:$1 in
  module:*) exec python -m "$@" ;;
  script:* | *:-) exec python "$@" ;;
  *.py) [ ! -f "$1" ] || exec python "$@" ;;
esac
exec "$@"
