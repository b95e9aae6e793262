"""Keeps Ray from reporting its use, and from asking other hosts about this machine."""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile
from pathlib import Path


def start_ray(cpus):
    """Start Ray on loopback, and return its module."""
    home = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, home)
    # Without this file, Ray asks the metadata services of clouds, even if its usage statistics are off.
    Path(home, "ray_bootstrap_config.yaml").write_text("{}")
    # The last variable selects the loopback address, also on Linux.
    os.environ.update(HOME=home, RAY_USAGE_STATS_ENABLED="0", RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER="0")
    import ray

    ray.init(num_cpus=cpus, include_dashboard=False, logging_level="ERROR", log_to_driver=False)
    return ray
