# Users: ada bob
# Prints: bob RUNNING 10:00
cat >driver.sh <<'END'
#!/bin/bash
#SBATCH -t 10 -o driver.log -e errors -w n2
# The job must not depend on its user's own settings.
export HOME=/nonexistent
squeue -h -j $SLURM_JOB_ID -o '%u %T %l'
scontrol show job $SLURM_JOB_ID | grep -oE '(Command|WorkDir|TimeLimit|UserId)=\S*'
sbatch --wait -w n3 -o child.log --wrap 'id -un; hostname; exit 4'
echo "child $?"
sbatch -d afterok:$SLURM_JOB_ID -o later.log --wrap 'sbatch -o last.log --wrap "id -un"'
END
sbatch --wait driver.sh
cat driver.log child.log
