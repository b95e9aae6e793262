# shellcheck shell=sh
# Stands for conda's `source activate NAME`.
# shellcheck source=/dev/null
. "@PREFIX@/etc/profile.d/conda.sh"
conda activate "$@"
