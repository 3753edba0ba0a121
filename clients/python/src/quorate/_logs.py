"""Appends to a log, reads it, and consumes it with a position that is stored in the cluster."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any, Unpack, cast

from . import op
from ._caller import Call, Caller, Stopped
from ._errors import OutcomeUnknown, QuorateError
from ._ranges import MAX_PAGE, AsyncView
from ._runtime import Flag, Stopwatch, settled
from ._transact import AsyncTx, transact
from ._wire import IN_URL, Data, duration, in_url, value_of
from ._writes import delete_pages, write

type Handler = Callable[[Entry, AsyncTx], object]

# How long a node holds a follower's request. A blocked thread notices `stop` only afterwards.
_WAIT_SECONDS, _STOPPABLE_WAIT_SECONDS = 5, 1
# A consumer's transaction takes no further entry beyond these. The longer it runs, the more likely is a conflict.
_BATCH_ENTRIES, _BATCH_SECONDS = 256, 0.1


@dataclass(frozen=True, slots=True)
class Entry:
    position: int
    cursor: str
    """Save this instead of the position: it also reveals that a restore has set the log back."""
    value: bytes
    content_type: str
    appended_at: datetime | None


@dataclass(frozen=True, slots=True)
class LogInfo:
    first: int | None
    """The position of the oldest entry that is left."""
    last: int
    consumers: dict[str, int]
    """The position of each consumer."""


def _entry_of(fields: Any) -> Entry:
    time = fields["appended_at"] and datetime.fromtimestamp(fields["appended_at"] / 1000, UTC)
    return Entry(int(fields["position"]), fields["cursor"], value_of(fields), fields["content_type"], time)


class AsyncLog:
    """A sequence of entries, numbered from 1 in the order of their commits."""

    def __init__(self, caller: Caller, name: bytes) -> None:
        self._caller = caller
        self._name = name
        self._path = f"/v1/logs/{in_url(name)}"

    async def append(self, value: Data, **options: Unpack[op.AppendOptions]) -> int:
        """Adds an entry, and returns its position."""
        return cast("int", await write(self._caller, op.append(self._name, value, **options)))

    async def read(
        self, *, after: int | str = 0, follow: bool = False, stop: Flag | None = None
    ) -> AsyncGenerator[Entry]:
        """Yields the entries after a cursor, a position, `"oldest"` or `"latest"`.

        With `follow`, it waits for more entries, through any outage, until `stop` is set. It never skips or repeats an
        entry, and raises `log_truncated` or `log_rewound` instead.
        """
        with suppress(Stopped):
            page = await (self._caller.persist(stop, partial(self._page, after)) if follow else self._page(after))
            last = int(page["last"])
            while follow or page["entries"]:
                for entry in map(_entry_of, page["entries"]):
                    if stop:
                        self._caller.check(stop)
                    yield entry
                    if entry.position == last and not follow:
                        return
                page = await self._next_page(page["cursor"], follow, stop)

    async def consume(
        self, name: str, handler: Handler, *, after: int | str = 0, follow: bool = True, stop: Flag | None = None
    ) -> None:
        """Calls `handler(entry, tx)` for each entry after the stored position of the consumer `name`.

        The writes through `tx` commit together with the new position, so each entry takes effect once. As in
        `transact`, the handler may run more than once. A new consumer starts at `after`. Returns once `stop` is set, or
        without `follow` once it has caught up. If the handler raises, so does `consume`.
        """
        with suppress(Stopped):
            await _Consumer(self, self._consumer_key(name), handler, follow, stop).run(after)

    async def info(self) -> LogInfo:
        page = await self._page("latest", consumers="true")
        consumers = {each["name"]: int(each["position"]) for each in page["consumers"]}
        return LogInfo(page["first"] and int(page["first"]), int(page["last"]), consumers)

    async def trim(self, before: int, *, force: bool = False) -> int:
        """Deletes the entries below a position, but without `force` none that a consumer needs. Returns how many."""
        return await delete_pages(self._caller, self._path, {**IN_URL, "before": before, "force": str(force).lower()})

    async def delete(self) -> int:
        """Deletes all entries and consumers. A later append continues the numbering."""
        return await delete_pages(self._caller, self._path, IN_URL)

    async def delete_consumer(self, name: str) -> bool:
        return cast("bool", await write(self._caller, op.delete(self._consumer_key(name))))

    def _consumer_key(self, name: str) -> bytes:
        if not name or "/" in name:
            raise ValueError("a consumer's name must not be empty or have a slash")
        return self._name + b"/.consumers/" + name.encode()

    async def _page(self, after: int | str, seconds: float = 0, **more: str) -> Any:
        query = {
            **IN_URL,
            "after": after,
            "limit": MAX_PAGE,
            **more,
            **({"wait": duration(seconds)} if seconds else {}),
        }
        return await self._caller.json(Call("GET", self._path, query, wait=seconds))

    async def _next_page(self, cursor: str, follow: bool, stop: Flag | None) -> Any:
        if not follow:
            return await self._page(cursor)
        seconds = _STOPPABLE_WAIT_SECONDS if stop else _WAIT_SECONDS
        return await self._caller.persist(stop, partial(self._page, cursor, seconds))


class _HandlerFailed(Exception):
    """Carries the handler's exception as its cause, so that it is not taken for a failed commit."""

    def __init__(self, index: int) -> None:
        self.index = index


