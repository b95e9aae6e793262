"""The packages and the Python of this program as layers, which workers show to tasks at every isolation level."""

from __future__ import annotations

import json
import os
import posixpath
import sys
import sysconfig
from typing import TYPE_CHECKING, Any

from grey.errors import ConfigurationError

from .archives import read_archive
from .bundle import PACKAGES

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from .environment import Interpreter
    from .reading import Reading

MANIFEST = "grey-layer.json"
# In the variables of a manifest, the worker replaces this with the path of the layer.
PREFIX = "/grey-python-layer"
# Conda's Python looks for these files at the path of its installation, unless a variable names them.
CONDA_FILES = {"SSL_CERT_FILE": "ssl/cacert.pem", "PYTHONTZPATH": "share/zoneinfo"}


def read_layers(reading: Reading, packages: Mapping[str, Path], own: Interpreter | None) -> dict[str, Any]:
    """Add the archives. Returns the members of a task that name them."""
    if not sys.platform.startswith("linux"):
        text = f'`environment="local"` would send programs for {sys.platform}, but workers run Linux'
        raise ConfigurationError(text, 'write "auto", which builds it on a worker from your lock file')

    def layer(files: Mapping[str, Path], what: str, **manifest: object) -> dict[str, Any]:
        texts = {MANIFEST: json.dumps({"prefix": PREFIX, **manifest})}
        return read_archive(reading, files, what, texts=texts)._asdict()

    files = {f"packages/{name}": path for name, path in packages.items()}
    layers = [layer(files, "the search path of Python", variables={PACKAGES: f"{PREFIX}/packages"})]
    if own:
        paths = {"PATH": [posixpath.dirname(PREFIX + own.program.removeprefix(own.prefix))]}
        files = dict(own.files)
        # The program may name its library by an absolute path. Other programs search this directory, too.
        name = sysconfig.get_config_var("INSTSONAME")
        if library := files.get(f"lib/{name}") or files.get(f"lib64/{name}"):
            files[f"libpython/{name}"], paths["LD_LIBRARY_PATH"] = library, [f"{PREFIX}/libpython"]
        present = {*files, *map(posixpath.dirname, files)}
        variables = {variable: f"{PREFIX}/{path}" for variable, path in CONDA_FILES.items() if path in present}
        layers.append(layer(files, own.prefix, paths=paths, variables=variables))
    return {"environment_layers": layers, "architecture": os.uname().machine}
