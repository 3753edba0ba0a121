"""All that differs between the blocking client and the asyncio client.

The rest of the library is written once, as coroutines that wait only through a `Runtime`. The methods of `Blocking`
block the thread instead of suspending, so `run` can complete such a coroutine without an event loop.
"""

import random
import ssl
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing, asynccontextmanager, suppress
from inspect import isawaitable
from typing import Any, Protocol, cast
lazy import asyncio

import httpx

from ._errors import QuorateError

# Each watch and each waiting lock needs a connection, so a limit on connections could block a lease's renewal.
# An idle connection is not reused for long, because a NAT may have forgotten it.
_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=128, keepalive_expiry=10)
# httpx examines every connection for each request, so more concurrent calls than this only lower the rate.
_CONCURRENT_CALLS = 16


class Flag(Protocol):
    """An `Event` of `threading` or `asyncio`."""

    def is_set(self) -> bool: ...
    def set(self) -> None: ...


class Stopwatch:
    """Reads both clocks, because the monotonic one stops while the host is suspended."""

    def __init__(self) -> None:
        self._monotonic, self._wall = time.monotonic(), time.time()

    @property
    def seconds(self) -> float:
        return max(time.monotonic() - self._monotonic, time.time() - self._wall)


def backoff(failures: int, first: float = 0.02, longest: float = 1) -> float:
    """Returns the seconds to wait before a retry."""
    return min(longest, first * (1 << min(failures, 16))) * random.uniform(0.5, 1)


async def settled(result: object) -> object:
    """Awaits the result of an application's function, which need not be async."""
    return await result if isawaitable(result) else result


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Completes a coroutine that waits only through `Blocking`."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast("T", end.value)
    raise RuntimeError("a coroutine of the blocking client has suspended")


class Blocking:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.HTTPTransport(verify=tls, limits=_LIMITS)

    async def send(self, request: httpx.Request) -> httpx.Response:
        return self._transport.handle_request(request)

    async def read(self, response: httpx.Response) -> None:
        response.read()

    async def chunks(self, response: httpx.Response) -> AsyncGenerator[bytes]:
        try:
            for chunk in response.iter_bytes():
                yield chunk
        finally:
            response.close()

    async def begin_call(self, seconds: float) -> None:
        """The number of the application's threads already limits its calls."""

    def end_call(self) -> None:
        pass

    def flag(self) -> Flag:
        return threading.Event()

    async def sleep(self, seconds: float, unless: Flag | None = None) -> None:
        cast("threading.Event", unless or self.flag()).wait(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        threading.Thread(target=run, args=(work,), name="quorate", daemon=True).start()

    @asynccontextmanager
    async def interruptible(self) -> AsyncGenerator[Callable[[], None]]:
        """A thread cannot be interrupted."""
        yield lambda: None

    async def close(self) -> None:
        self._transport.close()


class Asyncio:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        self._calls = asyncio.Semaphore(_CONCURRENT_CALLS)
        self._tasks: set[asyncio.Task[None]] = set()

    async def send(self, request: httpx.Request) -> httpx.Response:
        return await self._transport.handle_async_request(request)

    async def read(self, response: httpx.Response) -> None:
        await response.aread()

    async def chunks(self, response: httpx.Response) -> AsyncGenerator[bytes]:
        async with aclosing(response):
            async for chunk in response.aiter_bytes():
                yield chunk

    async def begin_call(self, seconds: float) -> None:
        try:
            async with asyncio.timeout(seconds if self._calls.locked() else None):
                await self._calls.acquire()
        except TimeoutError:
            raise QuorateError("overloaded", "the call was not sent, because earlier calls took too long") from None

    def end_call(self) -> None:
        self._calls.release()

    def flag(self) -> Flag:
        return asyncio.Event()

    async def sleep(self, seconds: float, unless: Flag | None = None) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(cast("asyncio.Event", unless or self.flag()).wait(), max(seconds, 0.001))

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work, name="quorate")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    @asynccontextmanager
    async def interruptible(self) -> AsyncGenerator[Callable[[], None]]:
        """Yields a function that cancels the block, which then ends without an exception."""
        scope = asyncio.timeout(None)
        try:
            async with scope:
                yield lambda: scope.reschedule(0)
        except TimeoutError:
            if not scope.expired():
                raise

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._transport.aclose()


type Runtime = Blocking | Asyncio
