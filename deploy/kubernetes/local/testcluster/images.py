"""Images without a container engine: reads deploy/image/Dockerfile, and writes the archive of `docker save`."""

import hashlib
import json
import os
import platform
import re
import subprocess
import tarfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from .state import Object
from .system import Failure

BASE = "debian:bookworm-slim"
LARGE_FILE_BYTES = 8 << 20
STAGES = {"grey": "server", "grey-worker": "worker"}
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# In the base image these are symlinks into /usr, which a layer must not replace with directories.
MERGED = ("bin", "sbin", "lib", "lib64")


@dataclass
class Image:
    names: list[str] = field(default_factory=list)
    files: dict[str, Path] = field(default_factory=dict)
    config: Object = field(default_factory=dict)
    env: dict[str, str] = field(default_factory=lambda: {"PATH": DEFAULT_PATH})
    on_base: bool = False


def read_stages(dockerfile: Path, context: dict[str, Path]) -> dict[str, Image]:
    """Refuses every instruction that it cannot carry out, so that an image never differs silently."""
    stages: dict[str, Image] = {}
    arguments: dict[str, str] = {}
    image = Image()
    for written in dockerfile.read_text().replace("\\\n", " ").splitlines():
        line = re.sub(r"\$\{(\w+)\}", lambda found: arguments.get(found[1], found[0]), written).strip()
        if not line or line.startswith("#"):
            continue
        match line.split():
            case ["ARG" | "ENV" as verb, pair] if re.fullmatch(r"\w+=[^$\"']*", pair):
                key, _, value = pair.partition("=")
                (arguments if verb == "ARG" else image.env)[key] = value
            case ["FROM", base, "AS", name] if base in (BASE, "scratch"):
                image = stages[name] = Image(on_base=base == BASE)
            case ["COPY", *sources, target] if sources and set(sources) <= set(context) and target.startswith("/"):
                for source in sources:
                    image.files[target + source if target.endswith("/") else target] = context[source]
            case ["USER", user]:
                image.config["User"] = user
            case ["ENTRYPOINT" | "CMD" as verb, first, *_] if first.startswith("["):
                image.config[verb.capitalize()] = json.loads(line.removeprefix(verb))
            case _:
                raise Failure(f"{dockerfile}: cannot carry out `{written}`; correct it, or extend {__file__}")
    return stages


def of_grey(checkout: Path, binary: Path, registry: str, tags: Sequence[str]) -> list[Image]:
    dockerfile = checkout / "deploy/image/Dockerfile"
    roots = Path(os.environ.get("SSL_CERT_FILE") or "/etc/ssl/certs/ca-certificates.crt")
    context = {file.name: file for file in dockerfile.parent.iterdir()} | {"grey": binary, "roots.pem": roots}
    stages = read_stages(dockerfile, context)
    for name, stage in STAGES.items():
        if stage not in stages:
            raise Failure(f"{dockerfile} has no stage `{stage}`, which the image `{name}` is built from")
        stages[stage].names = [f"{PurePosixPath(registry, name)}:{tag}" for tag in tags]
    return [stages[stage] for stage in STAGES.values()]


def starts_with(file: Path, *prefixes: bytes) -> bool:
    with file.open("rb") as data:
        return data.read(4).startswith(prefixes)


def libraries(program: Path) -> dict[str, Path]:
    """A release is static. A developer's binary is not, and brings its libraries along."""
    if not starts_with(program, b"\x7fELF"):
        return {}
    # `ldd` fails for a static program.
    listed = subprocess.run(["ldd", program.resolve()], capture_output=True, text=True, check=False).stdout
    return {os.path.normpath(path): Path(path) for path in re.findall(r"(/\S+) \(0x", listed)}


def write_layer(layer: Path, files: dict[str, Path]) -> Path:
    """Equal files yield equal layers, which the node stores once."""
    entries: dict[str, tarfile.TarInfo] = {}
    sources: dict[str, Path] = {}

    def add(name: str, kind: bytes) -> tarfile.TarInfo:
        entry = entries[name] = tarfile.TarInfo(name)
        entry.type, entry.mode = kind, 0o755
        return entry

    for target, source in files.items():
        path = PurePosixPath(target.lstrip("/"))
        if path.parts[0] in MERGED:
            add(path.parts[0], tarfile.SYMTYPE).linkname = f"usr/{path.parts[0]}"
            path = "usr" / path
        for parent in path.parents[:-1]:
            add(str(parent), tarfile.DIRTYPE)
        file = add(str(path), tarfile.REGTYPE)
        file.size = source.stat().st_size
        file.mode = 0o755 if starts_with(source, b"\x7fELF", b"#!") else 0o644
        sources[file.name] = source
    with tarfile.open(layer, "w") as archive:
        for name, entry in sorted(entries.items()):
            if name in sources:
                with sources[name].open("rb") as data:
                    archive.addfile(entry, data)
            else:
                archive.addfile(entry)
    return layer


def write_archive(scratch: Path, base: Path, images: Sequence[Image]) -> Path:
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    with tarfile.open(scratch / "images.tar", "w") as archive:

        def store(file: Path) -> str:
            with file.open("rb") as data:
                digest = hashlib.file_digest(data, "sha256").hexdigest()
            if digest not in archive.getnames():
                archive.add(file, digest)
            return digest

        manifest = []
        for image in images:
            files = {name: path for file in image.files.values() for name, path in libraries(file).items()}
            files |= image.files
            # Large files have a layer of their own, which images share.
            large = {name: files.pop(name) for name in list(files) if files[name].stat().st_size > LARGE_FILE_BYTES}
            layers = [store(base)] if image.on_base else []
            layers += [store(write_layer(scratch / "layer", part)) for part in (large, files) if part]
            config = {
                "os": "linux",
                "architecture": architecture,
                "config": image.config | {"Env": [f"{key}={value}" for key, value in image.env.items()]},
                "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer}" for layer in layers]},
            }
            (scratch / "config").write_text(json.dumps(config))
            manifest.append({"Config": store(scratch / "config"), "RepoTags": image.names, "Layers": layers})
        (scratch / "manifest").write_text(json.dumps(manifest))
        archive.add(scratch / "manifest", "manifest.json")
    return scratch / "images.tar"
