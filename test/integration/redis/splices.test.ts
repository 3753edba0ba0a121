/** A command that changes part of a value logs only that part. */
import { afterEach, expect, it, vi } from 'vitest';
import { LocalExecutor } from '../../../src/kv/cluster/executor/local-executor.ts';
import { keys, start } from './helpers.ts';

const FIELDS = keys(1_000, 'field').flatMap((field) => [field, 'value']);

afterEach(() => vi.restoreAllMocks());

/** Returns a function that gives the size of the largest write that a leader has received since. */
function largestWrite(): () => number {
  const write = vi.spyOn(LocalExecutor.prototype, 'write');
  return () => Math.max(...write.mock.calls.map(([, , command]) => command.length));
}

it('sends only the changed fields of a hash, through any node, and keeps its expiry', async () => {
  const { clients, client } = await start();
  await client.call(['hset', 'h', ...FIELDS]);
  await client.call('expire h 1000');
  const bytes = largestWrite();
  expect(await clients[0]!.call('hset h new 1')).toBe(1);
  expect(await clients[1]!.call('hset h field500 other')).toBe(0);
  expect(await clients[2]!.call('hdel h field0')).toBe(1);
  expect(bytes()).toBeLessThan(200);
  expect(await client.run('hmget h field0 field500 field999 new', 'hlen h')).toEqual([
    [null, 'other', 'value', '1'],
    1_000,
  ]);
  expect(await client.call('ttl h')).toBeGreaterThan(900);
});

it('sends the whole value if its expiry or type changes too', async () => {
  const { client } = await start();
  await client.call(['rpush', 'l', ...keys(100)]);
  await client.run('multi', 'rpush l last', 'expire l 1000', 'exec');
  expect(await client.call('ttl l')).toBeGreaterThan(900);
  await client.run('multi', 'llen l', 'del l', ['sadd', 'l', ...keys(100)], 'exec');
  expect(await client.run('type l', 'scard l')).toEqual([{ '+': 'set' }, 100]);
});
