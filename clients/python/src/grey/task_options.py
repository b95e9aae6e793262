"""The keywords of `grey.function`. `clients/generate` writes this file from `Options`."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import timedelta
    from os import PathLike
    from typing import Literal, TypedDict

    from .types import MountRequest

    class OptionKeywords(TypedDict, total=False):
        """The keywords of `grey.function`. None means the default."""

        cpu: float | str | None
        memory: int | str | None
        disk: int | str | None
        timeout: float | str | timedelta | None
        output_limit: int | str | None
        retries: int | None
        priority: int | None
        devices: Mapping[str, int] | None
        labels: Mapping[str, str] | None
        sandbox: str | None
        tier: str | None
        env: Mapping[str, str | float] | None
        secrets: Sequence[str] | None
        secret_files: Sequence[str] | None
        network: str | None
        mounts: Sequence[str | MountRequest] | None
        image: str | PathLike[str] | None
        trees: Mapping[str, str | PathLike[str]] | None
        environment: str | PathLike[str] | None
        processes: int | None
        open_files: int | None
        stop_grace: float | str | timedelta | None
        disconnect: float | str | timedelta | None
        project: str | PathLike[str] | Literal[False] | None
        inputs: Sequence[str | PathLike[str]] | Mapping[str, str | PathLike[str]] | None
        outputs: Sequence[str] | None
        cache: bool | Literal["always", "strict"] | None
        gpu: float | str | None
        gpu_model: str | None
        gpu_memory: int | str | None
        preemptible: bool | None
        preempt: bool | None
        secret_env: Mapping[str, str] | None
        keep_links: bool | None
        rehash: bool | None
        enter: bool | None
        reproducible: bool | None
        api_access: bool | None
        keep_on_cancel: bool | None
        extras: Sequence[str] | None
        groups: Sequence[str] | None
        refresh_environment: bool | None
        architecture: str | None
        partition: str | None
        workers: Sequence[str] | None
        avoid_workers: Sequence[str] | None
        any_labels: Sequence[Mapping[str, str]] | None
        whole_worker: bool | None
        download_cache: bool | None
        at_most_once: bool | None
