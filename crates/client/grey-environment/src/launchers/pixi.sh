#!/bin/sh
# Stands for pixi in a task.
# shellcheck source=/dev/null
. "@PREFIX@/common.sh"

subcommand=
for word; do
  case $word in -q* | --quiet | -v* | --verbose | --color=* | --no-progress) ;; *) subcommand=$word; break ;; esac
done
case $subcommand in
  run | r | install | i | shell-hook) ;;
  *)
    if real=$(real_program pixi); then exec "$real" "$@"; fi
    refuse "a task has only \`pixi run\`, \`install\` and \`shell-hook\`, but not \`pixi $subcommand\`; change the packages on your machine"
    ;;
esac
while [ "$1" != "$subcommand" ]; do shift; done
shift
must_be_own_tool pixi pixi.lock

own=${PIXI_ENVIRONMENT_NAME:-default}
options=
while [ $# != 0 ]; do
  option=$1
  case $option in -e | --environment | -s | --shell) [ $# = 1 ] || { option=$1=$2; shift; } ;; esac
  case $option in
    --) shift; break ;;
    -q* | --quiet | -v* | --verbose | --color=* | --no-progress) ;;
    --frozen | --locked | --no-install | --as-is | -s=* | --shell=*) ;;
    -x | --executable | --skip-deps | --templated | -n | --dry-run) options="$options $option" ;;
    -e=* | --environment=*)
      [ "${option#*=}" = "$own" ] || [ "$GREY_PACKAGE_TOOL" = local ] ||
        refuse "the task has pixi's environment $own, and not ${option#*=}; choose that with --group ${option#*=}"
      ;;
    -*) refuse "\`pixi $subcommand $option\` is not possible in a task" ;;
    *) break ;;
  esac
  shift
done

manifest=$(nearest pixi.toml . || nearest pyproject.toml '^\[tool.pixi.(workspace|project)]')
[ -z "$manifest" ] || is_built "$manifest" ||
  refuse "\`pixi $subcommand\` would use the packages of ${manifest#"$GREY_PROJECT"/}, which the task does not have; name that file in --environment"

# The environment is installed and active already.
case $subcommand in run | r) ;; *) exit 0 ;; esac
[ $# != 0 ] || refuse "\`pixi run\` needs a command"
real=$GREY_ENVIRONMENT/libexec/grey/pixi
if [ -x "$real" ] && [ -n "$manifest" ]; then
  # shellcheck disable=SC2086 # The options are words without spaces.
  exec "$real" run --as-is --environment "$own" $options -- "$@"
fi
# Pixi reads a single word as a line of shell.
[ $# != 1 ] || exec sh -c "$1"
exec "$@"
