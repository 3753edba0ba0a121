"""Increments counters under redis-py's locks until its input ends, and prints each counter's number of rounds."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor

import redis
from redis.backoff import ExponentialWithJitterBackoff
from redis.retry import Retry

client = redis.from_url(sys.argv[1], socket_timeout=15, retry=Retry(ExponentialWithJitterBackoff(), 5))
is_running = True


def work(key):
    rounds = 0
    while is_running:
        with client.lock(f"lock:{key}", timeout=600, blocking=False):
            client.incr(key)
        rounds += 1
    return key, rounds


with ThreadPoolExecutor(6) as pool:
    results = pool.map(work, [f"redis-py{i}" for i in range(6)])
    sys.stdin.read()
    is_running = False
    print(json.dumps(dict(results)))
