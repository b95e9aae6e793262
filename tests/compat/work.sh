# The work that tests/record_release.rs records. A file `expected/TASK` has the output of a task that still waits.

# A directory with every kind of entry. The large file is a blob of its own, and the others share a pack.
make_project() {
  mkdir -p expected project/src/empty
  for number in $(seq 40); do echo "$number" >"project/src/f$number"; done
  yes large | head -c 600000 >project/large
  printf '#!/bin/sh\necho script\n' >project/run.sh
  chmod +x project/run.sh
  ln -s src/f7 project/link
}

# The first task of the job that a task file describes.
submit() { grey submit "$1" --json | sed -n 's/.*"first_task": *"\(t[0-9]*\)".*/\1/p'; }

# The job that a task file describes, once it has succeeded.
run_job() {
  job=$(grey submit "$1" --json | sed -n 's/.*"job": *"\(j[0-9]*\)".*/\1/p')
  grey job wait "$job" >&2 && echo "$job"
}

# Fills the cache with a task for each option that is a part of its key.
run_cached() {
  make_project
  seq 3 >lines.txt
  printf 'seed,rate\n1,0.5\n2,0.25\n' >table.csv
  echo 'void _exit(int); void _start(void) { _exit(0); }' | cc -x c -static -nostartfiles -s -o exit -
  tar -cf tree.tar exit
  echo '{"config":{"Env":["FROM=image"]}}' >config.json
  echo '[{"Config":"config.json","Layers":["tree.tar"]}]' >manifest.json
  tar -cf image.tar manifest.json config.json tree.tar
  printf value | grey secret set TOKEN
  grey tenant network default host
  cat >cached.yaml <<'END'
version: 1
name: cached
cache: always
task:
  - { name: plain, command: [echo, plain] }
  - { name: env, command: [printenv, A], env: { A: "1", B: two } }
  - { name: stdin, command: [cat], stdin: lines.txt }
  - { name: inputs, command: [ls], inputs: [lines.txt, { path: project/run.sh, to: bin/run }] }
  - { name: directory, command: [ls], inputs: [project] }
  - { name: project, command: [./run.sh], project: project }
  - { name: workdir, command: [ls], project: project, workdir: src }
  - { name: absolute-workdir, command: [pwd], workdir: / }
  - { name: outputs, command: [sh, -c, "echo a >a.txt; seq 3000 >b.txt"], outputs: "*.txt" }
  - { name: optional, command: [touch, a.log], optional_outputs: ["*.log", "*.core"] }
  - { name: paths, command: [touch, out/a, b], output_paths: [out/a, b] }
  - { name: many, command: [sh, -c, "mkdir d; seq 1100 | split -l1 -a3 - d/"], outputs: "d/*" }
  - { name: cpu, command: [echo, cpu], cpu: 500m }
  - { name: memory, command: [echo, memory], memory: 64MiB }
  - { name: disk, command: [echo, disk], disk: 10MiB }
  - { name: devices, command: [echo, devices], devices: { fpga: 1 } }
  - { name: gpu, command: [echo, gpu], gpu: 2 }
  - { name: labels, command: [echo, labels], constraints: { labels: { zone: a } } }
  - { name: sandbox, command: [echo, sandbox], constraints: { sandbox: process-group, tier: software } }
  - { name: limits, command: [echo, limits], processes: 20, open_files: 100, memory: 64MiB, cpu: 1 }
  - { name: full, command: [echo, full], constraints: { sandbox: full } }
  - { name: host, command: [echo, host], constraints: { sandbox: full }, network: host }
  - { name: internet, command: [echo, internet], network: internet }
  - { name: mounts, command: [ls, /data], mounts: [{ name: data, path: /data }] }
  - { name: trees, command: [ls, /opt/env], trees: { /opt/env: tree.tar } }
  - { name: image, command: [/exit], image: image.tar }
  - { name: secrets, command: [echo, secrets], secrets: TOKEN }
  - { name: secret-files, command: [echo, secret-files], secret_files: TOKEN }
  - { name: secret-env, command: [echo, secret-env], secret_env: { HIDDEN: value } }
  - { name: verify, command: [echo, verify], verify: always }
  - name: policy
    command: [echo, policy]
    timeout: 5m
    priority: 7
    retries: { failure: 2, infrastructure: 1 }
    stop_grace: 9s
    disconnect: 1h
    output_limit: 1MiB
    preempt: true
  - { name: count, command: [printenv, GREY_INDEX], count: 2 }
  - { name: items, command: [printenv, GREY_ITEM], each: [a, b] }
  - { name: range, command: [sh, -c, "echo $0 >n$0", "{}"], each: { range: 1..2, placeholders: true }, outputs: "n*" }
  - { name: lines, command: [printenv, GREY_ITEM], each: { lines: lines.txt } }
  - { name: files, command: [cat, "{}"], each: { files: "project/src/f1?", placeholders: true } }
  - { name: csv, command: [echo, "{seed}", "{rate}"], each: { csv: table.csv } }
  - { name: grid, command: [echo, "{a}{b}"], each: { grid: { a: [1, 2], b: [x] } } }
  - { name: after, command: [echo, after], after: plain }
  - { name: after-any, command: [ls, outputs], after_any: outputs, inputs: [{ from: outputs }] }
  - { name: from, command: [ls, earlier], inputs: [{ from: range, to: earlier }] }
  - { name: from-many, command: [ls], inputs: [{ from: many }] }
  - { name: each-from, command: [wc, -c, "{}"], each: { from: outputs } }
  - { name: each-after, command: [echo, "{}"], each: { after: range } }
END
  grey submit --wait cached.yaml
}

