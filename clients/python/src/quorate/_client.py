"""The asyncio client. The blocking client runs these same methods."""

import builtins
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import timedelta
from typing import Any, ClassVar, Self, Unpack, cast, overload
from urllib.parse import urlsplit
lazy import asyncio

from . import op
from ._caller import Caller
from ._credentials import CaSource, Tokens, TokenSource, Trust
from ._errors import LeaseLost
from ._leases import DEFAULT_TTL, Keeper, Lease
from ._locks import AsyncElection, Lock, hold
from ._logs import AsyncLog
from ._ranges import AsyncView, Range, open_view
from ._results import Item, TxnResult, Written
from ._runtime import Asyncio, Flag, Runtime, settled
from ._transact import AsyncTx, transact
from ._watch import Event, OnStale, Watch, states
from ._wire import Data, seconds, to_bytes, to_key
from ._writes import batch, delete_pages, txn, write

DEFAULT_TIMEOUT = timedelta(seconds=10)
# A write must not be retried after the cluster has forgotten its idempotency key.
_MAX_TIMEOUT = timedelta(minutes=5)


class AsyncClient(AsyncView):
    """A client for asyncio. It retries a call on other nodes until `timeout`, and never applies a write twice.

    Args:
        endpoints: The base URLs of one or more nodes.
        token: The access token, or a function that returns it. The function is called again when a node rejects it.
        ca: The CAs to trust: the path of a PEM file, its text, or an `SSLContext`. By default, the system's.
        timeout: The deadline of a call, including retries. At most five minutes.
        cluster_id: Use only this cluster. By default, the one that most endpoints belong to at the first call.
    """

    _runtime: ClassVar[type[Runtime]] = Asyncio

    def __init__(
        self,
        endpoints: Sequence[str],
        token: TokenSource = None,
        ca: CaSource = None,
        *,
        timeout: timedelta = DEFAULT_TIMEOUT,
        cluster_id: str | None = None,
    ) -> None:
        urls = [urlsplit(each) for each in endpoints]
        if not urls or not all(url.scheme in ("http", "https") and url.hostname and url.port != 0 for url in urls):
            raise ValueError("endpoints: expected a list of URLs such as http://127.0.0.1:7001")
        if ca and any(url.scheme == "http" for url in urls):
            raise ValueError("endpoints: must begin with https:// if there is a ca")
        if not 0 < seconds("timeout", timeout) <= _MAX_TIMEOUT.total_seconds():
            raise ValueError("timeout: must be positive and at most five minutes")
        trust, bases = Trust(ca), [*{url.geturl().rstrip("/") for url in urls}]
        runtime = type(self)._runtime(trust.context)
        super().__init__(Caller(runtime, bases, Tokens(token), trust, timeout.total_seconds(), cluster_id))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def cluster_id(self) -> str | None:
        """None until a node has responded."""
        return self._caller.cluster_id

    async def close(self) -> None:
        """Ends all streams, and closes the connections. Held leases and locks count as lost, and then expire."""
        await self._caller.close()

    async def put(self, key: Data, value: Data, **options: Unpack[op.PutOptions]) -> Written:
        """Writes a key. Without `ttl`, `expires_at` or `lease`, an earlier expiry is removed.

        If `if_match` or `if_none_match` does not hold, it raises `precondition_failed`.
        """
        return cast("Written", await write(self._caller, op.put(key, value, **options)))

    async def delete(self, key: Data, **options: Unpack[op.Guard]) -> bool:
        """Deletes a key. Returns whether it existed."""
        return cast("bool", await write(self._caller, op.delete(key, **options)))

    async def incr(self, key: Data, by: int = 1, **options: Unpack[op.IncrOptions]) -> int:
        """Adds to a counter, and returns the sum. A missing key counts as 0, and only such a key gets the expiry.

        A sum outside `min` and `max` raises `out_of_range`.
        """
        return cast("int", await write(self._caller, op.incr(key, by, **options)))

    async def touch(self, key: Data, **options: Unpack[op.TouchOptions]) -> Written | None:
        """Sets a key's expiry, or removes it with `ttl="none"`. Returns None if the key does not exist."""
        return cast("Written | None", await write(self._caller, op.touch(key, **options)))

    async def delete_prefix(self, prefix: Data) -> int:
        """Deletes all keys with a prefix, not atomically. Returns their number."""
        return await delete_pages(self._caller, "/v1/kv", Range(to_key(prefix)).query())

    async def delete_range(self, start: Data, end: Data) -> int:
        """Deletes the keys from `start` up to but excluding `end`, not atomically. Returns their number."""
        return await delete_pages(self._caller, "/v1/kv", Range(b"", to_key(start), to_key(end)).query())

    async def batch(self, ops: Iterable[op.Op]) -> builtins.list[Any]:
        """Runs any number of operations, not atomically, and those on one key in order. Returns their results.

        Each is what the method of its name returns. If any has failed, it raises `BatchError`, which has all results.
        """
        return await batch(self._caller, ops)

    async def txn(
        self,
        when: Iterable[op.Condition] = (),
        then: Iterable[op.Op] = (),
        otherwise: Iterable[op.Op] = (),
        *,
        idempotency_key: str | None = None,
    ) -> TxnResult:
        """Atomically runs the operations in `then` if all conditions hold, and those in `otherwise` if not."""
        return await txn(self._caller, when, then, otherwise, idempotency_key)

    @overload
    async def transact[T](self, work: Callable[[AsyncTx], Awaitable[T]]) -> T: ...
    @overload
    async def transact[T](self, work: Callable[[AsyncTx], T]) -> T: ...
    async def transact(self, work: Callable[[AsyncTx], object]) -> object:
        """Runs `work(tx)`, and commits its writes if nothing that it has read through `tx` has changed.

        Otherwise `work` runs again, until `precondition_failed` at the timeout. If it raises, nothing is written.
        """
        return await transact(self._caller, lambda tx: settled(work(tx)))

    def view(self, prefix: Data = b"", *, start: Data = b"", end: Data = b"") -> AbstractAsyncContextManager[AsyncView]:
        """Keeps a snapshot of a range while the `with` block runs."""
        return open_view(self._caller, Range.of(prefix, start, end))

    def watch(
        self,
        prefix: Data | None = None,
        *,
        key: Data | None = None,
        initial: bool = False,
        cursor: str | None = None,
        stop: Flag | None = None,
    ) -> AsyncGenerator[Event]:
        """Yields the changes of a `prefix` or a `key`, once and in order for each key, until `stop` is set.

        With `initial`, the current keys come first, and an expired cursor gives `reset` instead of `cursor_expired`.
        """
        keys = {name: to_bytes(value) for name, value in (("prefix", prefix), ("key", key)) if value is not None}
        if len(keys) != 1:
            raise TypeError("watch: expected either prefix or key")
        return Watch(self._caller, keys, initial, cursor, stop).events()

    def snapshots(
        self, prefix: Data, *, on_stale: OnStale = None, stop: Flag | None = None
    ) -> AsyncGenerator[dict[str, Item]]:
        """Yields the keys of a prefix at one instant, and again after they have changed, until `stop` is set.

        After an outage of 30 s it raises, or calls `on_stale(error)` and keeps trying.
        """
        return states(self._caller, to_bytes(prefix), on_stale, stop)

    @asynccontextmanager
    async def lease(
        self, *, ttl: timedelta = DEFAULT_TTL, near: Data | None = None
    ) -> AsyncGenerator[Lease[asyncio.Event]]:
        """Keeps a lease while the `with` block runs, and then deletes its keys. `near` stores it in a key's shard.

        If the lease is lost, its `lost` is set, an asyncio block is cancelled, and the block raises `LeaseLost`.
        """
        keeper = await Keeper.grant(self._caller, ttl, None if near is None else to_key(near))
        async with keeper.holding(LeaseLost, f"the lease {keeper.id}"):
            yield Lease(keeper)

    def lock(
        self, name: Data, *, ttl: timedelta = DEFAULT_TTL, wait: timedelta | None = None, holder: str = ""
    ) -> AbstractAsyncContextManager[Lock[asyncio.Event]]:
        """Waits for a lock, and holds it while the `with` block runs. After `wait`, it raises `LockTimeout`.

        `ttl` is how long the lock outlives a holder that has crashed. If the lock is lost, its `lost` is set, an
        asyncio block is cancelled, and the block raises `LockLost`.
        """
        return hold(self._caller, to_key(name), ttl, wait, holder)

    def election(self, name: Data) -> AsyncElection:
        return AsyncElection(self._caller, to_key(name))

    def log(self, name: Data) -> AsyncLog:
        """The name must contain a hash tag, as `{orders}` does."""
        return AsyncLog(self._caller, to_key(name))
