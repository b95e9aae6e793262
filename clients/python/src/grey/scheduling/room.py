"""What the cluster says about its size, and about those who wait for it."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from grey.errors import GreyError, RefusedError

if TYPE_CHECKING:
    from grey.client import Client
    from grey.shipping.snapshots import Setup
    from grey.types import PartitionTerms, TenantDefaults, TenantRoom

    from .submission import Submitter

# The defaults of a tenant that the token cannot read. The submission of a job then says why.
USUAL = {"cpu_millicores": 1000, "memory_bytes": 64 << 20, "timeout_ms": 3_600_000}


class Room:
    """The latest status of an executor's tenant."""

    def __init__(self, client: Client, submitter: Submitter) -> None:
        self._client = client
        self._submitter = submitter
        self._tenant: str | None = None
        self._defaults: TenantDefaults | None = None
        self._room: TenantRoom | None = None
        self._partitions: list[PartitionTerms] = []

    def refresh(self) -> None:
        """Ask the cluster. Only the first answer is needed; without a later one, the last one holds."""
        try:
            self._submitter.patiently(self._ask) if self._defaults is None else self._ask()
        except RefusedError:
            return
        except GreyError:
            if self._defaults is None:
                raise

    def _ask(self) -> None:
        self._tenant = self._client.tenant or self._tenant or self._client.get_identity().get("tenant") or "default"
        status = self._client.get_tenant(self._tenant)
        if self._defaults is None:
            with contextlib.suppress(RefusedError):
                self._partitions = self._client.get_capacity(tenant=self._tenant).get("partitions", [])
        self._defaults, self._room = status["defaults"], status.get("room")

    def _amount(self, setup: Setup, member: str) -> int:
        default: int = {**USUAL, **(self._defaults or {})}[member]  # type: ignore[assignment]
        return int(setup.members.get(member, default))

    def timeout_ms(self, setup: Setup) -> int:
        """The timeout of a call."""
        timeout_ms, partition = self._amount(setup, "timeout_ms"), self._partition(setup)
        if partition is None or "timeout_ms" in setup.members:
            return timeout_ms
        return partition.get("default_timeout_ms") or min(timeout_ms, partition.get("max_timeout_ms") or timeout_ms)

    def max_timeout_ms(self, setup: Setup) -> int | None:
        """The longest timeout in the partition of a call."""
        partition = self._partition(setup)
        return partition.get("max_timeout_ms") if partition else None

    def _partition(self, setup: Setup) -> PartitionTerms | None:
        constraints = setup.members.get("constraints", {})
        name = constraints.get("partition") or constraints.get("labels", {}).get("partition")
        return next((one for one in self._partitions if (one["name"] == name if name else one["default"])), None)

    def size(self, setup: Setup) -> int | None:
        """The most calls with this setup that the workers could run at once, if there are any."""
        if not self._room or not self._room["cpu_millicores"]:
            return None
        by_cpu = self._room["cpu_millicores"] // max(1, self._amount(setup, "cpu_millicores"))
        return max(1, min(by_cpu, self._room["memory_bytes"] // max(1, self._amount(setup, "memory_bytes"))))

    def others_wait(self, own_tasks: int) -> bool:
        """Whether more tasks wait for room than so many of the tenant's."""
        return self._room is None or self._room["others_wait"] or self._room["waiting_tasks"] > own_tasks

    def owed(self, processes: int) -> int:
        """How many of so many processes have room that other tenants are owed."""
        return processes * self._room["owed_milli"] // 1000 if self._room else 0
