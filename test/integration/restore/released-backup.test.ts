/** Restores the backups that version 0.2.0 made. See the README beside them. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { BackupReader } from '../../../src/kv/tools/backup/archive/backup-reader.ts';
import { MemoryTarget } from '../../kv/tools/backup/memory-target.ts';
import { Destination } from '../../sim/restore/destination.ts';
import { SimScheduler } from '../../support/clock.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { get } from '../../support/sim-cluster.ts';

const FIXTURES = join(import.meta.dirname, '../../fixtures/backup-0.2.0');
const YEAR_MS = 365 * 86_400_000;

/** Without `app/short-ttl`. */
const KEYS: readonly (readonly [key: string, value: string | Uint8Array, contentType: string])[] = [
  ['app/text', 'grüße', 'text/plain; charset=utf-8'],
  ['app/json', '{"a":1}', 'application/json'],
  ['app/binary', Uint8Array.from({ length: 256 }, (_, i) => i), 'application/octet-stream'],
  ['app/empty', '', 'application/x-custom'],
  ['app/long-ttl', 'a century', 'text/plain'],
  ['app/once', 'once', 'text/plain'],
  ['app/counter', '41', 'text/plain'],
  ['txn/a', '1', 'application/octet-stream'],
  ['txn/b', '2', 'application/octet-stream'],
  ['txn/c', '3', 'text/plain'],
];
const TXN =
  '{"success":[{"op":"put","key":"txn/a","value":"1"},{"op":"put","key":"txn/b","value":"2"},{"op":"incr","key":"txn/c","by":3}]}';

async function openVerified(name: 'plain' | 'encrypted'): Promise<BackupReader> {
  const secret = name === 'plain' ? null : readFileSync(join(FIXTURES, 'key')).subarray(0, -1);
  // Read ahead, because simulated time would not wait for the disk.
  const target = new MemoryTarget();
  for (const file of readdirSync(join(FIXTURES, name)))
    await target.put(file, readFileSync(join(FIXTURES, name, file)));
  const backup = await BackupReader.open(target, secret);
  await backup.verify();
  return backup;
}

async function expectKeys({ cluster }: Destination, keys: typeof KEYS): Promise<void> {
  for (const [key, value, contentType] of keys) {
    expect(await cluster.execute('n1', get(key)), key).toMatchObject({ value: Buffer.from(value), contentType });
  }
}

async function send({ cluster }: Destination, line: string, headers: Record<string, string> = {}, body = '') {
  const [method, url] = line.split(' ') as [string, string];
  const response = await cluster.settle(
    serveRequest(cluster.node('n1'), { method, url, headers, body: Buffer.from(body) }),
  );
  return JSON.parse(String(response.body));
}

it('restores everything, and replays the idempotent requests of the last minutes', async () => {
  const destination = await Destination.start();
  expect(await destination.restore(await openVerified('plain'))).toMatchObject({ keys: 11 });
  const replay = (line: string, key: string, body = '', type = 'text/plain') =>
    send(destination, line, { 'Idempotency-Key': key, 'Content-Type': type }, body);
  expect(await replay('PUT /v1/kv/app/once', 'put-1', 'once')).toMatchObject({ revision: '3', version: 1 });
  expect(await replay('POST /v1/kv/app/counter?op=incr&by=41', 'incr-1')).toMatchObject({ value: '41' });
  expect(await send(destination, 'DELETE /v1/kv/app/deleted', { 'Idempotency-Key': 'delete-1' })).toMatchObject({
    revision: '5',
    deleted: true,
  });
  expect((await replay('POST /v1/txn', 'txn-1', TXN, 'application/json')).results[2]).toMatchObject({ value: '3' });
  await expectKeys(destination, [...KEYS, ['app/short-ttl', 'an hour', 'text/plain']]);
  expect(await destination.cluster.execute('n1', get('app/text'))).toMatchObject({ version: 2 });
  expect(await send(destination, 'GET /v1/admin/access')).toMatchObject({
    roles: [{ name: 'app-reader', grants: [{ prefix: 'app/', access: 'read' }] }],
    tokens: [{ hash: expect.stringMatching(/^156a2eb96793728c/), roles: ['app-reader'] }],
  });
});

it('restores a prefix, and everything, of an encrypted backup ten years later', { tags: 'slow' }, async () => {
  const backup = await openVerified('encrypted');
  const scheduler = new SimScheduler();
  await scheduler.runFor(10 * YEAR_MS);
  const destination = await Destination.start({ scheduler });
  const { cluster, client } = destination;
  expect(await destination.restorePrefix(backup, 'app/')).toMatchObject({ restored: 7, kept: 0, expired: 1 });
  await expectKeys(destination, KEYS.slice(0, 7));

  await cluster.settle(client.deletePrefix('app/'));
  await destination.restore(backup);
  await expectKeys(destination, KEYS);
  expect(await cluster.value('n1', 'app/short-ttl')).toBeNull();
  expect((await cluster.settle(client.get('app/long-ttl')))!.expiresInMs! / YEAR_MS).toBeCloseTo(90, 2);
});
