#!/bin/sh
# Stands for conda, mamba and micromamba in a task.
# shellcheck source=/dev/null
. "@PREFIX@/common.sh"
tool=${0##*/}

# Whether a name or a path means the task's environment.
is_own() {
  # shellcheck disable=SC3013 # Every shell of Linux has -ef.
  if [ "$1" -ef "$GREY_ENVIRONMENT" ]; then return 0; fi
  name=${1%/}
  case :$GREY_CONDA_NAMES: in *":${name##*/}:"*) ;; *) return 1 ;; esac
}

refuse_other() {
  own=${GREY_CONDA_NAMES:+; it is called ${GREY_CONDA_NAMES%%:*}}
  refuse "the task has one environment, and not conda's $1$own; name the file of that one in --environment"
}

case ${1-} in
  shell | shell.* | init)
    [ "$1" = init ] || echo ". '@PREFIX@/etc/profile.d/conda.sh'"
    exit 0
    ;;
  info)
    if [ "${2-}" = --base ]; then echo "@PREFIX@"; exit 0; fi
    ;;
  deactivate) exit 0 ;;
  # The function in conda.sh evaluates the output.
  activate)
    shift
    while [ $# -gt 1 ]; do shift; done
    if [ $# = 0 ] || is_own "$1"; then
      # Another environment may have been activated since the start.
      if [ "${CONDA_PREFIX:-$GREY_ENVIRONMENT}" != "$GREY_ENVIRONMENT" ]; then
        # shellcheck disable=SC2016 # The caller expands them.
        echo 'export CONDA_PREFIX="$GREY_ENVIRONMENT" PATH="@PREFIX@/bin:${GREY_PROJECT_SITE:+${GREY_PROJECT_SITE%/lib/*}/bin:}$GREY_ENVIRONMENT/bin:$PATH"'
      fi
      exit 0
    fi
    real=$(real_program "$tool") || refuse_other "$1"
    if [ "$tool" = conda ]; then exec "$real" shell.posix activate "$1"; fi
    exec "$real" shell activate --shell posix "$1"
    ;;
  run)
    shift
    while [ $# != 0 ]; do
      option=$1
      case $option in -n | --name | -p | --prefix | --cwd) [ $# = 1 ] || { option=$1=$2; shift; } ;; esac
      case $option in
        --) shift; break ;;
        --no-capture-output | --live-stream | -s | -v* | --verbose) ;;
        --cwd=*) cd "${option#*=}" || exit ;;
        -n=* | --name=* | -p=* | --prefix=*)
          if ! is_own "${option#*=}"; then
            real=$(real_program "$tool") || refuse_other "${option#*=}"
            shift
            exec "$real" run "${option%%=*}" "${option#*=}" "$@"
          fi
          ;;
        -*) refuse "\`$tool run $option\` is not possible in a task" ;;
        *) break ;;
      esac
      shift
    done
    [ $# != 0 ] || refuse "\`$tool run\` needs a command"
    exec "$@"
    ;;
esac
if real=$(real_program "$tool"); then exec "$real" "$@"; fi
refuse "a task has only \`$tool activate\` and \`$tool run\`, but not \`$tool ${1-}\`; change the packages on your machine"
