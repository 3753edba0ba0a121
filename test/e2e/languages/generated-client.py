"""Uses the client that openapi-python-client has generated as `quorate_api`, on the node whose URL is the argument."""

import base64
import importlib
import json
import pkgutil
import sys
import time
from io import BytesIO

import quorate_api
import requests
from quorate_api import models as m
from quorate_api.api.data import (
    batch,
    delete,
    delete_prefix,
    get,
    head,
    lease_get,
    lease_grant,
    lease_renew,
    lease_revoke,
    list_,
    lock_acquire,
    lock_get,
    lock_release,
    put,
    txn,
    update,
)
from quorate_api.types import File

URL = sys.argv[1]
client = quorate_api.Client(URL, raise_on_unexpected_status=True)
BINARY = bytes(range(256))
TEXT = "Zoë \u2028\u2029\u0085 日本語 🙂"


def store(key, value, **options):
    return put.sync(key, client=client, body=File(BytesIO(value)), **options)


def read(key, **options):
    return get.sync(key, client=client, **options).payload.read()


def expect_problem(result, code):
    assert isinstance(result, m.Problem) and result.code is code, result


def check_operations():
    """Every module compiles, every operation exists, and each read without arguments parses its response."""
    modules = {
        module.name.split(".")[-1].replace("_", ""): importlib.import_module(module.name)
        for module in pkgutil.walk_packages(quorate_api.api.__path__, "quorate_api.api.")
    }
    for path, methods in requests.get(f"{URL}/openapi.json").json()["paths"].items():
        for method, operation in methods.items():
            module = modules[operation["operationId"].lower()]
            if method == "get" and path != "/v1/watch" and not any(p["required"] for p in operation["parameters"]):
                assert module.sync(client=client) is not None, path


def check_values():
    keys = ["v/plain", "v/a//b/../c/", "v/Zoë 日本語", "v/100%+?#&={tag}"]
    for key in keys:
        for value in [BINARY, b"", TEXT.encode()]:
            assert store(key, value).key == key
            assert read(key) == value
    store("v/binary", BINARY)

    items, page = [], None
    while page is None or page.cursor:
        page = list_.sync(client=client, prefix="v/", limit=2, cursor=page and page.cursor)
        items += page.items
    values = {i.key: base64.b64decode(i.value) if i.encoding is m.Encoding.BASE64 else i.value for i in items}
    assert values == {"v/binary": BINARY, **{key: TEXT for key in keys}}, values

    for key in keys:
        assert delete.sync(key, client=client).deleted
        expect_problem(get.sync(key, client=client), m.ErrorCode.KEY_NOT_FOUND)
    assert delete_prefix.sync(client=client, prefix="v/").deleted == 1

    binary_key = base64.urlsafe_b64encode(b"\xff\x00").decode()
    assert store(binary_key, b"x", enc=m.UrlEncoding.B64URL).key_encoding is m.Encoding.BASE64
    assert read(binary_key, enc=m.UrlEncoding.B64URL) == b"x"


def check_content_types():
    for content_type in ["text/plain", "text/plain; charset=utf-8", "application/json", "image/svg+xml"]:
        requests.put(f"{URL}/v1/kv/by-header", BINARY, headers={"Content-Type": content_type})
        store("by-parameter", BINARY, content_type=content_type)
        for key in ["by-header", "by-parameter"]:
            response = get.sync_detailed(key, client=client)
            assert (response.headers["Content-Type"], response.parsed.payload.read()) == (content_type, BINARY)


def check_conditions_and_expiry():
    etag = f'"{store("c", b"1", if_none_match="*").revision}"'
    expect_problem(store("c", b"2", if_none_match="*"), m.ErrorCode.PRECONDITION_FAILED)
    assert get.sync_detailed("c", client=client, if_none_match=etag).status_code == 304
    for _ in range(2):
        assert store("c", b"2", if_match=etag, ttl="1h", idempotency_key="once").version == 2
    expect_problem(delete.sync("c", client=client, if_match=etag), m.ErrorCode.PRECONDITION_FAILED)
    assert 0 < int(head.sync_detailed("c", client=client).headers["X-Quorate-Expires-In"]) <= 3_600_000
    assert update.sync("c", client=client, op=m.UpdateOp.INCR, by=2**60).value == str(2**60 + 2)
    update.sync("c", client=client, op=m.UpdateOp.TOUCH, expires_at=int(time.time() - 3600) * 1000)
    expect_problem(get.sync("c", client=client), m.ErrorCode.KEY_NOT_FOUND)
    expect_problem(store("c", b"", ttl="60"), m.ErrorCode.INVALID_ARGUMENT)


def check_batches_and_transactions():
    ops = [m.BatchPutOp(op="put", key=f"b/{i}", value=TEXT) for i in range(150)]
    ops += [m.BatchDeleteOp(op="delete", key="b/0"), m.BatchGetOp(op="get", key="b/0")]
    *_, deleted, missing = batch.sync(client=client, body=m.Batch(ops)).results
    assert deleted.deleted is True
    expect_problem(missing.error, m.ErrorCode.KEY_NOT_FOUND)
    # Both would go wrong if the client sent the defaults of `limit` and `atomic`.
    assert list_.sync(client=client, prefix="b/", count_only=True).count == 149
    assert isinstance(list_.sync(client=client, consistency=m.Consistency.STALE), m.Page)

    body = m.Txn(
        compare=[m.CompareExists(key="t", exists=False), m.CompareValue(key="b/1", value=TEXT)],
        success=[m.IncrOp(op="incr", key="t", by=5)],
        failure=[m.GetOp(op="get", key="t")],
    )
    for succeeded in [True, False]:
        result = txn.sync(client=client, body=body)
        assert (result.succeeded, result.results[0].value) == (succeeded, "5")


def check_leases_and_locks():
    first, second = (lease_grant.sync(client=client, body=m.LeaseGrantBody(ttl="1m")).id for _ in range(2))
    store("leased", b"", lease=first)
    assert lease_renew.sync(first, client=client).id == first
    assert lease_get.sync(first, client=client).keys == ["leased"]
    token = lock_acquire.sync("jobs/Zoë", client=client, lease=first, body=m.LockAcquireBody(holder="Zoë")).token
    assert lock_get.sync("jobs/Zoë", client=client) == m.Lock(holder="Zoë", token=token, waiters=0)
    expect_problem(lock_acquire.sync("jobs/Zoë", client=client, lease=second), m.ErrorCode.LOCK_HELD)
    assert txn.sync(client=client, body=m.Txn(compare=[m.CompareRevision(key="jobs/Zoë", revision=token)])).succeeded
    assert lock_release.sync("jobs/Zoë", client=client, lease=first).released
    assert lease_revoke.sync(first, client=client).deleted
    expect_problem(lease_renew.sync(first, client=client), m.ErrorCode.LEASE_NOT_FOUND)


def check_text_with_requests():
    store("text", TEXT.encode())
    with requests.get(f"{URL}/v1/watch?key=text&initial=true", stream=True) as response:
        line = next(line for line in response.iter_lines(decode_unicode=True) if line.startswith("data: "))
    assert json.loads(line.removeprefix("data: "))["value"] == TEXT
    assert "Zoë" in json.loads(requests.get(f"{URL}/v1/kv?Zoë").text)["detail"]
    for path in ["/v1/kv", "/v1/cluster", "/metrics", "/openapi.json"]:
        assert "charset=utf-8" in requests.get(URL + path).headers["Content-Type"], path


for name, check in list(globals().items()):
    if name.startswith("check_"):
        check()
print("ok")
