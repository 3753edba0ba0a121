"""Reads of keys and ranges, in the present or in a snapshot."""

import math
from collections.abc import AsyncGenerator, Mapping
from contextlib import asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import Any, Self

from ._caller import Call, Caller
from ._errors import QuorateError
from ._results import Item, item_of, time_left
from ._wire import IN_URL, Data, in_url, to_bytes, to_key

MAX_PAGE = 1000
# A snapshot ends after a minute without use.
_RENEW_SECONDS = 15


@dataclass(frozen=True, slots=True)
class Range:
    """An empty bound is no bound."""

    prefix: bytes
    start: bytes = b""
    end: bytes = b""

    @classmethod
    def of(cls, prefix: Data, start: Data, end: Data) -> Self:
        return cls(to_bytes(prefix), to_bytes(start), to_bytes(end))

    def __contains__(self, key: bytes) -> bool:
        return key.startswith(self.prefix) and key >= self.start and (not self.end or key < self.end)

    def query(self) -> dict[str, object]:
        bounds = {"prefix": self.prefix, "start": self.start, "end": self.end}
        return {**IN_URL, **{name: in_url(bound) for name, bound in bounds.items() if bound}}


def list_query(keys: Range, reverse: bool, keys_only: bool) -> dict[str, object]:
    return {**keys.query(), "reverse": str(reverse).lower(), "keys_only": str(keys_only).lower()}


def checked_limit(limit: int | None) -> float:
    if limit is not None and limit < 0:
        raise ValueError("limit: must not be negative")
    return math.inf if limit is None else limit


class AsyncView:
    """Reads the keys of a range as they were at one instant. If that state is lost, calls raise `snapshot_expired`."""

    def __init__(self, caller: Caller, snapshot: str | None = None) -> None:
        self._caller = caller
        self._snapshot = {"snapshot": snapshot} if snapshot else {}

    async def get(self, key: Data) -> Item | None:
        """Reads a key. Returns None if it does not exist."""
        key = to_key(key)
        try:
            response = await self._caller.send(Call("GET", f"/v1/kv/{in_url(key)}", {**IN_URL, **self._snapshot}))
        except QuorateError as error:
            if error.code == "key_not_found":
                return None
            raise
        headers = dict(response.headers.items())
        return Item(
            key,
            response.content,
            int(headers["etag"].removeprefix("W/").strip('"')),
            int(headers["x-quorate-version"]),
            headers["content-type"],
            time_left(headers.get("x-quorate-expires-in")),
            headers.get("x-quorate-lease"),
        )

    async def list(
        self,
        prefix: Data = b"",
        *,
        start: Data = b"",
        end: Data = b"",
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        snapshot: bool = False,
    ) -> AsyncGenerator[Item]:
        """Yields the keys with a prefix, from `start` up to but excluding `end`, in byte order.

        Each page of up to 1,000 keys shows its own instant, unless `snapshot` is true.
        """
        keys, left = Range.of(prefix, start, end), checked_limit(limit)
        query = list_query(keys, reverse, keys_only)
        async with open_view(self._caller, keys) if snapshot and not self._snapshot else nullcontext(self) as view:
            while left > 0:
                page = await view._page({**query, "limit": min(left, MAX_PAGE)})
                for fields in page["items"]:
                    yield item_of(fields)
                if "cursor" not in page:
                    return
                query["cursor"], left = page["cursor"], left - len(page["items"])

    async def count(self, prefix: Data = b"", *, start: Data = b"", end: Data = b"") -> int:
        """Returns the number of keys in a range."""
        return sum([page["count"] async for page in self._counts(Range.of(prefix, start, end).query())])

    async def _counts(self, query: Mapping[str, object]) -> AsyncGenerator[Any]:
        yield (page := await self._page({**query, "count_only": "true"}))
        while "cursor" in page:
            yield (page := await self._page({**query, "count_only": "true", "cursor": page["cursor"]}))

    async def _page(self, query: Mapping[str, object]) -> Any:
        return await self._caller.json(Call("GET", "/v1/kv", {**query, **self._snapshot}))


@asynccontextmanager
async def open_view(caller: Caller, keys: Range) -> AsyncGenerator[AsyncView]:
    snapshot = (await caller.json(Call("POST", "/v1/snapshots", keys.query())))["snapshot"]
    path, released = f"/v1/snapshots/{snapshot}", caller.runtime.flag()

    async def renew() -> None:
        while not caller.closed:
            await caller.runtime.sleep(_RENEW_SECONDS, released)
            if released.is_set():
                return
            # The next read reports a lost snapshot.
            with suppress(QuorateError):
                await caller.send(Call("POST", f"{path}/renew", timeout=caller.timeout))

    caller.runtime.spawn(renew())
    try:
        yield AsyncView(caller, snapshot)
    finally:
        released.set()
        # A snapshot that is not released ends soon, so this is not worth a long wait.
        with suppress(QuorateError):
            await caller.send(Call("DELETE", path, timeout=1))
