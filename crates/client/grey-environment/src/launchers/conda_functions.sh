# shellcheck shell=sh
# Stands for the file by which a shell learns conda's commands.
grey_conda() {
  if [ "${2-}" != activate ]; then
    # shellcheck disable=SC2145 # The first argument is the name of the tool.
    "@PREFIX@/bin/$@"
    return
  fi
  # Few scripts check whether the activation has worked, and this one must not go on with other packages.
  # shellcheck disable=SC2145
  grey_activation=$("@PREFIX@/bin/$@") || exit 2
  eval "$grey_activation"
}
conda() { grey_conda conda "$@"; }
mamba() { grey_conda mamba "$@"; }
micromamba() { grey_conda micromamba "$@"; }
