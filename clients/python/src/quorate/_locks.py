"""Locks and elections. Each acquisition has a lease of its own, and revoking that lease releases the lock."""

import json
import math
import threading
from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from datetime import timedelta
lazy import asyncio

from ._caller import Call, Caller, json_body, logger
from ._errors import LockLost, LockTimeout, QuorateError
from ._leases import DEFAULT_TTL, Keeper, Lease
from ._ranges import AsyncView
from ._runtime import Flag, Stopwatch, backoff
from ._watch import OnStale, Watch, report_stale
from ._wire import IN_URL, duration, in_url, seconds

# How long a node holds one request of a waiter. The place in the queue belongs to the lease, and outlasts the request.
_POLL_SECONDS = 5


class Lock[E: Flag = threading.Event](Lease[E]):
    """A held lock."""

    def __init__(self, keeper: Keeper, name: bytes, token: int) -> None:
        super().__init__(keeper)
        self.name = name
        self.token = token
        """The fencing token, which is higher than that of every earlier holder."""


@asynccontextmanager
async def hold(
    caller: Caller, name: bytes, ttl: timedelta, wait: timedelta | None, holder: str
) -> AsyncGenerator[Lock[asyncio.Event]]:
    keeper, token = await _acquire(caller, name, ttl, math.inf if wait is None else seconds("wait", wait), holder)
    async with keeper.holding(LockLost, f"the lock {name!r}"):
        yield Lock(keeper, name, token)


async def _acquire(caller: Caller, name: bytes, ttl: timedelta, wait: float, holder: str) -> tuple[Keeper, int]:
    """Waits through an outage, unless the client has never reached the cluster and so may have a wrong endpoint."""
    waited, failures = Stopwatch(), 0
    keeper = None
    try:
        while True:
            try:
                if keeper and not keeper.held:
                    # The former lease may still be in the queue, where the new one would wait behind it.
                    await keeper.revoke()
                    keeper = None
                keeper = keeper or await Keeper.grant(caller, ttl, name)
                poll = max(0.001, min(_POLL_SECONDS, wait - waited.seconds))
                query = {**IN_URL, "lease": keeper.id, "keep_place": "true", "wait": duration(poll)}
                body = json_body({"holder": holder})
                call = Call("POST", f"/v1/locks/{in_url(name)}", query, body, lease=keeper.id, wait=poll)
                token = int((await caller.json(call))["token"])
                if keeper.held:
                    return keeper, token
            except QuorateError as error:
                if keeper and error.code == "lease_not_found":
                    keeper.lose("it has expired or was revoked")
                elif error.code == "lock_held" and error.problem.get("reason") != "not_a_lock":
                    if waited.seconds >= wait:
                        raise LockTimeout("lock_held", f"the lock {name!r} was not free within {wait} s") from None
                    failures = 0
                elif error.temporary and caller.has_connected and waited.seconds < wait:
                    if failures == 0 and not caller.closed:
                        logger.warning("waiting for the cluster: %s", error)
                    await caller.runtime.sleep(backoff(failures))
                    failures += 1
                else:
                    raise
    except BaseException:
        if keeper:
            await keeper.revoke()
        raise


class AsyncElection:
    """The leader is the holder of the lock with the election's name."""

    def __init__(self, caller: Caller, name: bytes) -> None:
        self._caller = caller
        self._name = name

    def campaign(
        self, candidate: str, *, ttl: timedelta = DEFAULT_TTL, wait: timedelta | None = None
    ) -> AbstractAsyncContextManager[Lock[asyncio.Event]]:
        """Waits until this candidate is the leader, and resigns at the end of the `with` block. See `lock`."""
        return hold(self._caller, self._name, ttl, wait, candidate)

    async def leader(self) -> str | None:
        """Returns what the leader has passed to `campaign`, or None if there is no leader."""
        item = await AsyncView(self._caller).get(self._name)
        return self._holder(item.value) if item else None

    async def observe(self, *, on_stale: OnStale = None, stop: Flag | None = None) -> AsyncGenerator[str | None]:
        """Yields the current leader and then every change. The options are those of `snapshots`."""
        leader: str | None = None
        is_reported = False
        async with aclosing(Watch(self._caller, {"key": self._name}, True, None, stop).events()) as events:
            async for event in events:
                previous = leader
                if event.error:
                    await report_stale(event.error, on_stale)
                elif event.type == "put":
                    leader = self._holder(event.value)
                elif event.type in ("delete", "expire", "reset"):
                    leader = None
                if event.type in ("stale", "reset"):
                    is_reported = False
                elif leader != previous or not is_reported:
                    is_reported = True
                    yield leader

    def _holder(self, value: bytes) -> str:
        try:
            return str(json.loads(value)["holder"])
        except ValueError, KeyError, TypeError:
            raise QuorateError("conflict", f"the value of {self._name!r} is not a lock") from None
