"""Runs `job.sh` on 2 hosts, and prints its log: `run.py GREY NEW_DIRECTORY MPICH OPEN_MPI`."""

import sys
from pathlib import Path

import lab
from hosts import INSIDE, Site

grey, directory, *libraries = sys.argv[1:]
site = Site(nodes=["n1", "n2"], partitions={"batch": {}}, features={})
with lab.running(Path(directory), grey, site, {"mpi": Path(__file__).parent}) as hosts:
    ran = hosts.attempt(
        "ada", "sbatch", "--wait", f"{INSIDE}/mpi/job.sh", f"{INSIDE}/mpi", *libraries
    )
    print(ran.stderr + hosts.attempt("ada", "cat", "log").stdout, end="")
