"""Counts to 20 under a lock, while a watch keeps a copy of the keys. Stop a node meanwhile: no step is lost or repeated."""

import os
import threading
import time
import uuid

from quorate import Client

LOCK = "example/lock"
PREFIX = f"example/{uuid.uuid4().hex}/"
STEPS = 20
ENDPOINTS = os.environ.get("QUORATE_ENDPOINTS", "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003").split(",")

client = Client(ENDPOINTS, token=os.environ.get("QUORATE_TOKEN"), ca_file=os.environ.get("QUORATE_CA"))


def say(line):
    # A single write, so that the lines of two threads do not mix.
    print(f"{line}\n", end="", flush=True)


def text(data):
    return data.decode(errors="backslashreplace")


def follow():
    copy = {}
    for event, data in client.watch(PREFIX):
        if event == "put":
            copy[data["key"].removeprefix(PREFIX.encode())] = data["value"]
        elif event in ("delete", "expire"):
            copy.pop(data["key"].removeprefix(PREFIX.encode()), None)
        elif event == "reset":
            copy.clear()
        else:
            continue
        say("watch: " + " ".join(f"{text(key)}={text(value)}" for key, value in sorted(copy.items())))
        if copy.get(b"count") == str(STEPS).encode() and b"name" in copy:
            return


def increment(token):
    """Returns the new count, or None if the token is no longer that of the lock's holder."""
    txn = {
        "compare": [{"key": LOCK, "revision": token}],
        "success": [{"op": "incr", "key": PREFIX + "count", "ttl": "10m"}],
    }
    result = client.request("POST", "/v1/txn", json=txn).json()
    return result["results"][0]["value"] if result["succeeded"] else None


def main():
    headers = {"Content-Type": "text/plain; charset=utf-8"}
    client.request("PUT", f"/v1/kv/{PREFIX}name", params={"ttl": "10m"}, headers=headers, data="Zoë".encode())
    say("name: " + client.request("GET", f"/v1/kv/{PREFIX}name").text)

    watcher = threading.Thread(target=follow, daemon=True)
    watcher.start()

    with client.lock(LOCK) as token:
        say("holding the lock")
        for _ in range(STEPS):
            count = increment(token)
            if count is None:
                raise SystemExit("lost the lock")
            time.sleep(0.2)
        say(f"counted to {count}")

    say("write by a former holder: " + ("accepted" if increment(token) else "rejected"))
    watcher.join()


if __name__ == "__main__":
    main()
