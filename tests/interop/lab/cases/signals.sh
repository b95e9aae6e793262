# Prints: COMPLETING
# Prints: saved
# Prints: got it
id=$(sbatch --parsable -a 1 -o /dev/null --wrap 'trap "await test -e go; echo saved >state; trap - TERM; kill $$" TERM; touch up; sleep 100 & wait')
await test -e up
scancel "$id"
squeue -h -j "$id" -o %T
touch go
await sh -c "! squeue -h -j $id | grep -q ."
cat state
srun bash -c 'trap "echo got it; exit 0" USR1; echo ready; while :; do sleep 0.1; done' >said 2>/dev/null &
await grep -q ready said
kill -USR1 $!
wait
cat said
