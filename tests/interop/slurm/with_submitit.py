"""A map and a failure with submitit. With an argument, also a job that is requeued at its time limit."""

import os
import sys
import time

import submitit


class Training(submitit.helpers.Checkpointable):
    """Runs into the time limit, and ends after its second start."""

    starts = 0

    def __call__(self):
        """Count the start in the checkpoint."""
        self.starts += 1
        time.sleep(600 if self.starts == 1 else 0)
        return self.starts, os.environ["SLURM_RESTART_COUNT"]


executor = submitit.AutoExecutor(folder="logs", cluster="slurm")
executor.update_parameters(timeout_min=10, slurm_array_parallelism=2)
print([job.result() for job in executor.map_array(pow, range(3), [2] * 3)])
failing = executor.submit(divmod, 1, 0)
assert "ZeroDivisionError" in str(failing.exception())
while failing.get_info()["State"] == "RUNNING":
    time.sleep(0.1)
print(failing.state)
if sys.argv[1:]:
    executor.update_parameters(timeout_min=1, slurm_signal_delay_s=45)
    print(executor.submit(Training()).result())
