# A shared home needs no open modes, and keeps each user's files from the other.
# Users: bob ada
# Prints: uid=2001(ada) gid=2001(ada) groups=2001(ada),3000(lab),3001(optics)
# Prints: ada cannot read /home/bob/users/private/result
(umask 077; echo "input of $USER" >input)
job -N2 'srun id; cat input; mkdir open filled; touch open/result filled/result; mv $(mktemp -p .) temporary
  mkdir -m 770 group; chgrp lab group; umask 077; mkdir private; echo mine >private/result'
cat private/result temporary
rm -r filled
sbatch --wait -a 1-3 -o 'open/%a.log' --wrap 'touch open/$SLURM_ARRAY_TASK_ID'
job 'for file in /home/bob/users/{input,private/result}; do cat $file || echo $USER cannot read $file; done
  echo $USER >>/home/bob/users/open/result || echo $USER cannot write; touch /home/bob/users/group/$USER'
(umask 027; sbatch --wait --wrap probe)
