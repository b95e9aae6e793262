# shellcheck shell=sh
# The parts that the stand-ins of all tools share. A task's environment is built and read-only.
refuse() {
  echo "grey: $1" >&2
  exit 2
}

# Prints the path of the real program behind this stand-in.
real_program() (
  set -f
  IFS=:
  for directory in $PATH; do
    # shellcheck disable=SC3013 # Every shell of Linux has -ef.
    if [ -f "$directory/$1" ] && [ -x "$directory/$1" ] && ! [ "$directory" -ef "@PREFIX@/bin" ]; then
      echo "$directory/$1"
      return
    fi
  done
  return 1
)

# Prints the nearest file of the project with this name that has a line with this pattern.
nearest() (
  directory=$PWD
  until grep -Eqs "$2" "$directory/$1"; do
    [ "${directory#"$GREY_PROJECT"/}" != "$directory" ] || return 1
    directory=${directory%/*}
  done
  echo "$directory/$1"
)

# Whether the task has the packages of this file.
is_built() (
  [ "$GREY_PACKAGE_TOOL" != local ] || return 0
  set -f
  IFS=:
  for built in $GREY_UV_SOURCES; do
    # shellcheck disable=SC3013
    if [ "$1" -ef "$GREY_PROJECT/$built" ]; then return 0; fi
  done
  return 1
)

# Whether the task has the packages that an option such as --extra=test asks for.
is_selected() {
  case " $GREY_UV_OPTIONS :$1" in
    *" $1 "* | *" --all-extras "*:--extra=* | *" --all-groups "*:--group=*) ;;
    *) return 1 ;;
  esac
}

# Refuses a tool whose files have not given the task its packages.
must_be_own_tool() { # TOOL FILE
  case $GREY_PACKAGE_TOOL in
    "$1" | local) ;;
    *) refuse "the task's packages do not come from $2, so \`$1\` would give others; name that file in --environment" ;;
  esac
}
