"""Sends a call to one node after another until it has a result. docs/applications/other-languages.md has the rules."""

import json
import logging
import random
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Any
from urllib.parse import urlencode

import httpx

from ._credentials import Tokens, Trust
from ._errors import QuorateError, error_of, is_final, unknown_outcome
from ._runtime import Flag, Runtime, Stopwatch, backoff

logger = logging.getLogger("quorate")

TRANSPORT_ERRORS = (httpx.TransportError, OSError)
# An attempt gets a third of the call's timeout, so that another node can be tried, but within these seconds.
_MIN_ATTEMPT, _MAX_ATTEMPT = 2.5, 10
# A node reports progress on a watch every 5 s.
_MAX_SILENCE = 15
# During a rotation, the nodes and the client get their new files at slightly different times.
_TOKEN_GRACE = 5
# No node accepts more. It may close the connection during the upload, which would look like an unknown outcome.
_MAX_BODY = 16 << 20


class Stopped(Exception):
    """Ends a stream whose `stop` event is set, or whose client is closed."""


@dataclass(slots=True)
class Call:
    method: str
    path: str
    query: Mapping[str, object] = frozendict()
    body: bytes | None = None
    headers: Mapping[str, str] = frozendict()
    idempotency_key: str | None = None
    lease: str | None = None
    # Seconds. A call with a timeout or a wait of its own does not queue behind other calls.
    timeout: float | None = None
    wait: float = 0
    stream: bool = False
    # The remaining fields describe the attempts so far.
    owner: str | None = None
    maybe_applied: bool = False
    sent: Stopwatch = field(default_factory=Stopwatch)


@dataclass(slots=True)
class _Failure:
    error: QuorateError
    maybe_applied: bool = False
    # The endpoint would fail the same way again, so the call ends once every endpoint has failed like that.
    lasting: bool = False
    retry_after: float = 0


def new_id() -> str:
    return secrets.token_urlsafe(16)