class _Consumer:
    """Each transaction compares the stored cursor, so a repeated commit or a second instance changes nothing."""

    def __init__(self, log: AsyncLog, key: bytes, handler: Handler, follow: bool, stop: Flag | None) -> None:
        self._log = log
        self._caller = log._caller
        self._key = key
        self._handler = handler
        self._follow = follow
        self._stop = stop

    async def run(self, after: int | str) -> None:
        last = 0 if self._follow else (await self._log.info()).last
        cursor = await self._retrying(partial(transact, self._caller, partial(self._register, after)))
        while True:
            try:
                page = await self._log._next_page(cursor, self._follow, self._stop)
            except QuorateError as error:
                if error.code not in ("log_truncated", "log_rewound"):
                    raise
                # Another instance may have moved on, so that the entries after this cursor were rightly trimmed.
                stored = await self._retrying(partial(AsyncView(self._caller).get, self._key))
                if stored is None or stored.value.decode() == cursor:
                    raise
                cursor = stored.value.decode()
                continue
            entries = [_entry_of(fields) for fields in page["entries"]]
            if not self._follow and not (entries and entries[0].position <= last):
                return
            cursor = await self._process(entries, cursor)

    async def _retrying[T](self, work: Callable[[], Awaitable[T]]) -> T:
        return await (self._caller.persist(self._stop, work) if self._follow else work())

    async def _register(self, after: int | str, tx: AsyncTx) -> str:
        """Returns the stored cursor. A new consumer stores its start, so that no trim passes it."""
        if stored := await tx.get(self._key):
            return stored.value.decode()
        page = await self._log._page(after)
        start: str = str(int(page["entries"][0]["position"]) - 1) if page["entries"] else page["cursor"]
        tx.put(self._key, start, content_type="text/plain")
        return start

    async def _process(self, entries: Sequence[Entry], cursor: str) -> str:
        """Handles the entries that follow `cursor`. Returns the stored cursor, which another instance can move."""
        size = _BATCH_ENTRIES
        while entries:
            batch, failure = entries[:size], None
            try:
                cursor = await self._retrying(partial(transact, self._caller, partial(self._handle, batch, cursor)))
            except _HandlerFailed as failed:
                # The stored position then shows which entry the handler fails on.
                with suppress(Exception):
                    await self._process(batch[: failed.index], cursor)
                failure = failed.__cause__
            except QuorateError as error:
                # The commit was refused because of one of the entries or their number, or its conflicts went on.
                if error.temporary or error.code == "key_not_found":
                    raise
                if len(batch) == 1 and error.code != "precondition_failed":
                    error.add_note(f"while committing entry {batch[0].position}")
                    raise
                size = max(1, len(batch) // 2)
                continue
            if failure:
                raise failure
            cursors = [entry.cursor for entry in entries]
            entries = entries[cursors.index(cursor) + 1 :] if cursor in cursors else []
        return cursor

    async def _handle(self, entries: Sequence[Entry], cursor: str, tx: AsyncTx) -> str:
        stored = await tx.get(self._key)
        if stored is None:
            # Starting over would apply every entry a second time.
            raise QuorateError("key_not_found", f"the consumer {self._key!r} was deleted while it ran")
        if stored.value.decode() != cursor:
            return stored.value.decode()
        started = Stopwatch()
        for index, entry in enumerate(entries):
            self._caller.check(self._stop)
            try:
                await settled(self._handler(entry, tx))
            except Exception as error:
                # After an outage the handler runs again, unless that could repeat a write of its own.
                if isinstance(error, QuorateError) and error.temporary and not isinstance(error, OutcomeUnknown):
                    raise
                raise _HandlerFailed(index) from error
            if started.seconds >= _BATCH_SECONDS:
                break
        tx.put(self._key, entry.cursor, content_type="text/plain", ttl="none")
        return entry.cursor
