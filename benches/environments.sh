#!/usr/bin/env bash
# A project with NumPy, pandas and scikit-learn, with Grey and with uv alone: benches/environments.sh GREY
# It needs uv and access to PyPI.
set -euo pipefail
# shellcheck source=benches/timing.sh
. "$(dirname "$0")/timing.sh"
# shellcheck source=benches/local_cluster.sh
. "$(dirname "$0")/local_cluster.sh"

mkdir project
cat >project/train.py <<'END'
import numpy, pandas
from sklearn.linear_model import LinearRegression

data = pandas.DataFrame({"x": numpy.arange(100)})
print(round(LinearRegression().fit(data, 3 * data.x).coef_[0]))
END
in_project() { (cd project && "$@"); }
in_project uv init --quiet --bare
in_project uv add --quiet --no-sync numpy pandas scikit-learn
in_project "$grey" init --quiet
export UV_CACHE_DIR=$folder/cache/uv
# With this, uv would compile its packages in every run.
unset PYTHONDONTWRITEBYTECODE

both() { # NAME
  seconds in_project uv run python train.py >>"$1.uv"
  seconds in_project "$grey" run python train.py >>"$1.grey"
  grep -qx 3 log
}
start_empty() {
  "$grey" down --quiet
  chmod -R u+w .
  rm -rf cache data project/.venv
  seconds "$grey" run true >/dev/null
}
for _ in $(seq "${FIRST_ROUNDS:-3}"); do
  start_empty
  both first
done
for round in $(seq "${ROUNDS:-7}"); do
  echo "# $round" >>project/train.py
  both edited
done

# A worker removes the directory of a build in the background.
disk_kib() { du -sk --exclude attempts data | cut -f1; }
start_empty
empty_kib=$(disk_kib)
seconds in_project "$grey" run true >whole
whole_kib=$(disk_kib)
for package in idna tqdm attrs; do
  in_project uv add --quiet --no-sync "$package"
  seconds in_project "$grey" run true >>added
done

row "the first run, Grey / uv" first.grey first.uv
row "after an edit, Grey / uv" edited.grey edited.uv
row "one more package / the first build" added whole
echo "its disk: $((($(disk_kib) - whole_kib) / 3)) KiB / $((whole_kib - empty_kib)) KiB"
