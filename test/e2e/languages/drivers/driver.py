"""Runs the commands of the scenarios with the Python library. See ../driver-process.ts for the protocol.

With the second argument `blocking`, each command gets a thread and uses `Client`. Otherwise all share `AsyncClient`.
"""

import asyncio
import json
import os
import sys
import threading
import time
import traceback
from contextlib import asynccontextmanager, suppress
from datetime import timedelta
from inspect import isawaitable
from pathlib import Path

import quorate
from quorate import op

config, is_blocking = json.loads(sys.argv[1]), sys.argv[2] == "blocking"
client = (quorate.Client if is_blocking else quorate.AsyncClient)(
    config["endpoints"],
    token=Path(config["tokenFile"]).read_text if "tokenFile" in config else None,
    ca=config.get("caFile"),
    timeout=timedelta(milliseconds=config.get("timeoutMs", 10_000)),
)


async def done(result):
    return await result if isawaitable(result) else result


async def each(items):
    if hasattr(items, "__aiter__"):
        async for item in items:
            yield item
    else:
        for item in items:
            yield item


@asynccontextmanager
async def entered(manager):
    if is_blocking:
        with manager as value:
            yield value
    else:
        async with manager as value:
            yield value


def callback(coroutine):
    """Returns what the function of a transaction returns to this kind of client."""
    if not is_blocking:
        return coroutine
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value


def raw(text):
    return text.encode("latin1")


def text(data):
    return data.decode("latin1")


def span(milliseconds):
    return None if milliseconds is None else timedelta(milliseconds=milliseconds)


def error_of(error):
    if isinstance(error, quorate.OutcomeUnknown):
        return {"error": error.code, "idempotencyKey": error.idempotency_key}
    return {"error": "lost" if isinstance(error, quorate.LeaseLost) else getattr(error, "code", str(error))}


def result_of(kind, result):
    if isinstance(result, quorate.QuorateError):
        return {"error": result.code}
    if kind == "get":
        return result and text(result.value)
    return result if kind in ("incr", "append") else bool(result)


def call(target, step):
    """Calls the function of an operation on the client, a view, a transaction or the module `op`."""
    names = {"min": "min", "max": "max", "ifMatch": "if_match", "ifNoneMatch": "if_none_match"}
    options = {to: step[name] for name, to in {**names, "idempotencyKey": "idempotency_key"}.items() if name in step}
    if "ttlMs" in step:
        options["ttl"] = span(step["ttlMs"])
    if step["op"] == "append" and target is client:
        return client.log(raw(step["key"])).append(raw(step["value"]))
    rest = [raw(step["value"])] if "value" in step else [step["by"]] if "by" in step else []
    return getattr(target, step["op"])(raw(step["key"]), *rest, **options)


async def run(target, step):
    bounds = {name: raw(value) if isinstance(value, str) else value for name, value in step.items() if name != "op"}
    match step["op"]:
        case "count":
            return await done(target.count(**bounds))
        case "list":
            return [[text(item.key), text(item.value)] async for item in each(await done(target.list(**bounds)))]
        case "add":
            stored = await done(target.get(bounds["key"]))
            return target.put(bounds["key"], str(int(stored.value if stored else 0) + step["by"]))
        case "claim":
            if is_free := await done(target.count(bounds["prefix"])) < step["max"]:
                target.put(bounds["key"], "1")
            return is_free
        case "fail":
            raise ValueError("failed")
    result = await done(call(target, step))
    is_buffered = isinstance(target, quorate.Tx | quorate.AsyncTx) and step["op"] != "get"
    return None if is_buffered else result_of(step["op"], result)


async def run_all(target, steps):
    return [await run(target, step) for step in steps]


async def hold(lease, stop):
    """An asyncio block must be cancelled, so only the blocking client looks at `lost`."""
    while not (stop.is_set() or (is_blocking and lease.lost.wait(0.01))):
        await asyncio.sleep(0 if is_blocking else 0.05)


async def execute(c, emit, stop):
    match c["command"]:
        case "steps":
            return await run_all(client, c["steps"])
        case "transact":
            return await done(client.transact(lambda tx: callback(run_all(tx, c["steps"]))))
        case "view":
            async with entered(client.view(c["prefix"])) as view:
                await run(client, c["write"])
                return await run_all(view, c["steps"])
        case "deletePrefix":
            return await done(client.delete_prefix(c["prefix"]))
        case "trim":
            return await done(client.log(c["log"]).trim(c["before"]))
        case "batch":
            try:
                results = await done(client.batch([call(op, step) for step in c["steps"]]))
            except quorate.BatchError as error:
                results = error.results
            return [result_of(step["op"], result) for step, result in zip(c["steps"], results, strict=True)]
        case "txn":
            branches = [[call(op, step) for step in c[name]] for name in ("steps", "otherwise")]
            outcome = await done(client.txn([op.if_absent(c["absent"]), op.if_empty(c["empty"])], *branches))
            results = zip(branches[not outcome.succeeded], outcome.results, strict=True)
            return [outcome.succeeded, *(result_of(ran.kind, result) for ran, result in results)]
        case "watch":
            options = {"initial": c.get("initial", False), "cursor": c.get("cursor"), "stop": stop}
            async for event in each(client.watch(c["prefix"], **options)):
                emit([event.type, text(event.key), text(event.value), event.cursor])
        case "snapshots":
            async for state in each(client.snapshots(c["prefix"], stop=stop)):
                emit([[text(item.key), text(item.value)] for item in state.values()])
        case "observe":
            async for leader in each(client.election(c["name"]).observe(stop=stop)):
                emit(leader or "")
        case "lease":
            async with entered(client.lease(ttl=span(c["ttlMs"]))) as lease:
                await done(client.put(c["key"], "leased", lease=lease))
                emit("put")
                await hold(lease, stop)
        case "campaign":
            election = client.election(raw(c["name"]))
            async with entered(
                election.campaign(c["holder"], ttl=span(c["ttlMs"]), wait=span(c.get("waitMs")))
            ) as lock:
                emit(lock.token)
                try:
                    await hold(lock, stop)
                finally:
                    emit(time.time() * 1000)
        case "read":
            entries = client.log(c["log"]).read(after=c.get("after", 0), follow=c.get("follow", False), stop=stop)
            async for entry in each(entries):
                emit([entry.position, text(entry.value)])
        case "consume":

            def handle(entry, tx):
                return callback(run_all(tx, json.loads(entry.value)))

            await done(client.log(c["log"]).consume("c", handle, follow=c["follow"], stop=stop))


output = threading.Lock()


async def respond(command, stop):
    def reply(fields):
        with output:
            print(json.dumps({"id": command["id"], **fields}), flush=True)

    try:
        reply({"result": await execute(command, lambda event: reply({"event": event}), stop)})
    except (quorate.QuorateError, ValueError) as error:
        reply(error_of(error))
    except BaseException:
        reply({"error": traceback.format_exc()})
        raise


async def main():
    stops, tasks = {}, []
    with suppress(EOFError):
        while command := json.loads(await asyncio.to_thread(input)):
            stop = stops.setdefault(command["id"], threading.Event() if is_blocking else asyncio.Event())
            if command["command"] == "cancel":
                stop.set()
            elif is_blocking:
                threading.Thread(target=asyncio.run, args=(respond(command, stop),)).start()
            else:
                tasks.append(asyncio.create_task(respond(command, stop)))
    os._exit(0)


asyncio.run(main())
