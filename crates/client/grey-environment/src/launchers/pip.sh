#!/bin/sh
# Stands for pip in a task. Most environments have none, and that of the worker would tell of other packages.
# shellcheck source=/dev/null
. "@PREFIX@/common.sh"

[ ! -x "$GREY_ENVIRONMENT/bin/pip" ] || exec "$GREY_ENVIRONMENT/bin/pip" "$@"
real=$(real_program pip) || real=$(real_program pip3) ||
  refuse "neither the task's environment nor its worker has pip; add pip to the project's packages"
exec "$real" --python "$GREY_ENVIRONMENT/bin/python" "$@"
