# /etc/profile resets the PATH of a login shell. Bash reads this file afterwards.
if shopt -q login_shell && [[ :$PATH: != *":$GREY_ENVIRONMENT/bin:"* ]]; then
  PATH="@PREFIX@/bin:${GREY_PROJECT_SITE:+${GREY_PROJECT_SITE%/lib/*}/bin:}$GREY_ENVIRONMENT/bin:$PATH"
fi

# shellcheck source=/dev/null
. "@PREFIX@/etc/profile.d/conda.sh"

# A script can read conda's files by their paths on its author's machine. Within a function, `declare` in a sourced file
# has another scope, so only such a script gets these two.
grey_conda_files='profile\.d/(conda|mamba)\.sh|(conda|mamba|forge)[^ ]*/bin/activate'
if [[ -n $GREY_CONDA_NAMES ]] &&
  { [[ ${BASH_EXECUTION_STRING-} =~ $grey_conda_files ]] || { [[ -f $0 ]] && grep -Eqs "$grey_conda_files" -- "$0"; }; }; then
  source() {
    case ${1-} in
      */profile.d/conda.sh | */profile.d/mamba.sh) ;;
      */envs/*/bin/activate) conda activate "${1%/bin/activate}" ;;
      *conda*/bin/activate | *mamba*/bin/activate | *forge*/bin/activate) conda activate "${@:2}" ;;
      *) builtin source "$@" ;;
    esac
  }
  # shellcheck disable=SC1090 # It calls the function above.
  .() { source "$@"; }
fi
unset grey_conda_files
