#!/bin/sh
# Stands for Poetry in a task.
# shellcheck source=/dev/null
. "@PREFIX@/common.sh"

subcommand=
for word; do
  case $word in -q | --quiet | -v* | --verbose | -n | --no-interaction | --ansi | --no-ansi | --no-cache) ;; *) subcommand=$word; break ;; esac
done
case $subcommand in
  run | install | sync | env) ;;
  # It would only change the settings of a tool that installs nothing here.
  config) exit 0 ;;
  # These choose another project, for which the real Poetry would take the task's environment, too.
  -C* | -P* | --directory* | --project*) refuse "\`poetry $subcommand\` is not possible in a task; use \`cd\`" ;;
  *)
    if real=$(real_program poetry); then exec "$real" "$@"; fi
    refuse "a task has only \`poetry run\`, \`install\` and \`env\`, but not \`poetry $subcommand\`; change the packages on your machine"
    ;;
esac
while [ "$1" != "$subcommand" ]; do shift; done
shift

source=$(nearest pyproject.toml .)
[ -z "$source" ] || ! [ -f "${source%/*}/poetry.lock" ] || must_be_own_tool poetry poetry.lock
[ -z "$source" ] || is_built "$source" ||
  refuse "\`poetry $subcommand\` would use the packages of ${source#"$GREY_PROJECT"/}, which the task does not have; name its lock file in --environment"

must_have() { # KIND NAMES
  for name in $(echo "$2" | tr , ' '); do
    [ "$name" = main ] || [ "$GREY_PACKAGE_TOOL" = local ] || is_selected "--$1=$name" ||
      refuse "the task lacks the packages of the $1 $name; give grey --$1 $name"
  done
}
case $subcommand:$* in
  run:*)
    [ "${1-}" != -- ] || shift
    [ $# != 0 ] || refuse "\`poetry run\` needs a command"
    exec "$@"
    ;;
  "env:activate") echo ". '$GREY_ENVIRONMENT/bin/activate'" ;;
  "env:info -p" | "env:info --path") echo "$GREY_ENVIRONMENT" ;;
  "env:info -e" | "env:info --executable") echo "$GREY_ENVIRONMENT/bin/python" ;;
  env:*) refuse "\`poetry env $*\` is not possible in a task; choose its Python with --python" ;;
  *)
    while [ $# != 0 ]; do
      option=$1
      case $option in -E | --extras | --with | --without | --only) [ $# = 1 ] || { option=$1=$2; shift; } ;; esac
      case $option in
        -E=* | --extras=*) must_have extra "${option#*=}" ;;
        --with=* | --only=*) must_have group "${option#*=}" ;;
        --all-extras | --all-groups)
          is_selected "$option" || refuse "the task lacks the packages of \`poetry $subcommand $option\`; give grey --extra '*' or --group '*'"
          ;;
      esac
      shift
    done
    ;;
esac
