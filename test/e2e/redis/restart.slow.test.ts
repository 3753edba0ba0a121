/** Verifies the retry settings in docs/redis.md: busy libraries take and release locks while their nodes restart. */

import { execFile, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Redis } from 'ioredis';
import { createClient, SocketClosedUnexpectedlyError } from 'redis';
import Redlock from 'redlock';
import { expect, it, onTestFinished } from 'vitest';
import { RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { balancerForTest } from '../support/balancer.ts';
import { clusterForTest } from '../support/test-cluster.ts';

const PYTHON = process.env['E2E_PYTHON'] ?? 'python3';
const LOCK_MS = 600_000;
const WAIT_MS = 60_000;
const RELEASE = 'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) end';

const retry = <T>(send: () => Promise<T>): Promise<T> =>
  send().catch((error) => (error instanceof SocketClosedUnexpectedlyError ? send() : Promise.reject(error)));

it('fails no call, applies none twice and leaves no lock held', async ({ skip }) => {
  skip(spawnSync(PYTHON, ['-c', 'import redis']).status !== 0, 'needs the packages of requirements.txt');
  const cluster = await clusterForTest({ redis: true });
  const balancer = await balancerForTest(cluster, 2_000);
  const url = balancer.redis;
  const rounds: Record<string, number> = {};
  const workers: Promise<unknown>[] = [];
  const errors: string[] = [];
  let isRunning = true;
  /** Two workers share each connection. */
  const startWorkers = (name: string, round: (key: string) => Promise<void>): void => {
    const work = async (key: string): Promise<void> => {
      for (rounds[key] = 0; isRunning; rounds[key]++) await round(key);
    };
    for (const key of [`${name}a`, `${name}b`])
      workers.push(work(key).catch((error) => errors.push(`${key}: ${error}`)));
  };

  for (let i = 0; i < 3; i++) {
    const ioredis = new Redis(url);
    onTestFinished(() => ioredis.disconnect());
    const redlock = new Redlock([ioredis as unknown as Redlock.CompatibleRedisClient], { retryCount: 0 });
    startWorkers(`ioredis${i}`, async (key) => {
      const lock = await redlock.lock(`lock:${key}`, LOCK_MS);
      await ioredis.incr(key);
      await lock.unlock();
    });
    const client = await createClient({ url })
      .on('error', () => {})
      .connect();
    onTestFinished(() => client.destroy());
    startWorkers(`node-redis${i}`, async (key) => {
      expect(await retry(() => client.set(`lock:${key}`, 'mine', { NX: true, PX: LOCK_MS }))).toBe('OK');
      await retry(() => client.incr(key));
      expect(await retry(() => client.eval(RELEASE, { keys: [`lock:${key}`], arguments: ['mine'] }))).toBe(1);
    });
  }
  const python = promisify(execFile)(PYTHON, [join(import.meta.dirname, 'restart-locks.py'), url]);
  onTestFinished(() => void python.child.kill());
  const reader = new Redis(url);
  onTestFinished(() => reader.disconnect());
  await until('redis-py to start', WAIT_MS, () => reader.get('redis-py5'));

  for (const node of cluster.nodes.slice(0, 2)) {
    await cluster.kill(node, 'SIGTERM');
    await cluster.whenReady(node);
    await until('the node to get connections', WAIT_MS, async () => balancer.routesTo(node));
  }
  isRunning = false;
  await Promise.all(workers);
  python.child.stdin!.end();
  expect.soft(errors).toEqual([]);
  Object.assign(rounds, JSON.parse((await python).stdout));
  expect(await reader.mget(Object.keys(rounds))).toEqual(Object.values(rounds).map(String));
  expect(await reader.keys('lock:*')).toEqual([]);
});

it('keeps a loaded script that is not used during a rolling restart', async () => {
  const cluster = await clusterForTest({ redis: true });
  const call = async (node: number, ...args: string[]) => {
    const client = await RespClient.connect(cluster.nodes[node]!.redis!);
    return client.call(...args).finally(() => client.close());
  };
  const sha = String(await call(0, 'script', 'load', 'return 7'));
  for (const node of cluster.nodes) {
    await cluster.kill(node);
    cluster.startNode(node);
    await cluster.whenReady(node);
  }
  for (const node of [2, 1, 0]) expect(await call(node, 'evalsha', sha, '0')).toBe(7);
});