# The same for version 2 of task files, whose results come with a list of what they have read.
run_watched() {
  cat >watched.yaml <<'END'
version: 2
name: watched
cache: true
task:
  - { name: plain, command: [echo, plain] }
  - { name: project, command: [./run.sh], project: project }
  - { name: full, command: [echo, full], constraints: { sandbox: full } }
  - { name: architecture, command: [echo, architecture], architecture: x86_64 }
  - { name: workers, command: [echo, workers], constraints: { workers: w1, avoid_workers: w2 } }
  - { name: any-labels, command: [echo, any-labels], constraints: { any_labels: [{ zone: a }, { zone: b }] } }
  - { name: whole-worker, command: [echo, whole-worker], cpu: 2, constraints: { whole_worker: true } }
  - { name: warning, command: [echo, warning], timeout: 5m, warn_before: 1m }
  - { name: policy, command: [echo, policy], enter: false, reproducible: true, keep_on_cancel: false }
  - { name: items, command: [sh, -c, "echo $WORD >$WORD"], each: [a, b], env: { WORD: "{}" }, outputs: "{}" }
  - { name: index, command: [printenv, GREY_INDEX], each: [a, b] }
  - { name: each-from, command: [wc, -c, "{}"], each: { from: items } }
  - { name: at-most-once, command: [echo, at-most-once], at_most_once: true }
  - { name: project-files, command: [./run.sh], project: project, project_files: [run.sh] }
  - { name: in-place, command: [cat, a, b], inputs: [{ from: items, to: . }] }
  - { name: wildcards, command: [ls, -R], inputs: ["project/src/f{1,2}?"] }
  - { name: own-input, command: [ls, -R], each: [f1, f2], inputs: ["project/src/{}"] }
END
  job=$(run_job watched.yaml)
  grey job proof "$job" --bundle watched.bundle --commands
  grey job result "$job" --results watched
}

# Prints a text that differs at every run, after the data of a file that Grey did not send.
run_reader() {
  echo first >/var/tmp/grey-recorded
  grey run --cache=strict -- /bin/cat /var/tmp/grey-recorded /proc/sys/kernel/random/uuid
  rm /var/tmp/grey-recorded
}

# Packs a conda environment whose program names its own prefix. Prints the job that uses it.
run_with_environment() {
  mkdir -p prefix/bin prefix/conda-meta
  echo packed >prefix/word
  printf '#!/bin/sh\ncat %s/prefix/word\n' "$PWD" >prefix/bin/tool
  chmod +x prefix/bin/tool
  echo '{ version: 2, task: [{ environment: local, cache: true, command: [tool] }] }' >environment.yaml
  job=$(CONDA_PREFIX=$PWD/prefix run_job environment.yaml)
  grey job proof "$job" --bundle environment.bundle --commands >&2
  echo "$job"
}

# These tasks wait, because the worker has stopped.
submit_waiting() {
  cat >waiting.yaml <<'END'
version: 1
task:
  - project: project
    inputs: [{ from: j1/many }]
    command: [sh, -c, "./run.sh; cat link; wc -c <large; ls -A src/empty; ls src | wc -l; cat $(find . -path '*/d/*') | wc -l"]
END
  printf 'script\n7\n600000\n41\n1100\n' >"expected/$(submit waiting.yaml)"

  echo '{ version: 2, task: [{ environment: local, command: [sh, -c, "tool; tool"] }] }' >waiting.yaml
  printf 'packed\npacked\n' >"expected/$(CONDA_PREFIX=$PWD/prefix submit waiting.yaml)"

  mkdir shell
  printf 'version = 2\nlike_shell = true\n[defaults]\nproject = "."\n' >shell/grey-project.toml
  touch -d @1000000000 shell/old
  task=$(cd shell && grey run --detach --download-cache --at-most-once -- stat -c %Y old)
  echo 1000000000 >"expected/$task"

  cat >job.sh <<'END'
#!/bin/sh
#SBATCH --chdir=/ --output=/dev/stdout --open-mode=append --job-name=steps --ntasks=2 --mem=100M --time=5
#SBATCH --signal=B:USR1@30 --comment=kept --export=WORD=exported
echo "$SLURM_JOB_NAME $1 $WORD $PWD $(umask)"
srun sh -c 'echo "of $SLURM_NTASKS"'
END
  first=$(umask 027 && sbatch --parsable job.sh argument)
  printf 'steps argument exported / 0027\nof 2\nof 2\n' >"expected/t$first"
  array=$(sbatch --parsable -D / -o /dev/stdout --open-mode=append --export=NONE -d "afterok:$first" -a 3,7%1 \
    --wrap 'echo "element $SLURM_ARRAY_TASK_ID"')
  echo "element 3" >"expected/t$array"
  echo "element 7" >"expected/t$((array + 1))"
}

# Stores an input and an output of 2 parts each, and a log.
run_with_bucket() {
  yes input | head -c 9000000 >input
  grey run --in input --out output -- sh -c 'tr i o <input >output; seq 5000' >/dev/null
}
