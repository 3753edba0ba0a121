"""Sends operations alone, as a batch or as a transaction."""

from collections import Counter, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from ._caller import Call, Caller, json_body, new_id
from ._errors import BatchError, OutcomeUnknown, QuorateError, error_of, is_final, unknown_outcome
from ._results import TxnResult, result_of
from ._runtime import Stopwatch, backoff
from ._wire import IN_URL, in_url
from .op import Condition, Op

_MAX_BATCH_OPS = 1000
# A body may have 4 MiB, and base64 adds a third.
_MAX_BATCH_BYTES = 2 << 20
_OF_ONE_OPERATION = ("invalid_body", "invalid_key", "key_too_large", "value_too_large", "permission_denied")


def _lease_of(ops: Iterable[Op]) -> str | None:
    return next((each.fields["lease"] for each in ops if "lease" in each.fields), None)


async def write(caller: Caller, op: Op) -> Any:
    query, headers = {**IN_URL, **op.fields}, {}
    if revision := query.pop("if_match", None):
        headers["If-Match"] = revision if revision == "*" else f'"{revision}"'
    if query.pop("if_none_match", None):
        headers["If-None-Match"] = "*"
    method = op.kind.upper() if op.kind in ("put", "delete") else "POST"
    if method == "POST":
        query["op"] = op.kind
    idempotency_key = query.pop("idempotency_key", None) or new_id()
    call = Call(method, f"/v1/kv/{in_url(op.key)}", query, op.value, headers, idempotency_key, query.get("lease"))
    try:
        return result_of(op.kind, await caller.json(call))
    except QuorateError as error:
        if error.code == "key_not_found":
            return result_of(op.kind, {"error": error})
        raise


async def delete_pages(caller: Caller, path: str, query: Mapping[str, object]) -> int:
    """Repeats a deletion of a range or a log until it is complete. Returns the number of deleted keys."""
    deleted = 0
    cursor: dict[str, str] = {}
    while True:
        try:
            page = await caller.json(Call("DELETE", path, {**query, **cursor}, idempotency_key=new_id()))
        except OutcomeUnknown as error:
            error.idempotency_key = None
            raise
        deleted += int(page["deleted"])
        if not page["more"]:
            return deleted
        cursor = {"cursor": page["cursor"]} if "cursor" in page else {}


async def txn(
    caller: Caller,
    when: Iterable[Condition],
    then: Iterable[Op],
    otherwise: Iterable[Op] = (),
    idempotency_key: str | None = None,
) -> TxnResult:
    when, then, otherwise = list(when), list(then), list(otherwise)
    if not all(isinstance(each, Condition) for each in when) or not all(isinstance(o, Op) for o in then + otherwise):
        raise TypeError("txn: `when` takes conditions such as op.if_absent, and the branches operations such as op.put")
    body = {
        "compare": [each.json for each in when],
        "success": [each.json() for each in then],
        "failure": [each.json() for each in otherwise],
    }
    call = Call("POST", "/v1/txn", body=json_body(body), lease=_lease_of(then + otherwise))
    if any(each.kind != "get" for each in then + otherwise):
        call.idempotency_key = idempotency_key or new_id()
    reply = await caller.json(call)
    branch = zip(then if reply["succeeded"] else otherwise, reply["results"], strict=True)
    return TxnResult(reply["succeeded"], [result_of(each.kind, fields) for each, fields in branch])


def _requests(ops: Iterable[Op]) -> Iterator[list[Op]]:
    """Divides a batch into requests, and gives each write an idempotency key."""
    part: list[Op] = []
    read: set[bytes] = set()
    size, batch_id, writes = 0, new_id(), Counter[bytes]()
    for op in ops:
        op_bytes = len(op.key) + len(op.value or b"")
        # If the request were repeated, a get would see the write that follows it.
        follows_get = op.kind != "get" and op.key in read
        if part and (len(part) == _MAX_BATCH_OPS or size + op_bytes > _MAX_BATCH_BYTES or follows_get):
            yield part
            part, read, size = [], set(), 0
        if op.kind == "get":
            read.add(op.key)
        else:
            # Writes of different keys share an idempotency key, which costs the cluster less.
            writes[op.key] += 1
            op = Op(op.kind, op.key, op.value, {"idempotency_key": f"{batch_id}{writes[op.key]}", **op.fields})
        part.append(op)
        size += op_bytes
    if part:
        yield part


def _has_code(result: object, failure: QuorateError) -> bool:
    return isinstance(result, QuorateError) and result.code == failure.code


async def batch(caller: Caller, ops: Iterable[Op]) -> list[Any]:
    results: list[Any] = []
    failure: QuorateError | None = None
    parts = deque(_requests(ops))
    while parts:
        part = parts.popleft()
        done, failure = ([failure] * len(part), failure) if failure else await _send_part(caller, part)
        if failure and failure.code in _OF_ONE_OPERATION and all(_has_code(each, failure) for each in done):
            # One operation makes a node refuse the whole request. Halving finds it, and lets the others run.
            failure = None
            if len(part) > 1:
                parts.extendleft([part[len(part) // 2 :], part[: len(part) // 2]])
                continue
        results += done
    if any(isinstance(each, QuorateError) for each in results):
        raise BatchError(results)
    return results


async def _send_part(caller: Caller, ops: Sequence[Op]) -> tuple[list[Any], QuorateError | None]:
    """Returns each operation's result or error, and the error of a whole request if there was one."""
    results: list[Any] = [None] * len(ops)
    pending, maybe_applied = list(range(len(ops))), set[int]()
    call = Call("POST", "/v1/batch", lease=_lease_of(ops))
    progress, failures, failure = Stopwatch(), 0, None
    while pending and not failure and progress.seconds < caller.timeout:
        call.body, call.maybe_applied = json_body({"ops": [ops[i].json() for i in pending]}), False
        try:
            replies = (await caller.json(call))["results"]
        except QuorateError as error:
            failure = error
            replies = [{"status": 0, "error": {**error.problem, "code": error.code, "detail": error.detail}}]
            replies *= len(pending)
        sent, pending = pending, []
        for i, fields in zip(sent, replies, strict=True):
            if call.maybe_applied or fields["status"] in (500, 504):
                maybe_applied.add(i)
            if "error" not in fields or fields["error"]["code"] == "key_not_found":
                results[i] = result_of(ops[i].kind, fields)
                continue
            results[i] = cause = error_of(fields["error"])
            if cause.temporary:
                pending.append(i)
            if i in maybe_applied and ops[i].kind != "get" and not is_final(cause):
                results[i] = unknown_outcome(cause, ops[i].fields["idempotency_key"])
                caller.tokens.remember(ops[i].fields["idempotency_key"], call.owner)
        if len(pending) < len(sent):
            progress, failures = Stopwatch(), 0
        elif not failure:
            caller.avoid(caller.endpoint)
            await caller.runtime.sleep(backoff(failures))
            failures += 1
    return results, failure
