# Prints: :gcc unset
# Prints: 65536
export MARK='a b' OTHER=1
job --export=NONE 'module load gcc; echo $LOADEDMODULES ${MARK:-unset}; echo $HOME $USER'
job --export=MARK,NEW=2 'echo $MARK $NEW ${OTHER:-unset}'
job 'module load gcc; echo $LOADEDMODULES $MARK'
ulimit -S -s 65536 -n 777
job -N2 'ulimit -s; srun sh -c "ulimit -s"; ulimit -Ss 4096; srun sh -c "ulimit -s"; ulimit -n'
