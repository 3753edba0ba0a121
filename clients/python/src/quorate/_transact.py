"""Runs a function as an optimistic transaction.

A run records its reads and buffers its writes. The commit compares all reads at one instant. If they hold, the function
has seen exactly the state of that instant. Otherwise it runs again.
"""

import builtins
import re
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import reduce
from itertools import takewhile
from typing import Unpack

from . import op
from ._caller import Caller
from ._errors import OutcomeUnknown, QuorateError
from ._ranges import MAX_PAGE, AsyncView, Range, checked_limit, list_query, open_view
from ._results import Item, item_of
from ._runtime import Stopwatch, backoff
from ._wire import Data, to_key
from ._writes import txn
from .op import Condition, Op

# A snapshot can delay writers, so a function that only reads first has this many runs without one.
_RUNS_BEFORE_SNAPSHOT = 2


def _common_prefix(a: bytes, b: bytes) -> bytes:
    return bytes(x for x, _ in takewhile(lambda pair: pair[0] == pair[1], zip(a, b, strict=False)))


def _overwrites(write: Op) -> bool:
    return write.kind == "delete" or (write.kind == "put" and write.fields.get("ttl") != "keep")


def _applied(state: Op | None, write: Op) -> Op | None:
    """Applies a write to a key's state, given as the put that would produce it, or as None for a missing key."""
    expiry = {name: text for name, text in (state or write).fields.items() if name in ("ttl", "expires_at", "lease")}
    match write.kind:
        case "delete":
            return None
        case "touch":
            return state and replace(state, fields={**write.fields, **_content_type(state)})
        case "put" if not _overwrites(write):
            return replace(write, fields={**(expiry if state else {}), **_content_type(write)})
        case "put":
            return write
    stored = (state.value or b"") if state else b"0"
    total = int(stored) + int(write.fields.get("by", 1)) if re.fullmatch(rb"0|-?[1-9]\d{0,18}", stored) else None
    if total is not None and not int(write.fields.get("min", total)) <= total <= int(write.fields.get("max", total)):
        raise QuorateError("out_of_range", f"the counter {write.key!r} would be {total}")
    if total is None or not -(2**63) <= total < 2**63:
        raise QuorateError("not_a_number", f"the value of {write.key!r} or the sum is not a decimal int64")
    return Op("put", write.key, b"%d" % total, state.fields if state else {**expiry, "content_type": "text/plain"})


def _content_type(put: Op) -> dict[str, str]:
    return {"content_type": put.fields.get("content_type", "application/octet-stream")}


def _item(put: Op) -> Item:
    return Item(put.key, put.value or b"", 0, 0, _content_type(put)["content_type"])


