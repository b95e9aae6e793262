# Snakemake runs as a job, and submits its rules as further jobs.
# Packages: snakemake==9.27.2 snakemake-executor-plugin-slurm==2.8.0
cat >Snakefile <<'END'
rule total:
    input: expand("part-{n}", n=[1, 2])
    output: "total"
    shell: "cat {input} >{output}"

rule part:
    output: "part-{n}"
    resources: mem_mb=1000, runtime=10, slurm_partition="short"
    shell: "echo {wildcards.n} by $(id -un) in $SLURM_JOB_PARTITION >{output}"
END
trap 'cat driver.log' EXIT
sbatch --wait -p long -o driver.log --wrap 'python -m snakemake --executor slurm --jobs 2 --slurm-no-account \
  --slurm-status-command squeue --slurm-init-seconds-before-status-checks 2'
printf '%s by ada in short\n' 1 2 | diff - total
test "$(squeue -h -t COMPLETED | wc -l)" = 4
