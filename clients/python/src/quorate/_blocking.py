"""The blocking client. It has no logic of its own: each method runs that of the asyncio client; see _runtime.py."""

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from datetime import timedelta
from functools import wraps
from inspect import isawaitable
from types import TracebackType
from typing import Any, Concatenate, Self, cast

from ._client import DEFAULT_TIMEOUT, AsyncClient
from ._credentials import CaSource, TokenSource
from ._leases import Lease
from ._locks import AsyncElection, Lock
from ._logs import AsyncLog, Entry
from ._ranges import AsyncView
from ._runtime import Blocking, Flag, run
from ._transact import AsyncTx
from ._wire import Data

type _Method[**P, R] = Callable[Concatenate[Any, P], R]


class _Facade[T]:
    def __init__(self, inner: T) -> None:
        self._inner = inner


def _adapted[**P, A, B](method: _Method[P, A], adapt: Callable[[A], B]) -> _Method[P, B]:
    @wraps(method)
    def adapted(self: _Facade[object], /, *args: P.args, **kwargs: P.kwargs) -> B:
        return adapt(method(self._inner, *args, **kwargs))

    return adapted


def _plain[**P](method: _Method[P, None]) -> _Method[P, None]:
    return _adapted(method, lambda _: None)


def _called[**P, R](method: _Method[P, Coroutine[Any, Any, R]]) -> _Method[P, R]:
    return _adapted(method, run)


def _iterated[**P, R](method: _Method[P, AsyncGenerator[R]]) -> _Method[P, Generator[R]]:
    def items(source: AsyncGenerator[R]) -> Generator[R]:
        try:
            while True:
                yield run(source.asend(None))
        except StopAsyncIteration:
            return
        finally:
            run(source.aclose())

    return _adapted(method, items)


class _Entered[A, B](AbstractContextManager[B]):
    def __init__(self, manager: AbstractAsyncContextManager[A], wrap: Callable[[A], B]) -> None:
        self._manager = manager
        self._wrap = wrap

    def __enter__(self) -> B:
        return self._wrap(run(self._manager.__aenter__()))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        run(self._manager.__aexit__(kind, error, traceback))


def _entered[**P, A, B](
    method: _Method[P, AbstractAsyncContextManager[A]], wrap: Callable[[A], B]
) -> _Method[P, AbstractContextManager[B]]:
    return _adapted(method, lambda manager: _Entered(manager, wrap))


def _not_awaitable[T](result: T) -> T:
    # An `async def` function would never run, and a consumer would pass its entries without handling them.
    if isawaitable(result):
        raise TypeError("the blocking client cannot run an async function; use AsyncClient")
    return result


class Tx(_Facade[AsyncTx]):
    """The reads and writes of one run of a `transact` function. Reads see the run's own writes."""

    get = _called(AsyncTx.get)
    list = _called(AsyncTx.list)
    count = _called(AsyncTx.count)
    put = _plain(AsyncTx.put)
    delete = _plain(AsyncTx.delete)
    incr = _plain(AsyncTx.incr)
    touch = _plain(AsyncTx.touch)
    append = _plain(AsyncTx.append)


class View(_Facade[AsyncView]):
    """Reads the keys of a range as they were at one instant. If that state is lost, calls raise `snapshot_expired`."""

    get = _called(AsyncView.get)
    list = _iterated(AsyncView.list)
    count = _called(AsyncView.count)


class Election(_Facade[AsyncElection]):
    """The leader is the holder of the lock with the election's name."""

    campaign = _entered(AsyncElection.campaign, lambda lock: cast("Lock", lock))
    leader = _called(AsyncElection.leader)
    observe = _iterated(AsyncElection.observe)


class Log(_Facade[AsyncLog]):
    """A sequence of entries, numbered from 1 in the order of their commits."""

    append = _called(AsyncLog.append)
    read = _iterated(AsyncLog.read)
    info = _called(AsyncLog.info)
    trim = _called(AsyncLog.trim)
    delete = _called(AsyncLog.delete)
    delete_consumer = _called(AsyncLog.delete_consumer)

    def consume(
        self,
        name: str,
        handler: Callable[[Entry, Tx], object],
        *,
        after: int | str = 0,
        follow: bool = True,
        stop: Flag | None = None,
    ) -> None:
        def handle(entry: Entry, tx: AsyncTx) -> object:
            return _not_awaitable(handler(entry, Tx(tx)))

        run(self._inner.consume(name, handle, after=after, follow=follow, stop=stop))

    consume.__doc__ = AsyncLog.consume.__doc__


class _ThreadClient(AsyncClient):
    _runtime = Blocking


class Client(_Facade[AsyncClient]):
    """A blocking client, which threads can share. It takes the arguments of `AsyncClient`."""

    def __init__(
        self,
        endpoints: Sequence[str],
        token: TokenSource = None,
        ca: CaSource = None,
        *,
        timeout: timedelta = DEFAULT_TIMEOUT,
        cluster_id: str | None = None,
    ) -> None:
        super().__init__(_ThreadClient(endpoints, token, ca, timeout=timeout, cluster_id=cluster_id))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def cluster_id(self) -> str | None:
        """None until a node has responded."""
        return self._inner.cluster_id

    close = _called(AsyncClient.close)
    get = _called(AsyncClient.get)
    put = _called(AsyncClient.put)
    delete = _called(AsyncClient.delete)
    incr = _called(AsyncClient.incr)
    touch = _called(AsyncClient.touch)
    list = _iterated(AsyncClient.list)
    count = _called(AsyncClient.count)
    delete_prefix = _called(AsyncClient.delete_prefix)
    delete_range = _called(AsyncClient.delete_range)
    batch = _called(AsyncClient.batch)
    txn = _called(AsyncClient.txn)
    view = _entered(AsyncClient.view, View)
    watch = _iterated(AsyncClient.watch)
    snapshots = _iterated(AsyncClient.snapshots)
    lease = _entered(AsyncClient.lease, lambda lease: cast("Lease", lease))
    lock = _entered(AsyncClient.lock, lambda lock: cast("Lock", lock))

    def transact[T](self, work: Callable[[Tx], T]) -> T:
        return run(self._inner.transact(lambda tx: _not_awaitable(work(Tx(tx)))))

    transact.__doc__ = AsyncClient.transact.__doc__

    def election(self, name: Data) -> Election:
        return Election(self._inner.election(name))

    def log(self, name: Data) -> Log:
        """The name must contain a hash tag, as `{orders}` does."""
        return Log(self._inner.log(name))
