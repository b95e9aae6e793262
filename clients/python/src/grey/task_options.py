"""The options of tasks. `clients/generate` writes this file from the HTTP API and from `Options`."""

from __future__ import annotations

from typing import TYPE_CHECKING

# The members of `types.TaskRequest`. Calls import this package, and `types` would delay their start.
TASK_MEMBERS: dict[str, type] = {
    "absent_files": list,
    "after": list,
    "after_any": list,
    "allow_empty": bool,
    "api_access": bool,
    "architecture": str,
    "at_most_once": bool,
    "best_effort_outputs": bool,
    "cache": str,
    "channel": bool,
    "columns": list,
    "command": list,
    "commit": str,
    "constraints": dict,
    "count": int,
    "cpu_millicores": int,
    "devices": dict,
    "directories": list,
    "disconnect_ms": int,
    "disk_bytes": int,
    "download_cache": bool,
    "enter": bool,
    "env": dict,
    "environment_layers": list,
    "executor": str,
    "first_item": int,
    "gang": int,
    "gpu_memory_bytes": int,
    "gpu_milli": int,
    "gpu_model": str,
    "image": dict,
    "image_layers": list,
    "input_times": dict,
    "inputs": list,
    "inputs_from": list,
    "item_inputs": list,
    "items": dict,
    "items_after": list,
    "items_from": str,
    "keep_going": bool,
    "keep_on_cancel": bool,
    "list_changes": bool,
    "memory_bytes": int,
    "mounts": list,
    "name": str,
    "network": str,
    "no_index": bool,
    "offered_input": str,
    "open_files": int,
    "optional_outputs": list,
    "output_directories": bool,
    "output_limit_bytes": int,
    "output_paths": list,
    "outputs": list,
    "placeholders": bool,
    "placeholders_everywhere": bool,
    "preempt": bool,
    "preemptible": bool,
    "priority": int,
    "private_inputs": list,
    "processes": int,
    "purge_download_cache": bool,
    "reproducible": bool,
    "requeue": bool,
    "resume": bool,
    "retries": dict,
    "secret_env": dict,
    "secret_files": list,
    "secrets": list,
    "stdin": dict,
    "stop_grace_ms": int,
    "time_order": dict,
    "timeout_ms": int,
    "trees": list,
    "verify": str,
    "warn_before_ms": int,
    "warn_signal": str,
    "workdir": str,
}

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
        project: str | PathLike[str] | None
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