def json_body(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


class Caller:
    def __init__(
        self,
        runtime: Runtime,
        endpoints: Sequence[str],
        tokens: Tokens,
        trust: Trust,
        timeout: float,
        cluster_id: str | None,
    ) -> None:
        self.runtime = runtime
        self.tokens = tokens
        self.timeout = timeout
        self.cluster_id = cluster_id
        self.closed = False
        self.has_connected = False
        self.on_close: set[Callable[[], None]] = set()
        self._trust = trust
        self._progress = Stopwatch()
        # The client stays with one endpoint until that fails. The order spreads the clients over the nodes.
        self._endpoints = random.sample(endpoints, len(endpoints))
        self.endpoint = self._endpoints[0]

    async def close(self) -> None:
        self.closed = True
        for listener in list(self.on_close):
            listener()
        await self.runtime.close()

    def avoid(self, endpoint: str) -> None:
        if endpoint == self.endpoint:
            self.endpoint = self._endpoints[self._endpoints.index(endpoint) - 1]

    def check(self, stop: Flag | None) -> None:
        if self.closed or (stop and stop.is_set()):
            raise Stopped

    async def persist[T](self, stop: Flag | None, work: Callable[[], Awaitable[T]]) -> T:
        """Repeats `work` through any outage. A client that has never connected fails: its endpoints may be wrong."""
        failures = 0
        while True:
            self.check(stop)
            try:
                return await work()
            except QuorateError as error:
                self.check(stop)
                if not (error.temporary and self.has_connected):
                    raise
                if failures == 0:
                    logger.warning("waiting for the cluster: %s", error)
            await self.runtime.sleep(backoff(failures), stop)
            failures += 1

    async def json(self, call: Call) -> Any:
        return json.loads((await self.send(call)).content)

    async def send(self, call: Call) -> httpx.Response:
        """Returns a successful response. Its body has been read, unless the call is a stream."""
        if call.body and len(call.body) > _MAX_BODY:
            raise QuorateError("value_too_large", f"a request may have at most {_MAX_BODY} bytes")
        if call.timeout or call.wait:
            return await self._retry(call)
        queued = Stopwatch()
        async with self.runtime.turn:
            # A long queue is no error while it advances. In an outage, its calls must not wait one after another.
            if min(queued.seconds, self._progress.seconds) >= self.timeout:
                raise QuorateError("unavailable", "the call was not sent, because the calls before it have failed")
            return await self._retry(call)

    async def _retry(self, call: Call) -> httpx.Response:
        timeout, started = call.timeout or self.timeout, Stopwatch()
        refusing: set[str] = set()
        error = QuorateError("closed", "the client is closed")
        for failures in count():
            # An attempt with little time would only turn a definite error into an unknown outcome.
            if self.closed or (failures and timeout - started.seconds < timeout / 20):
                break
            if self.cluster_id is None and len(self._endpoints) > 1:
                await self._discover(min(2, timeout / 4))
            endpoint, token = self.endpoint, self.tokens.current
            limit = min(max(timeout - started.seconds, timeout / 20), _MAX_ATTEMPT, max(_MIN_ATTEMPT, timeout / 3))
            outcome = await self._attempt(call, endpoint, token, limit)
            if not (call.timeout or call.wait) and not (isinstance(outcome, _Failure) and outcome.error.temporary):
                self._progress = call.sent
            if isinstance(outcome, httpx.Response):
                return outcome
            error = outcome.error
            call.maybe_applied |= outcome.maybe_applied
            if outcome.lasting:
                refusing.add(endpoint)
                if len(refusing) == len(self._endpoints):
                    break
                if error.code == "wrong_cluster":
                    # The client's own cluster may only be down.
                    error = QuorateError("unavailable", error.detail)
            elif error.code == "unauthenticated":
                may_rotate = self.tokens.rotates and self.has_connected and started.seconds < _TOKEN_GRACE
                if not (self.tokens.replace(token) or may_rotate):
                    break
            elif not error.temporary:
                break
            self.avoid(endpoint)
            await self.runtime.sleep(min(outcome.retry_after + backoff(failures), timeout - started.seconds))
        if call.maybe_applied and call.idempotency_key and not is_final(error):
            self.tokens.remember(call.idempotency_key, call.owner)
            raise unknown_outcome(error, call.idempotency_key)
        raise error

    async def _attempt(self, call: Call, endpoint: str, token: str | None, limit: float) -> httpx.Response | _Failure:
        headers = dict(call.headers)
        owner = call.owner or self.tokens.owner_of(call.idempotency_key) or self.tokens.owner_of(call.lease) or token
        if token:
            headers["Authorization"] = f"Bearer {token}" if owner == token else f"Rotated {token} {owner}"
        if call.idempotency_key:
            headers["Idempotency-Key"] = call.idempotency_key
        if self.cluster_id:
            headers["X-Quorate-Cluster"] = self.cluster_id
        # The node gives up first, so that its response can tell whether a write was applied.
        query = urlencode({**call.query, "timeout": f"{int(limit * 900) + 1}ms"})
        timeouts = {"connect": limit, "write": limit, "read": limit + call.wait}
        url = f"{endpoint}{call.path}?{query}"
        request = httpx.Request(call.method, url, headers=headers, content=call.body, extensions={"timeout": timeouts})
        call.sent = Stopwatch()
        try:
            response = await self.runtime.send(request, call.stream)
            failure = self._check_origin(endpoint, response)
            timeouts["read"] = _MAX_SILENCE
        except TRANSPORT_ERRORS as cause:
            error = QuorateError("unavailable", f"the request to {endpoint} failed: {cause!r}")
            untrusted = "CERTIFICATE_VERIFY_FAILED" in str(cause) and not self._trust.reload()
            failure = _Failure(error, not isinstance(cause, httpx.ConnectError | httpx.ConnectTimeout), untrusted)
        except BaseException:
            # If the application's own deadline is shorter than an attempt, this is the only sign of a hung node.
            if not call.wait:
                self.avoid(endpoint)
            raise
        if failure is None and not response.is_success:
            failure = _rejection(response)
        if failure is None or failure.maybe_applied:
            call.owner = owner
        if failure:
            return failure
        self.has_connected = True
        self.tokens.remember(call.lease, owner)
        response.extensions["endpoint"] = endpoint
        return response

    def _check_origin(self, endpoint: str, response: httpx.Response) -> _Failure | None:
        """Returns a failure unless the response comes from a node of the client's cluster."""
        status, cluster = response.status_code, response.headers.get("x-quorate-cluster")
        # A proxy may have forwarded the request before any of these statuses.
        maybe_applied = status < 300 or status >= 500 or status == 408
        if cluster:
            self.cluster_id = self.cluster_id or cluster
            if cluster == self.cluster_id:
                return None
            error = QuorateError("wrong_cluster", f"{endpoint} belongs to cluster {cluster}, not to {self.cluster_id}")
            return _Failure(error, maybe_applied, lasting=True)
        if "x-quorate-epoch" in response.headers:
            return None
        error = QuorateError("unavailable", f"unexpected status {status} from {endpoint}: is it a Quorate node?")
        return _Failure(error, maybe_applied, lasting=status < 500 and status not in (408, 429))

    async def _discover(self, limit: float) -> None:
        """Adopts the cluster of most endpoints, so that one wrong address cannot receive the writes."""
        clusters: dict[str, str] = {}
        for endpoint in self._endpoints:
            request = httpx.Request("GET", f"{endpoint}/livez", extensions={"timeout": httpx.Timeout(limit).as_dict()})
            with suppress(*TRANSPORT_ERRORS):
                response = await self.runtime.send(request)
                if cluster := response.headers.get("x-quorate-cluster"):
                    clusters[endpoint] = cluster
                    if 2 * list(clusters.values()).count(cluster) > len(self._endpoints):
                        break
        for cluster, votes in Counter(clusters.values()).most_common(1):
            if 2 * votes <= len(clusters):
                raise QuorateError("wrong_cluster", f"the endpoints belong to different clusters: {clusters}")
            self.cluster_id = self.cluster_id or cluster
            self.endpoint = next(endpoint for endpoint in clusters if clusters[endpoint] == cluster)


def _rejection(response: httpx.Response) -> _Failure:
    status = response.status_code
    try:
        error = error_of(json.loads(response.content))
    except ValueError, KeyError:
        # A proxy has replaced the body, and kept the node's headers.
        return _Failure(QuorateError("unavailable", f"status {status} without a problem document"), maybe_applied=True)
    if status == 408:
        error = QuorateError("unavailable", error.detail)
    # After a 503, another node may succeed at once.
    retry_after = float(response.headers.get("retry-after", 0)) if status == 429 else 0
    return _Failure(error, maybe_applied=status in (500, 504), lasting=status == 500, retry_after=retry_after)
