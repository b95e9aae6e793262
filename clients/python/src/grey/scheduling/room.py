"""What the cluster says about its size, and about those who wait for it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from grey.errors import GreyError, RefusedError

if TYPE_CHECKING:
    from grey.client import Client
    from grey.options import Options
    from grey.types import TenantDefaults, TenantRoom

    from .submission import Submitter

# The defaults of a tenant that the token cannot read. The submission of a job then says why.
USUAL = {"cpu_millicores": 1000, "memory_bytes": 64 << 20, "timeout_ms": 3_600_000}


class Room:
    """The latest status of an executor's tenant. Earlier versions of Grey say nothing about the room."""

    def __init__(self, client: Client, submitter: Submitter) -> None:
        self._client = client
        self._submitter = submitter
        self._tenant: str | None = None
        self._defaults: TenantDefaults | None = None
        self._room: TenantRoom | None = None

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
        self._defaults, self._room = status["defaults"], status.get("room")

    def _amount(self, options: Options, member: str) -> int:
        default: int = {**USUAL, **(self._defaults or {})}[member]  # type: ignore[assignment]
        return int(options.members.get(member, default))

    def timeout_ms(self, options: Options) -> int:
        """The timeout of a call."""
        return self._amount(options, "timeout_ms")

    def size(self, options: Options) -> int | None:
        """The most calls with these options that the workers could run at once, if there are any."""
        if not self._room or not self._room["cpu_millicores"]:
            return None
        by_cpu = self._room["cpu_millicores"] // max(1, self._amount(options, "cpu_millicores"))
        return max(1, min(by_cpu, self._room["memory_bytes"] // max(1, self._amount(options, "memory_bytes"))))

    def others_wait(self, own_tasks: int) -> bool:
        """Whether more tasks wait for room than so many of the tenant's."""
        return self._room is None or self._room["others_wait"] or self._room["waiting_tasks"] > own_tasks

    def owed(self, processes: int) -> int:
        """How many of so many processes have room that other tenants are owed."""
        return processes * self._room["owed_milli"] // 1000 if self._room else 0
