#!/usr/bin/env bash
# Publishes studies with the binary of a release, as its manual says, for tests/compat/studies.rs.
#
#   tests/compat/studies.sh BINARY FOLDER
#
# It needs uv, Poetry and pixi to write lock files, and access to PyPI and conda-forge.
set -euo pipefail

folder=$(realpath "$2")
scratch=$(mktemp -d)
install -D "$1" "$scratch/bin/grey"
mkdir "$scratch/published" "$scratch/home"

# Bundles and lock files disclose the settings of their author, so programs get none of yours.
isolated() { # PROGRAM ARGUMENT...
  local program
  program=$(type -P "$1")
  env --ignore-environment PATH=/usr/bin:/bin HOME="$scratch/home" "${trust[@]}" "$program" "${@:2}"
}
locking() {
  local trust=(SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt REQUESTS_CA_BUNDLE=/etc/ssl/certs/ca-certificates.crt)
  isolated "$@"
}
trust=()
grey() { isolated "$scratch/bin/grey" "$@"; }
git() { isolated git -c init.defaultBranch=main -c user.name=Ada -c user.email=ada@example.com "$@"; }
trap 'grey down; rm -rf "$scratch"' EXIT

# Stages that run the scripts of a project with defaults, which has every kind of entry, and files that are not sent.
write_project() {
  mkdir -p data lib notes
  printf 'version = 2\nlike_shell = true\n\n[defaults]\nenv = { UNIT = "cm" }\n' >grey-project.toml
  echo '*.log' >.gitignore
  echo 'notes/' >.greyignore
  echo private >run.log
  echo 'a draft' >notes/draft.txt
  seq 10 >data/numbers.txt
  ln -s data/numbers.txt numbers.txt
  echo '{ total += $1 } END { print total, ENVIRON["UNIT"] }' >lib/sum.awk
  printf '#!/bin/sh\ngrep "[02468]$" numbers.txt >even.txt\n' >pick.sh
  chmod +x pick.sh
  cat >job.toml <<'END'
version = 2
cache = true

[[task]]
name = "pick"
project = "."
command = ["./pick.sh"]
outputs = ["even.txt"]

[[task]]
name = "sum"
project_files = ["lib"]
inputs = [{ from = "pick", to = "." }]
command = ["sh", "-c", "awk -f lib/sum.awk even.txt >total.txt"]
outputs = ["total.txt"]
END
}

# Version 1 has other defaults: every task gets its index, wildcards match hidden files, and results are by task.
write_version_1() {
  mkdir -p code data
  echo 'wc -l <"$GREY_ITEM" >"lines-$GREY_INDEX.txt"' >code/count.sh
  seq 3 >data/a.txt
  seq 5 >data/.b.txt
  cat >job.toml <<'END'
version = 1

[[task]]
name = "count"
project = "code"
each = { files = "data/*.txt" }
command = ["sh", "count.sh"]
outputs = ["lines-*.txt"]

[[task]]
name = "join"
inputs = [{ from = "count", to = "counts" }]
command = ["sh", "-c", "find counts -type f | sort | xargs cat >all.txt"]
outputs = ["all.txt"]
END
}

# Every kind of wildcard, beside files that they must not match.
write_wildcards() {
  mkdir -p samples/deep/er reference
  for name in a1 a2 a10 b1 c1 .hidden deep/d1 deep/er/e1 'with space' Zürich; do echo "$name" >"samples/$name.txt"; done
  for name in a1 a2 b1; do echo "reference of $name" >"reference/$name.ref"; done
  echo other >samples/a1.csv
  cat >job.toml <<'END'
version = 2

[[task]]
name = "each"
each = { files = "samples/{a,b}?.txt" }
inputs = ["reference/{/.}.ref"]
command = ["sh", "-c", "cat \"$0\" \"$1\" >\"$2\"", "{}", "reference/{/.}.ref", "{/.}.out"]
outputs = ["{/.}.out"]

[[task]]
name = "star"
each = { files = "samples/*.txt" }
command = ["wc", "-c", "{}"]

[[task]]
name = "all"
inputs = ["samples/**/*.txt", "reference/[ab]1.*", { from = "each", to = "each" }]
command = ["sh", "-c", "find samples reference each -type f | sort >files.txt"]
outputs = ["*.txt"]
END
}

