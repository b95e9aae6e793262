#!/usr/bin/env python3
"""A login host and 4 nodes that run Debian's Slurm or Grey. It needs root, and several labs can run at once.

lab.py DIR up slurm [SITE.json]    DIR must be new; it gets the logs, and DIR/home is the shared /home
lab.py DIR up GREY [SITE.json]     GREY is the path of the binary
lab.py DIR USER[@HOST] COMMAND...  as ada, bob or root, who is Grey's operator
lab.py DIR down
"""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grey_cluster
import real_slurm
from hosts import Hosts, Site


def start(hosts: Hosts, system: str, site: Site, shared: dict[str, Path], *, outlives_caller: bool) -> None:
    is_slurm = system == "slurm"
    hosts.boot(site, shared if is_slurm else {**shared, "client/grey": Path(system)}, outlives_caller=outlives_caller)
    try:
        (real_slurm.start if is_slurm else grey_cluster.start)(hosts, site)
    except BaseException:
        hosts.halt()
        raise


@contextmanager
def running(directory: Path, system: str, site: Site, shared: dict[str, Path]) -> Iterator[Hosts]:
    hosts = Hosts(directory)
    start(hosts, system, site, shared, outlives_caller=False)
    try:
        yield hosts
    finally:
        hosts.halt()


def main() -> None:
    match sys.argv[1:]:
        case [directory, "up", system, *file]:
            site = Site(**json.loads(Path(file[0]).read_text())) if file else Site()
            start(Hosts(Path(directory)), system, site, {}, outlives_caller=True)
        case [directory, "down"]:
            Hosts(Path(directory)).halt()
        case [directory, login, *words] if words:
            user, _, host = login.partition("@")
            line = Hosts(Path(directory)).command(user, host or "login", *words)
            os.execvp(line[0], line)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
