"""All that differs between the blocking client and the asyncio client.

The rest of the library is written once, as coroutines that wait only through a `Runtime`. The methods of `Blocking`
block the thread instead of suspending, so `run` can complete such a coroutine without an event loop.
"""

import os
import random
import ssl
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing, asynccontextmanager, nullcontext, suppress
from inspect import isasyncgen, isawaitable, isgenerator
from typing import Any, Protocol, cast
lazy import asyncio

import httpx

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
    # Its code would never run, and a consumer would pass its entries without handling them.
    if isgenerator(result) or isasyncgen(result):
        raise TypeError("the function must not be a generator, or return one")
    return await result if isawaitable(result) else result


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Completes a coroutine that waits only through `Blocking`."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast("T", end.value)
    raise RuntimeError("a coroutine of the blocking client has suspended")


def _is_stream(response: httpx.Response) -> bool:
    return "text/event-stream" in response.headers.get("content-type", "")


class Blocking:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._transports: dict[int, httpx.HTTPTransport] = {}
        # The number of the application's threads already limits its calls.
        self.turn = nullcontext()

    def _transport(self) -> httpx.HTTPTransport:
        """After a fork, the processes would read each other's responses from a shared connection."""
        pid = os.getpid()
        return self._transports.get(pid) or self._transports.setdefault(
            pid, httpx.HTTPTransport(verify=self._tls, limits=_LIMITS)
        )

    async def send(self, request: httpx.Request, stream: bool = False) -> httpx.Response:
        response = self._transport().handle_request(request)
        if not (stream and _is_stream(response)):
            response.read()
        return response

    async def chunks(self, response: httpx.Response) -> AsyncGenerator[bytes]:
        try:
            for chunk in response.iter_bytes():
                yield chunk
        finally:
            response.close()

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
        self._transport().close()


class Asyncio:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.turn = asyncio.Semaphore(_CONCURRENT_CALLS)

    async def send(self, request: httpx.Request, stream: bool = False) -> httpx.Response:
        async def exchange() -> httpx.Response:
            response = await self._transport.handle_async_request(request)
            if not (stream and _is_stream(response)):
                await response.aread()
            return response

        async def discard() -> None:
            with suppress(httpx.TransportError, OSError):
                await (await task).aclose()

        self._loop = self._loop or asyncio.get_running_loop()
        if self._loop is not asyncio.get_running_loop():
            raise RuntimeError("an AsyncClient works only in the event loop that has first used it")
        # httpx can leak the connection of a request that is cancelled, so the request runs until it ends by itself.
        task, ended = self.spawn(exchange()), asyncio.Event()
        task.add_done_callback(lambda _: ended.set())
        try:
            await ended.wait()
        except asyncio.CancelledError:
            self.spawn(discard())
            raise
        if task.cancelled():
            raise httpx.ReadError("the client was closed")
        return task.result()

    async def chunks(self, response: httpx.Response) -> AsyncGenerator[bytes]:
        async with aclosing(response):
            async for chunk in response.aiter_bytes():
                yield chunk

    def flag(self) -> Flag:
        return asyncio.Event()

    async def sleep(self, seconds: float, unless: Flag | None = None) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(cast("asyncio.Event", unless or self.flag()).wait(), max(seconds, 0.001))

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work, name="quorate")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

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
