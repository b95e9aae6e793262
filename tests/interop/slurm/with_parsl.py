"""Apps of Parsl in a job, and a job that fails."""

import time

import parsl
from parsl.executors import HighThroughputExecutor
from parsl.launchers import SrunLauncher
from parsl.providers import SlurmProvider


@parsl.python_app
def square(number):
    """Run on a worker."""
    return number * number


if __name__ == "__main__":
    provider = SlurmProvider(launcher=SrunLauncher())
    executor = HighThroughputExecutor(address="127.0.0.1", provider=provider)
    with parsl.load(parsl.Config(executors=[executor], usage_tracking=0)):
        print([square(number).result(timeout=180) for number in range(3)])
    provider.worker_init = "exit 3"
    job = provider.submit("true", 1)
    while not provider.status([job])[0].terminal:
        time.sleep(0.5)
    print(provider.status([job])[0].state.name)
