"""Uses a Python library through the URLs that follow its name, and prints what it saw as JSON."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor

import redis


def lock(urls):
    """Increments by reading and writing, which loses increments unless the lock is exclusive."""

    def work(url):
        client = redis.Redis.from_url(url)
        for _ in range(10):
            with client.lock("py:lock", timeout=60, sleep=0.01) as held:
                count = int(client.get("py:count") or 0)
                held.extend(10)
                client.set("py:count", count + 1)

    with ThreadPoolExecutor(len(urls)) as pool:
        list(pool.map(work, urls))
    client = redis.Redis.from_url(urls[0])
    return {"count": int(client.get("py:count")), "locked": client.lock("py:lock").locked()}


def django(urls):
    from django.conf import settings
    from django.core.cache import caches

    backend = "django.core.cache.backends.redis.RedisCache"
    settings.configure(CACHES={str(i): {"BACKEND": backend, "LOCATION": url} for i, url in enumerate(urls)})
    first, second, third = (caches[str(i)] for i in range(3))
    pages = {f"page:{i}": {"number": i} for i in range(5000)}
    first.set_many(pages, timeout=600)
    seen = {
        "equal": second.get_many(pages) == pages,
        "added": [first.add("hits", 1), second.add("hits", 5)],
        "incremented": third.incr("hits"),
        "touched": third.touch("page:0", None),
    }
    third.clear()
    return {**seen, "left": len(first.get_many([*pages, "hits"]))}


def django_redis(urls):
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": urls}})
    pages = {f"page:{i}": "x" * 1000 for i in range(5000)}
    cache.set_many({**pages, "other": 1}, timeout=600)
    equal = cache.get_many(list(pages)) == pages
    return {"equal": equal, "deleted": cache.delete_pattern("page:*"), "left": cache.keys("*")}


def moving_window(urls):
    """The threads share one pool of connections."""
    import limits

    limiter = limits.strategies.MovingWindowRateLimiter(limits.storage.storage_from_string(urls[0]))
    limit = limits.parse("100/hour")
    with ThreadPoolExecutor(6) as pool:
        admitted = sum(pool.map(lambda _: limiter.hit(limit, "user"), range(300)))
    return {"admitted": admitted, "remaining": limiter.get_window_stats(limit, "user").remaining}


print(json.dumps(globals()[sys.argv[1]](sys.argv[2:])))
