/** A lock and a record with the same name. */
import { expect, test } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { simulate } from './tapped-client.ts';

const KEY = 'users/42';
const NOT_A_LOCK = { code: 'conflict', message: expect.stringContaining('users/42 is not a lock') };
const IS_A_LOCK = {
  code: 'lock_held',
  message: expect.stringMatching(/stores a held lock.*lease revoke [0-9a-f]{32}/),
};

test.each(['plain', 'ttl', 'lease'] as const)(
  'rejects a lock or election with the name of a record: %s',
  { tags: 'slow' },
  (kind) =>
    simulate(async ({ client }) => {
      const options = { plain: {}, ttl: { ttl: '30d' }, lease: { lease: await client.grantLease({ ttl: '1h' }) } }[
        kind
      ];
      // The record has the same fields as a lock.
      const { revision } = await client.putJson(KEY, { id: '42', holder: 'Ada' }, options);
      for (const call of [
        () => client.withLock(KEY, () => expect.unreachable()),
        () => client.lock(KEY, { waitMs: 1, onQueued: () => expect.unreachable() }),
        () => client.tryLock(KEY),
        () => client.election(KEY).campaign('ada'),
        () => client.election(KEY).leader(),
        () => client.election(KEY).observe().next(),
      ])
        await expect(call()).rejects.toMatchObject(NOT_A_LOCK);
      expect(await client.get(KEY)).toMatchObject({ revision });
      await client.delete(KEY);
      expect(await client.inspectLock(KEY)).toBeNull();
    }),
);

const editsBy = (client: QuorateClient) => [
  () => client.update(KEY, () => expect.unreachable()),
  () => client.updateJson(KEY, () => expect.unreachable()),
  () => client.transact((tx) => tx.get(KEY).then(() => tx.put(KEY, 'Ada'))),
];

test('rejects writes to the key of a held lock, and keeps the lock', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    const lease = await client.grantLease();
    await client.withLock(KEY, async (lock) => {
      for (const write of [
        () => client.put(Buffer.from(KEY), 'Ada'),
        () => client.putJson(KEY, 'Ada', { lease }),
        () => client.incr(KEY),
        () => client.touch(KEY, '1h'),
        () => client.batch([{ op: 'put', key: KEY, value: 'Ada' }]),
        () => client.txn().ifHeld(lock).put(KEY, 'Ada').commit(),
        () => client.rawTxn({ failure: [{ op: 'put', key: KEY, value: 'Ada' }] }),
        () => client.transact((tx) => tx.put(KEY, 'Ada')),
        ...editsBy(client),
        ...editsBy(other),
      ])
        await expect(write()).rejects.toMatchObject(IS_A_LOCK);
      expect(await client.txn().ifHeld(lock).get(KEY).put('other', '').commit()).toMatchObject({ succeeded: true });
    });
    expect(await client.put(KEY, 'Ada')).toMatchObject({ created: true });
  }),
);

test('protects a new leadership when an earlier one of the same client ends', { tags: 'slow' }, () =>
  simulate(async ({ client }) => {
    const broken = await client.election(KEY).campaign('ada');
    await client.revokeLease(JSON.parse(broken.value).id);
    await client.election(KEY).campaign('bob');
    await broken.release();
    await expect(client.put(KEY, '')).rejects.toMatchObject(IS_A_LOCK);
  }),
);

test('does not return a lock to its holder as if it were the record', () =>
  simulate(async ({ client }) => {
    for (const read of [() => client.getJson(KEY), () => client.transact((tx) => tx.getJson(KEY))])
      await expect(client.withLock(KEY, read)).rejects.toMatchObject({
        code: 'conflict',
        message: expect.stringContaining('stores a held lock'),
      });
  }));