# A table as Excel saves it in German. Windows-1252 differs from Latin-1 in the euro sign and the dash.
write_table() {
  printf 'Probe;Größe;Preis\r\nZürich;007;3,50 €\r\n"Orléans; Süd";12;4–5 €\r\n;;\r\n' |
    iconv -f UTF-8 -t WINDOWS-1252 >samples.csv
  cat >job.toml <<'END'
version = 2

[[task]]
name = "label"
each = { csv = "samples.csv" }
env = { PRICE = "{Preis}" }
command = ["sh", "-c", "echo \"$GREY_ITEM_PROBE: $0, $PRICE\" >\"size-$0.txt\"", "{Größe}"]
outputs = ["size-{Größe}.txt"]
END
}

# One array is empty because no file matches, and another one because the stage before it writes none.
write_empty_array() {
  mkdir outliers
  echo 'None so far.' >outliers/README
  cat >job.toml <<'END'
version = 2

[[task]]
name = "listed"
each = { files = "outliers/*.csv" }
command = ["cp", "{}", "{/.}.checked"]
outputs = ["{/.}.checked"]

[[task]]
name = "search"
command = ["true"]
optional_outputs = ["*.csv"]

[[task]]
name = "found"
each = { from = "search" }
command = ["cp", "{}", "{/.}.checked"]
outputs = ["{/.}.checked"]

[[task]]
name = "report"
inputs = [{ from = "listed", to = "listed" }, { from = "found", to = "found" }]
command = ["sh", "-c", "find listed found -type f | wc -l >count.txt"]
outputs = ["count.txt"]
END
}

write_python_job() {
  echo 'import six; open("version.txt", "w").write(six.__version__ + "\n")' >report.py
  cat >job.toml <<'END'
version = 2

[[task]]
name = "report"
project = "."
command = ["python", "report.py"]
outputs = ["version.txt"]
END
}

write_uv() {
  write_python_job
  cat >pyproject.toml <<'END'
[project]
name = "study"
version = "1.0"
requires-python = ">=3.10"
dependencies = ["six==1.16.0"]

[dependency-groups]
dev = ["iniconfig==2.0.0"]
END
  locking uv lock
}

write_poetry() {
  write_python_job
  cat >pyproject.toml <<'END'
[tool.poetry]
package-mode = false

[tool.poetry.dependencies]
python = ">=3.10"
six = "1.16.0"
END
  locking poetry lock
}

# Without a lock file, the task has to ask for its environment.
write_conda() {
  write_python_job
  echo 'environment = "environment.yml"' >>job.toml
  cat >environment.yml <<'END'
channels: [conda-forge]
dependencies:
  - python=3.12
  - six
END
}

write_pixi() {
  printf '[workspace]\nchannels = ["conda-forge"]\nplatforms = ["linux-64"]\n\n[dependencies]\njq = "*"\n' >pixi.toml
  echo '[1, 2, 3]' >numbers.json
  cat >job.toml <<'END'
version = 2

[[task]]
name = "sum"
project = "."
command = ["sh", "-c", "jq add numbers.json >total.txt"]
outputs = ["total.txt"]
END
  locking pixi lock
}

publish() { # STUDY
  local published=$scratch/published/$1
  mkdir "$published" "$scratch/$1"
  cd "$scratch/$1"
  git init -q
  "write_$1"
  git add .
  git commit -qm "Add the study"
  git tag v1
  grey submit job.toml --wait --results "$published/results"
  grey job proof --bundle "$published/study.bundle" --commands
  grey cluster root >"$published/root.json"
  # The author goes on working, so only `--commit` finds the task file that ran.
  sed -i 's/^command = .*/command = ["false"]/' job.toml
  git commit -qam "Begin the next study"
  git bundle create -q "$published/repository.bundle" HEAD main v1

  cd "$published"
  git clone -q repository.bundle "$scratch/clone-$1"
  grey verify --strict --root root.json study.bundle --task-file "$scratch/clone-$1/job.toml" --results results \
    --commit v1 || echo "$1 has the gaps above"
}

for study in project version_1 wildcards table empty_array uv poetry conda pixi; do publish "$study"; done
tar -c --sort=name --numeric-owner -C "$scratch/published" . | zstd -19 -qf -o "$folder/studies.tar.zst"
