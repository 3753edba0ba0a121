"""Renews a lease in the background, and tells its holder before the cluster can have ended it."""

import threading
from collections.abc import AsyncGenerator, Callable
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from typing import Self, cast

from ._caller import Call, Caller, json_body
from ._errors import LeaseLost, QuorateError
from ._runtime import Flag, backoff
from ._wire import IN_URL, duration, in_url, seconds

DEFAULT_TTL = timedelta(seconds=15)
# Fractions of the TTL. The lease counts as lost a little early, to allow for clock drift and late timers.
_RENEW_AFTER, _RENEWAL_TIMEOUT, _VALID_FOR = 1 / 3, 1 / 4, 0.9


class Keeper:
    def __init__(self, caller: Caller, lease_id: str, ttl: float, grant: Call) -> None:
        self.id = lease_id
        self.ttl = ttl
        self.lost = caller.runtime.flag()
        self._caller = caller
        # Runs from when the last successful grant or renewal was sent. Its response may have taken any time.
        self._renewed = grant.sent
        self._ended = caller.runtime.flag()
        self._why = "it was not renewed in time"
        self._interrupt: Callable[[], None] | None = None
        caller.tokens.remember(lease_id, grant.owner)
        caller.on_close.add(self._on_close)
        try:
            # The deadline has a task of its own, so that a renewal that hangs cannot delay it.
            caller.runtime.spawn(self._keep_renewing())
            caller.runtime.spawn(self._watch_deadline())
        except BaseException:
            self._end()
            raise

    @classmethod
    async def grant(cls, caller: Caller, ttl: timedelta, near: bytes | None) -> Self:
        ttl_seconds, place = seconds("ttl", ttl), {**IN_URL, "near": in_url(near)} if near else {}
        call = Call("POST", "/v1/leases", place, json_body({"ttl": duration(ttl_seconds)}))
        return cls(caller, (await caller.json(call))["id"], ttl_seconds, call)

    @property
    def held(self) -> bool:
        return not self._ended.is_set() and self._seconds_until(_VALID_FOR) > 0

    def lose(self, why: str) -> None:
        if not self._ended.is_set():
            self._why = why
            self._ended.set()
            self.lost.set()
            if self._interrupt:
                self._interrupt()

    async def revoke(self) -> None:
        """If the cluster is unavailable, the lease expires instead. After a loss, the wait for that is short."""
        timeout = min(self._caller.timeout, self.ttl) if self.held else 1
        self._end()
        with suppress(QuorateError):
            await self._caller.send(Call("DELETE", f"/v1/leases/{self.id}", lease=self.id, timeout=timeout))

    @asynccontextmanager
    async def holding(self, loss: type[LeaseLost], name: str) -> AsyncGenerator[None]:
        """Interrupts the block and raises `loss` if the lease is lost. Revokes the lease afterwards."""
        try:
            async with self._caller.runtime.interruptible() as self._interrupt:
                try:
                    yield
                finally:
                    self._interrupt = None
            if not self.held:
                self.lost.set()
                raise loss("lease_lost", f"{name} was lost: {self._why}")
        finally:
            await self.revoke()

    def _end(self) -> None:
        self._ended.set()
        self._caller.on_close.discard(self._on_close)

    def _on_close(self) -> None:
        self.lose("the client was closed")

    def _seconds_until(self, fraction: float) -> float:
        return fraction * self.ttl - self._renewed.seconds

    async def _watch_deadline(self) -> None:
        while self.held:
            # A timer does not run while the host is suspended, so the clocks are read at least once a second.
            await self._caller.runtime.sleep(min(1, self._seconds_until(_VALID_FOR)), self._ended)
        self.lose(self._why)

    async def _keep_renewing(self) -> None:
        caller = self._caller
        while True:
            await caller.runtime.sleep(max(self._seconds_until(_RENEW_AFTER), backoff(1)), self._ended)
            if not self.held:
                return
            timeout = min(caller.timeout, _RENEWAL_TIMEOUT * self.ttl)
            call = Call("POST", f"/v1/leases/{self.id}/renew", lease=self.id, timeout=timeout)
            try:
                await caller.send(call)
                if self.held:
                    self._renewed = call.sent
            except QuorateError as error:
                if error.code == "lease_not_found":
                    self.lose("it has expired or was revoked")
                elif self.held:
                    self._why = f"it was not renewed in time ({error})"


class Lease[E: Flag = threading.Event]:
    """A lease that renews itself while its `with` block runs. Pass it to `put` as `lease`."""

    def __init__(self, keeper: Keeper) -> None:
        self._keeper = keeper
        self.id = keeper.id
        self.lost = cast("E", keeper.lost)
        """Set once the lease has ended, or before it can have if renewals fail."""

    @property
    def held(self) -> bool:
        """Reads the clocks, so after a pause of the process it is false even before `lost` is set."""
        return self._keeper.held