class AsyncTx:
    """The reads and writes of one run of a `transact` function. Reads see the run's own writes."""

    def __init__(self, caller: Caller, snapshot: tuple[bytes, AsyncView] | None) -> None:
        self._caller = caller
        self._snapshot = snapshot
        # Whether all reads have come from the snapshot, and the prefix that they have in common.
        self._is_consistent = True
        self._prefix: bytes | None = None
        self._stored: dict[bytes, Item | None] = {}
        self._listed: set[bytes] = set()
        self._fingerprints: set[str] = set()
        self._writes: dict[bytes, list[Op]] = {}
        self._logs: dict[bytes, list[Op]] = {}
        self._has_ended = False

    async def get(self, key: Data) -> Item | None:
        """Reads a key. Returns None if it does not exist."""
        key = to_key(key)
        self._listed.add(key)
        if key in self._writes:
            state = await self._state(key)
        else:
            state = (await self._entries(Range(key, key, key + b"\0"))).get(key)
            if state is None:
                return await self._read(key)
        return _item(state) if state else None

    async def list(
        self,
        prefix: Data = b"",
        *,
        start: Data = b"",
        end: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
    ) -> builtins.list[Item]:
        """Returns the keys of a range. The commit depends on the whole range, or on the part that `limit` leaves."""
        keys, wanted = Range.of(prefix, start, end), checked_limit(limit)
        own = {key: await self._state(key) for key in builtins.list(self._writes) if key in keys}
        own |= await self._entries(keys)
        view, query = self._source(keys), {**list_query(keys, reverse, keys_only), "fingerprint": "true"}
        items: builtins.list[Item] = []
        while len(items) < wanted:
            page = await view._page({**query, "limit": min(MAX_PAGE, wanted - len(items) + len(own))})
            self._fingerprints.add(page["fingerprint"])
            items += [item for item in map(item_of, page["items"]) if item.key not in own]
            if "cursor" not in page:
                break
            query["cursor"] = page["cursor"]
        items += [_item(replace(state, value=b"") if keys_only else state) for state in own.values() if state]
        items = sorted(items, key=lambda item: item.key, reverse=reverse)[:limit]
        self._listed.update(item.key for item in items)
        return items

    async def count(self, prefix: Data = b"", *, start: Data = b"", end: Data = b"", limit: int | None = None) -> int:
        """Returns the number of keys that `list` would return."""
        keys = Range.of(prefix, start, end)
        if limit is not None or any(key in keys for key in self._writes) or await self._entries(keys):
            return len(await self.list(prefix, start=start, end=end, limit=limit, keys_only=True))
        pages = [page async for page in self._source(keys)._counts({**keys.query(), "fingerprint": "true"})]
        self._fingerprints.update(page["fingerprint"] for page in pages)
        return sum(page["count"] for page in pages)

    def put(self, key: Data, value: Data, **options: Unpack[op.Value]) -> None:
        """Writes a key. If this run has read or listed the key, it keeps its expiry or lease unless you pass one."""
        write = op.put(key, value, **options)
        keeps = write.key in self._listed and not write.fields.keys() & {"ttl", "expires_at", "lease"}
        self._write(replace(write, fields={**write.fields, "ttl": "keep"}) if keeps else write)

    def delete(self, key: Data) -> None:
        self._write(op.delete(key))

    def incr(self, key: Data, by: int = 1, **options: Unpack[op.Counter]) -> None:
        """Adds to a counter. That causes no conflict, unless the run also uses the key in another way."""
        self._write(op.incr(key, by, **options))

    def touch(self, key: Data, **options: Unpack[op.Expiry]) -> None:
        self._write(op.touch(key, **options))

    def append(self, log: Data, value: Data, **options: Unpack[op.Content]) -> None:
        """Adds an entry to a log. All logs of a transaction must share one hash tag."""
        write = op.append(log, value, **options)
        self._write(write)
        self._logs[write.key] = self._writes[write.key]

    def _write(self, write: Op) -> None:
        self._check_running()
        if guards := write.fields.keys() & op.Guard.__optional_keys__:
            raise TypeError(f"unexpected keyword argument {guards.pop()!r}")
        earlier = self._writes.setdefault(write.key, [])
        if earlier and (earlier[0].kind == "append") != (write.kind == "append"):
            raise ValueError(f"a transaction cannot both append to the log {write.key!r} and write its counter")
        # An increment with bounds is kept, because it must still fail the transaction if it leaves them.
        if _overwrites(write) and not any(each.fields.keys() & {"min", "max"} for each in earlier):
            earlier.clear()
        earlier.append(write)

    def _check_running(self) -> None:
        if self._has_ended:
            raise RuntimeError("the transaction has ended; use it only within its function")

    def _source(self, keys: Range) -> AsyncView:
        self._check_running()
        prefix = keys.prefix or _common_prefix(keys.start, keys.end)
        self._prefix = _common_prefix(prefix if self._prefix is None else self._prefix, prefix)
        if self._snapshot and prefix.startswith(self._snapshot[0]):
            return self._snapshot[1]
        self._is_consistent = False
        return AsyncView(self._caller)

    async def _read(self, key: bytes) -> Item | None:
        if key in self._stored:
            return self._stored[key]
        # If concurrent tasks read the key, all of them must see the revision that the commit compares.
        return self._stored.setdefault(key, await self._source(Range(key)).get(key))

    async def _state(self, key: bytes) -> Op | None:
        """Returns the key's state after the writes so far. Reads the key if the state depends on that."""
        writes = self._writes[key].copy()
        stored = None if _overwrites(writes[0]) else await self._read(key)
        state = op.put(key, stored.value, content_type=stored.content_type, ttl="keep") if stored else None
        return reduce(_applied, writes, state)

    async def _entries(self, keys: Range) -> dict[bytes, Op]:
        """Returns the entries that the appends so far will add to a range. Their keys depend on the logs' counters."""
        entries = {}
        for log, appends in self._logs.copy().items():
            # An entry's key continues with digits, and ":" is the byte after "9".
            lowest = max(log + b"/0", keys.prefix, keys.start)
            if lowest < log + b"/:" and lowest in keys:
                counter = await self._read(log)
                for position, write in enumerate(appends, int(counter.value) + 1 if counter else 1):
                    key = b"%b/%020d" % (log, position)
                    if key in keys:
                        entries[key] = replace(write, key=key)
        return entries

    async def _merged_writes(self) -> builtins.list[Op]:
        """A transaction can write a key only once, except with increments and appends."""
        merged = []
        for key, writes in self._writes.items():
            if len(writes) == 1 or all(each.kind in ("incr", "append") for each in writes):
                merged += writes
            else:
                merged.append(await self._state(key) or op.delete(key))
        return merged

    async def _commit(self, writes: builtins.list[Op]) -> bool:
        """Applies the writes if all reads still hold, and returns whether they did."""
        reads = [op.if_revision(key, item.revision if item else 0) for key, item in self._stored.items()]
        reads += [Condition({"fingerprint": each}) for each in self._fingerprints]
        if not writes and (len(reads) <= 1 or self._is_consistent):
            return True
        try:
            return (await txn(self._caller, reads, writes)).succeeded
        except OutcomeUnknown as error:
            # The key would invite a retry, but another run could apply the writes twice.
            error.idempotency_key = None
            raise


async def transact[T](caller: Caller, work: Callable[[AsyncTx], Awaitable[T]]) -> T:
    started, conflicts, read_only_runs = Stopwatch(), 0, 0
    prefix = None
    while True:
        async with AsyncExitStack() as stack:
            snapshot = None
            if prefix is not None and read_only_runs >= _RUNS_BEFORE_SNAPSHOT:
                # The function may still succeed without a snapshot.
                with suppress(QuorateError):
                    snapshot = prefix, await stack.enter_async_context(open_view(caller, Range(prefix)))
            tx, writes = AsyncTx(caller, snapshot), []
            try:
                result = await work(tx)
                writes = await tx._merged_writes()
            except Exception as error:
                tx._has_ended = True
                # Inconsistent reads may have caused the exception, so the function runs again if they were. An outage
                # cannot be their result, and another run could repeat a write whose outcome is unknown.
                failure = error if isinstance(error, QuorateError) else None
                has_expired = bool(snapshot and failure and failure.code == "snapshot_expired")
                if not has_expired and ((failure and failure.temporary) or await tx._commit([])):
                    raise
            else:
                tx._has_ended = True
                if await tx._commit(writes):
                    return result
        if started.seconds >= caller.timeout:
            raise QuorateError("precondition_failed", f"the transaction had a conflict in {conflicts + 1} runs")
        prefix, read_only_runs = tx._prefix, 0 if writes else read_only_runs + 1
        await caller.runtime.sleep(backoff(conflicts, 0.002, 0.25))
        conflicts += 1
