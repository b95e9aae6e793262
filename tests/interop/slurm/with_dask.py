"""Workers of Dask in jobs."""

from dask_jobqueue import SLURMCluster
from distributed import Client

if __name__ == "__main__":
    scheduler = {"dashboard": False, "dashboard_address": "127.0.0.1:0"}
    worker = ["--no-dashboard", "--dashboard-address", "127.0.0.1:0"]
    options = {
        "interface": "lo",
        "scheduler_options": scheduler,
        "worker_extra_args": worker,
    }
    with (
        SLURMCluster(cores=1, memory="1GB", **options) as cluster,
        Client(cluster) as client,
    ):
        cluster.scale(jobs=2)
        client.wait_for_workers(2, timeout=180)
        print(sum(client.gather(client.map(abs, range(100)))))
        print(type(client.submit(divmod, 1, 0).exception()).__name__)
