"""Prints, as JSON, the CPU time in microseconds of a call through the library and of the same request with httpx."""

import asyncio
import json
import statistics
import sys
import time
import uuid

import httpx

from quorate import AsyncClient, Client

URL, SECONDS = sys.argv[1], float(sys.argv[2])
CALLS, VALUE = 50, b"x" * 100


def rows(client, bare):
    def bare_put():
        return bare.put(f"{URL}/v1/kv/key", content=VALUE, headers={"Idempotency-Key": uuid.uuid4().hex})

    return {
        "put": (lambda: client.put("key", VALUE), bare_put),
        "get": (lambda: client.get("key"), lambda: bare.get(f"{URL}/v1/kv/key")),
    }


async def measure(calls, is_async):
    """Lets the two take turns, so that a change in the machine's speed affects both."""
    samples, end = ([], []), time.monotonic() + SECONDS
    while time.monotonic() < end:
        for call, times in zip(calls, samples, strict=True):
            start = time.process_time()
            for _ in range(CALLS):
                await call() if is_async else call()
            times.append((time.process_time() - start) / CALLS * 1e6)
    return [statistics.median(times) for times in samples]


async def main():
    with Client([URL]) as client, httpx.Client() as bare:
        results = {name: await measure(calls, False) for name, calls in rows(client, bare).items()}
    async with AsyncClient([URL]) as client, httpx.AsyncClient() as bare:
        results |= {f"{name}, asyncio": await measure(calls, True) for name, calls in rows(client, bare).items()}
    print(json.dumps(results))


asyncio.run(main())
