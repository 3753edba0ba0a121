"""Follows the changes of keys across connections, and the whole states of a prefix."""

import json
from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Any, Literal

from ._caller import TRANSPORT_ERRORS, Call, Caller, Stopped
from ._errors import QuorateError, error_of
from ._ranges import MAX_PAGE, AsyncView, Range
from ._results import Item, item_of
from ._runtime import Flag, Stopwatch, backoff, settled
from ._wire import IN_URL, in_url, key_of, value_of

type OnStale = Callable[[QuorateError], object] | None

# A stream counts as stale once it has had no working connection for this many seconds.
_STALE_AFTER = 30


@dataclass(frozen=True, slots=True)
class Event:
    """`put`, `delete` and `expire` report a change of `key`. The other types concern the watch:

    - `synced`: it will miss no change from now on, and has sent the initial keys.
    - `reset`: discard your copy of the keys. They follow again.
    - `progress`: only other keys have changed, but there is a newer cursor to save.
    - `stale`: changes are not arriving, because of `error`. The watch keeps trying, and then yields `synced`.
    """

    type: Literal["put", "delete", "expire", "synced", "reset", "progress", "stale"]
    cursor: str
    """Pass it to `watch` to resume after this event."""
    key: bytes = b""
    value: bytes = b""
    revision: int = 0
    error: QuorateError | None = None


class Watch:
    def __init__(
        self, caller: Caller, keys: Mapping[str, bytes], initial: bool, cursor: str | None, stop: Flag | None
    ) -> None:
        """`keys` has either `key` or `prefix`."""
        self._caller = caller
        self._query = {**IN_URL, **{name: in_url(value) for name, value in keys.items()}}
        self._initial = initial
        self._cursor = cursor or ""
        self._stop = stop

    async def events(self) -> AsyncGenerator[Event]:
        caller, failures = self._caller, 0
        outage: Stopwatch | None = None
        last = Event("progress" if self._cursor else "reset", self._cursor)
        has_begun = is_synced = is_quiet = False
        with suppress(Stopped):
            while True:
                caller.check(self._stop)
                try:
                    async with aclosing(self._connection()) as events:
                        async for event in events:
                            caller.check(self._stop)
                            # Every connection begins with one of these, even if its node then cannot serve it.
                            if not has_begun or event.type not in ("synced", "reset"):
                                has_begun, outage, failures = True, None, 0
                            match event.type:
                                case "synced":
                                    is_news, is_synced = not is_synced, True
                                case "reset":
                                    is_news, is_synced = last.type != "reset", False
                                case "progress":
                                    is_news = is_quiet and event.cursor != last.cursor
                                case _:
                                    is_news = True
                            self._cursor, is_quiet = event.cursor, event.type == "progress"
                            if is_news:
                                yield (last := event)
                except QuorateError as error:
                    caller.check(self._stop)
                    if error.code == "cursor_expired" and self._initial:
                        self._cursor = ""
                    # An error before the first event is not retried, or a wrong endpoint would look like no changes.
                    elif not has_begun or not error.temporary:
                        raise
                    elif (outage := outage or Stopwatch()).seconds >= _STALE_AFTER and last.type != "stale":
                        is_synced = False
                        yield (last := Event("stale", self._cursor, error=error))
                await caller.runtime.sleep(backoff(failures), self._stop)
                failures += 1

    async def _connection(self) -> AsyncGenerator[Event]:
        """Yields the events of one connection, and then raises the reason for its end."""
        caller = self._caller
        start = {"cursor": self._cursor} if self._cursor else {"initial": str(self._initial).lower()}
        response = await caller.send(Call("GET", "/v1/watch", {**self._query, **start}, stream=True))
        endpoint, buffer = response.extensions["endpoint"], b""
        async with aclosing(caller.runtime.chunks(response)) as chunks:
            with suppress(*TRANSPORT_ERRORS):
                async for chunk in chunks:
                    if not self._cursor:
                        yield Event("reset", "")
                    # An event ends with an empty line. One that was cut off stays in the buffer.
                    *blocks, buffer = (buffer + chunk).split(b"\n\n")
                    for block in blocks:
                        if event := await self._decode(block, endpoint):
                            yield event
        caller.avoid(endpoint)
        raise QuorateError("unavailable", f"the watch on {endpoint} was interrupted")

    async def _decode(self, block: bytes, endpoint: str) -> Event | None:
        lines = dict(line.partition(b": ")[::2] for line in block.split(b"\n"))
        kind: Any = lines.get(b"event", b"").decode()
        cursor = lines.get(b"id", b"").decode()
        if kind in ("synced", "reset", "progress"):
            return Event(kind, cursor)
        if kind == "error":
            self._caller.avoid(endpoint)
            error = error_of(json.loads(lines[b"data"]))
            # A node ends the stream when its token is withdrawn. The next connection looks for a new token.
            raise QuorateError("unavailable", error.detail) if error.code == "unauthenticated" else error
        if kind not in ("put", "delete", "expire"):
            return None
        fields = json.loads(lines[b"data"])
        key, value, revision = key_of(fields), value_of(fields), int(fields["revision"])
        if fields.get("value_omitted"):
            item = await AsyncView(self._caller).get(key)
            if item is None or item.revision != revision:
                # The value is gone, and the event of the newer change follows.
                return None
            value = item.value
        return Event(kind, cursor, key, value, revision)


async def report_stale(error: QuorateError, on_stale: OnStale) -> None:
    if on_stale is None:
        raise error
    await settled(on_stale(error))


async def states(
    caller: Caller, prefix: bytes, on_stale: OnStale, stop: Flag | None
) -> AsyncGenerator[dict[str, Item]]:
    """A transaction reaches a watch as separate events, so they only trigger a read of the prefix at one instant."""
    view, is_synced = AsyncView(caller), False
    revisions: dict[bytes, int] | None = None

    async def read() -> list[Item]:
        nonlocal revisions
        started, failures = Stopwatch(), 0
        while True:
            try:
                page = await view._page({**Range(prefix).query(), "limit": MAX_PAGE})
                if "cursor" not in page:
                    return [item_of(fields) for fields in page["items"]]
                return [item async for item in view.list(prefix, snapshot=True)]
            except QuorateError as error:
                caller.check(stop)
                if not error.temporary and error.code != "snapshot_expired":
                    raise
                if started.seconds >= _STALE_AFTER:
                    started, revisions = Stopwatch(), None
                    await report_stale(error, on_stale)
            await caller.runtime.sleep(backoff(failures), stop)
            failures += 1

    with suppress(Stopped):
        async with aclosing(Watch(caller, {"prefix": prefix}, True, None, stop).events()) as events:
            async for event in events:
                if event.error:
                    revisions = None
                    await report_stale(event.error, on_stale)
                is_synced = event.type == "synced" or (is_synced and event.type not in ("reset", "stale"))
                if not is_synced or event.type == "progress" or (revisions is not None and _shows(revisions, event)):
                    continue
                started = Stopwatch()
                items = await read()
                pause = min(1, max(0.02, 2 * started.seconds))
                previous, revisions = revisions, {item.key: item.revision for item in items}
                if revisions != previous:
                    yield {item.key.decode(errors="surrogateescape"): item for item in items}
                # An atomic read of a busy range delays its writers.
                await caller.runtime.sleep(pause, stop)


def _shows(revisions: Mapping[bytes, int], event: Event) -> bool:
    """Whether the last state has been read after the event's change."""
    if event.key in revisions:
        return revisions[event.key] >= event.revision + (event.type != "put")
    return event.type in ("delete", "expire")
