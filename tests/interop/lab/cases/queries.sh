# Foreign clients read these answers.
# Prints: n[1-3]
id=$(sbatch --parsable -w n1 -o /dev/null --wrap 'touch started; exec sleep 600')
await test -e started
scancel -v "$id" 2>&1 | grep -o 'Terminating job.*'
scontrol show hostlist n1,n2,n3
sinfo -h -p short -o '%R %p'
sinfo -h -R
squeue -h --start
