"""Counts to 20 under a lock, while a watch prints the count. Stop a node meanwhile: no step is lost or repeated."""

import os
import threading
import time
import uuid
from datetime import timedelta

from quorate import Client, Lock, op

STEPS = 20
COUNTER = f"example/count/{uuid.uuid4().hex}"
ENDPOINTS = os.environ.get("QUORATE_ENDPOINTS", "http://127.0.0.1:7001,http://127.0.0.1:7002").split(",")


def increment(client: Client, lock: Lock) -> bool:
    """Compares the fencing token, because the process may have been paused until another got the lock."""
    return client.txn(when=[op.if_held(lock)], then=[op.incr(COUNTER, ttl=timedelta(minutes=10))]).succeeded


def follow(client: Client) -> None:
    for event in client.watch(key=COUNTER, initial=True):
        if event.type == "put":
            print("count:", event.value.decode(), flush=True)
            if int(event.value) == STEPS:
                return


with Client(ENDPOINTS, token=os.environ.get("QUORATE_TOKEN"), ca=os.environ.get("QUORATE_CA")) as client:
    watcher = threading.Thread(target=follow, args=(client,))
    watcher.start()

    with client.lock("example/lock", ttl=timedelta(seconds=10)) as lock:
        for _ in range(STEPS):
            if not increment(client, lock):
                raise SystemExit("lost the lock")
            time.sleep(0.2)

    watcher.join()
    print("a former holder can write:", increment(client, lock))
