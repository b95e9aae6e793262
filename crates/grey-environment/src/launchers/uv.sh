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
    -q | --quiet | --frozen | --locked | --no-sync | --offline | --active | --dev | --no-progress | --no-cache) ;;
    -s | --script) python=script ;;
    -m | --module) python=module ;;
    -) break ;;
    -*)
      case " $GREY_UV_OPTIONS :$option" in
        *" $option "* | *" --all-extras "*:--extra=* | *" --all-groups "*:--group=*) ;;
        *) refuse "\`uv $subcommand $option\` may change the task's packages; choose them with the flags of grey" ;;
      esac
      ;;
    *) break ;;
  esac
  shift
done

# Uv would take the packages from the script's own metadata, or else from the nearest lock file.
if [ "$python" != module ] && [ -f "${1-}" ] && grep -q '^# /// script' -- "$1"; then
  source=$1
else
  source=$PWD
  while [ ! -f "$source/uv.lock" ] && [ "${source#"$GREY_PROJECT"/}" != "$source" ]; do source=${source%/*}; done
  source=$source/uv.lock
fi
# shellcheck disable=SC3013
if [ -f "$source" ] && ! [ "$source" -ef "$GREY_PROJECT/$GREY_UV_SOURCE" ]; then
  refuse "\`uv $subcommand\` would use the packages of ${source#"$GREY_PROJECT"/}, which the task does not have; name that file in --environment"
fi

[ "$subcommand" = run ] || exit 0
[ $# != 0 ] || refuse "\`uv run\` needs a command"
case $python:$1 in
  module:*) exec python -m "$@" ;;
  script:* | *:-) exec python "$@" ;;
  *.py) [ ! -f "$1" ] || exec python "$@" ;;
esac
exec "$@"
