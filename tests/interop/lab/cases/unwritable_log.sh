# Prints: failed
sbatch --wait -o /home/bob/log --wrap 'touch ran' || echo failed
test ! -e /home/bob/log
