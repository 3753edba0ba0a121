"""A small client for Quorate's HTTP API. docs/applications/other-languages.md explains the rules that it follows."""

import base64
import json
import logging
import random
import threading
import time
import uuid
from contextlib import contextmanager, suppress
from urllib.parse import quote

import requests

RETRY_FOR_S = 30
LEASE_TTL_S = 10

log = logging.getLogger(__name__)


class QuorateError(Exception):
    """An error response. Branch on `code`."""

    def __init__(self, problem):
        super().__init__(f"{problem['code']}: {problem['detail']}")
        self.code = problem["code"]
        self.reason = problem.get("reason")
        self.transient = problem["status"] in (429, 502, 503, 504)


class Client:
    def __init__(self, endpoints, token=None, ca_file=None):
        scheme = "https://" if ca_file else "http://"
        self.endpoints = [url if "://" in url else scheme + url for url in endpoints]
        self.current = 0
        self.verify = ca_file or True
        self.session = requests.Session()
        if token:
            self.session.headers["Authorization"] = f"Bearer {token}"

    def request(self, method, path, *, params=None, headers=None, timeout=3, **options):
        """Sends a request, and repeats it on the next node after a transient failure. A write is applied at most once.

        If it still fails after RETRY_FOR_S, the last error is raised, and a write may or may not have been applied.
        """
        # The node gives up before this client does, so that it can say why.
        params = {"timeout": "2s", **(params or {})}
        # requests resolves . and .. in a path, which would turn the key users/../admin into admin.
        if {".", ".."} & set(path.split("/")):
            _, version, resource, key = path.split("/", 3)
            path = f"/{version}/{resource}/{base64.urlsafe_b64encode(key.encode()).decode()}"
            params["enc"] = "b64url"
        # Every attempt has the same key. A batch takes one in each operation instead.
        if method != "GET" and path != "/v1/batch":
            headers = {"Idempotency-Key": str(uuid.uuid4()), **(headers or {})}
        options.update(params=params, headers=headers, timeout=(3, timeout), verify=self.verify)
        deadline = time.monotonic() + RETRY_FOR_S
        while True:
            node, delay = self.current, 0
            try:
                response = self.session.request(method, self.endpoints[node] + quote(path), **options)
                if response.ok:
                    return response
                delay = int(response.headers.get("Retry-After", 0))
                raise QuorateError(problem_of(response))
            except (QuorateError, requests.RequestException) as error:
                if not is_transient(error) or time.monotonic() > deadline:
                    raise
                self._fail_over(node, error, delay)

    def _fail_over(self, node, error, delay=0):
        log.warning("%s failed; trying the next node: %s", self.endpoints[node], error)
        self.current = (node + 1) % len(self.endpoints)
        time.sleep(delay + random.uniform(0.05, 0.25))

    def watch(self, prefix):
        """Yields (event, data) for the keys with a prefix, and then for each change. After "reset", discard all keys.

        `data["key"]`, and `data["value"]` of a put, are bytes.
        """
        cursor = None
        while True:
            node = self.current
            try:
                # `initial` is ignored with a cursor. A working watch is never silent for more than 5 s.
                params = {"prefix": prefix, "initial": "true", "cursor": cursor}
                with self.request("GET", "/v1/watch", params=params, stream=True, timeout=15) as response:
                    node = self.current
                    for event in events_of(response):
                        data = json.loads(event["data"])
                        if event["event"] == "error":
                            raise QuorateError(data)
                        if self._decode(data):
                            yield event["event"], data
                        cursor = event["id"]
                raise requests.ConnectionError("the watch ended")
            except (QuorateError, requests.RequestException) as error:
                if isinstance(error, QuorateError) and error.code == "cursor_expired":
                    cursor = None
                    yield "reset", {}
                elif is_transient(error):
                    self._fail_over(node, error)
                else:
                    raise

    def _decode(self, data):
        """Converts an event's key and value to bytes. Returns False if an omitted value is gone: a later event follows."""
        if "key" in data:
            data["key"] = decode(data["key"], data.pop("key_encoding", None))
        if "value" in data:
            data["value"] = decode(data["value"], data.pop("encoding", None))
        if not data.pop("value_omitted", False):
            return True
        try:
            path = "/v1/kv/" + base64.urlsafe_b64encode(data["key"]).decode()
            response = self.request("GET", path, params={"enc": "b64url"})
        except QuorateError as error:
            if error.code == "key_not_found":
                return False
            raise
        data["value"] = response.content
        # A proxy that compresses the response puts W/ before the tag.
        return response.headers["ETag"].removeprefix("W/") == f'"{data["revision"]}"'

    @contextmanager
    def lock(self, name):
        """Waits for a lock and yields its fencing token. The lock can be lost at any time, so fence every write."""
        lease = self.request("POST", "/v1/leases", json={"ttl": f"{LEASE_TTL_S}s"}).json()["id"]
        done = threading.Event()
        threading.Thread(target=self._renew, args=(lease, done), daemon=True).start()
        try:
            yield self._acquire(name, lease)
        finally:
            done.set()
            # Ending the lease releases the lock. If this fails, the lease expires.
            with suppress(QuorateError, requests.RequestException):
                self.request("DELETE", f"/v1/leases/{lease}")

    def _acquire(self, name, lease):
        params = {"lease": lease, "wait": "5s", "keep_place": "true"}
        while True:
            try:
                return self.request("POST", f"/v1/locks/{name}", params=params, timeout=8).json()["token"]
            except QuorateError as error:
                if error.code != "lock_held" or error.reason == "not_a_lock":
                    raise

    def _renew(self, lease, done):
        while not done.wait(LEASE_TTL_S / 3):
            try:
                self.request("POST", f"/v1/leases/{lease}/renew")
            except (QuorateError, requests.RequestException) as error:
                log.warning("could not renew the lease: %s", error)
                if not is_transient(error):
                    return


def decode(text, encoding):
    return base64.b64decode(text) if encoding == "base64" else text.encode()


def is_transient(error):
    return not isinstance(error, QuorateError) or error.transient


def problem_of(response):
    if response.headers.get("Content-Type") == "application/problem+json":
        return response.json()
    # The response is from a proxy.
    return {"status": response.status_code, "code": "http_error", "detail": response.reason}


def events_of(response):
    """Parses server-sent events. An event that was cut off is dropped."""
    event = {}
    # With the default chunks of 512 bytes, a value of 1 MiB takes about a second to read.
    # Lines are split before they are decoded. Otherwise, a character such as U+2028 in a value would end its line.
    for line in response.iter_lines(chunk_size=65536):
        name, _, value = line.decode(errors="replace").partition(": ")
        if name:
            event[name] = value
        elif not line and event:
            yield event
            event = {}
