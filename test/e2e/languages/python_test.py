"""Tests what is particular to the Python library, on the node in QUORATE_ENDPOINT."""

import asyncio
import multiprocessing
import os
import socket
import threading
import time
import unittest
from contextlib import suppress
from datetime import timedelta
from unittest.mock import patch

from quorate import AsyncClient, Client, QuorateError

ENDPOINTS = [os.environ["QUORATE_ENDPOINT"]]


class BlockingTest(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(Client(ENDPOINTS))

    def test_forked_processes_get_their_own_responses(self):
        def check(key):
            assert all(self.client.get(key).value == key.encode() for _ in range(100))

        keys = [f"fork/{i}" for i in range(4)]
        for key in keys:
            self.client.put(key, key)
        children = [multiprocessing.get_context("fork").Process(target=check, args=(key,)) for key in keys]
        for child in children:
            child.start()
        for child in children:
            child.join()
        self.assertEqual([child.exitcode for child in children], [0] * 4)

    def test_refuses_a_handler_that_would_not_run(self):
        def generator(entry, tx):
            yield

        async def coroutine(entry, tx):
            pass

        log = self.client.log("{handlers}")
        log.append("x")
        for handler in (generator, coroutine):
            with self.assertRaises(TypeError):
                log.consume("c", handler, follow=False)
        self.assertEqual(log.info().consumers, {"c": 0})

    def test_a_slow_loop_is_not_an_outage(self):
        # After the silence, the client replaces the connection.
        with patch("quorate._watch._STALE_AFTER", 2), patch("quorate._caller._MAX_SILENCE", 0.2):
            events = self.client.watch("slow/")
            self.assertEqual(next(events).type, "synced")
            time.sleep(2.1)
            threading.Timer(0.4, self.client.put, ("slow/a", "1")).start()
            self.assertEqual(next(events).type, "put")


class AsyncioTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)

    async def test_cancelled_calls_leak_no_connections(self):
        async with AsyncClient(ENDPOINTS) as client:
            for i in range(300):
                call = asyncio.create_task(client.get("key"))
                # Some cancellations must meet a connection that is being opened.
                for _ in range(i % 30):
                    await asyncio.sleep(0)
                call.cancel()
                with suppress(asyncio.CancelledError):
                    await call
            await client.get("key")
            pool = client._caller.runtime._transport._pool
            async with asyncio.timeout(20):
                while not all(connection.is_idle() for connection in pool.connections):
                    await asyncio.sleep(0.05)

    async def test_leaves_a_hung_node_despite_short_deadlines(self):
        async with AsyncClient(ENDPOINTS) as client:
            await client.get("key")
        with socket.create_server(("127.0.0.1", 0)) as hung:
            endpoints = [f"http://127.0.0.1:{hung.getsockname()[1]}", *ENDPOINTS]
            with patch("random.sample", return_value=endpoints):
                client = AsyncClient(endpoints, cluster_id=client.cluster_id)
            async with client:
                with self.assertRaises(TimeoutError):
                    await asyncio.wait_for(client.get("key"), 0.2)
                self.assertIsNone(await asyncio.wait_for(client.get("key"), 3))

    async def test_queued_calls_fail_together_in_an_outage(self):
        with socket.create_server(("127.0.0.1", 0)) as hung:
            endpoints = [f"http://127.0.0.1:{hung.getsockname()[1]}"]
            async with AsyncClient(endpoints, timeout=timedelta(seconds=1)) as client:
                calls = asyncio.gather(*(client.get("key") for _ in range(1_000)), return_exceptions=True)
                self.assertEqual({type(each) for each in await asyncio.wait_for(calls, 30)}, {QuorateError})


if __name__ == "__main__":
    unittest.main()
