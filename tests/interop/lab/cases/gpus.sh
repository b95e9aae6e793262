job --gres=gpu:a100:2 probe
job -N2 --ntasks-per-node=2 --gpus-per-task=1 'srun probe | sort'
job -N2 --gpus-per-node=4 'srun probe | sort'
