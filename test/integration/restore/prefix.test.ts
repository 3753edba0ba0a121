/** Compares a backup with a live simulated cluster, and undoes the differences. */
import { expect, it, vi } from 'vitest';
import { newLeaseId } from '../../../src/kv/api/data/leases.ts';
import { membersKey } from '../../../src/kv/api/format/lease-codec.ts';
import type { PageRecord } from '../../../src/kv/api/format/page-codec.ts';
import { QuorateError } from '../../../src/kv/client/index.ts';
import type { PrefixOptions } from '../../../src/kv/tools/backup/restore-prefix.ts';
import { keyRecord, keyRecords } from '../../kv/tools/backup/sample-backup.ts';
import { backupOf, Destination, INTERRUPTED } from '../../sim/restore/destination.ts';

const SLOW = { tags: 'slow' };
const SAMPLE = { contentType: 'text/x-sample' };

async function setUp(recordsAt: (nowMs: number) => PageRecord[]) {
  const destination = await Destination.start({ shards: 3 });
  const { cluster, client } = destination;
  const backup = await backupOf(recordsAt(Math.floor(cluster.machine('n1').clock!.wallMs())));
  await backup.verify();
  /** Returns the sorted keys of each finding, and the number of writes. */
  async function restore(options: Partial<PrefixOptions> = {}, prefix = '') {
    const found: Record<string, string[]> = {};
    const onKey = (finding: string, key: Buffer): void => {
      found[finding] ??= [];
      found[finding].push(key.toString('latin1'));
    };
    const { restored, deleted } = await destination.restorePrefix(backup, prefix, { onKey, ...options });
    for (const keys of Object.values(found)) keys.sort();
    return { ...found, writes: restored + deleted };
  }
  const put = (...args: Parameters<typeof client.put>) => cluster.settle(client.put(...args));
  const values = async (...keys: string[]) =>
    (await cluster.settle(Promise.all(keys.map((key) => client.get(key))))).map((each) => each && String(each.value));
  return { cluster, client, backup, restore, put, values };
}

it('writes only the keys whose value, content type or expiry differs', async () => {
  const { cluster, client, restore, put, values } = await setUp((nowMs) => [
    ...['a/same', 'a/value', 'a/type', 'a/ttl-added', 'a/gone', 'b'].map((key) => keyRecord(key)),
    ...['a/ttl-same', 'a/ttl-moved', 'a/ttl-removed'].map((key) => keyRecord(key, nowMs + 60_000)),
  ]);
  await restore({}, 'a/');
  await put('a/value', 'other', SAMPLE);
  await put('a/type', 'value of a/type');
  await put('a/new', 'v');
  await cluster.settle(client.delete('a/gone'));
  for (const key of ['a/ttl-added', 'a/ttl-moved']) await cluster.settle(client.touch(key, '65s'));
  await put('a/ttl-removed', 'value of a/ttl-removed', SAMPLE);

  const changed = ['a/ttl-added', 'a/ttl-moved', 'a/ttl-removed', 'a/type', 'a/value'];
  const [missing, added] = [['a/gone'], ['a/new']];
  expect(await restore({ dryRun: true, exact: true }, 'a/')).toEqual({ missing, changed, added, writes: 7 });
  expect(await restore({ keepExisting: true }, 'a/')).toEqual({ missing, changed, added, kept: changed, writes: 1 });
  expect(await restore({}, 'a/')).toEqual({ changed, added, writes: 5 });
  expect(await restore({ exact: true }, 'a/')).toEqual({ added, writes: 1 });
  expect(await restore({ exact: true }, 'a/')).toEqual({ writes: 0 });
  expect(await values('a/value', 'a/new', 'b')).toEqual(['value of a/value', null, null]);
  const expected = { ...SAMPLE, expiresInMs: expect.closeTo(60_000, -4) };
  expect(await cluster.settle(client.get('a/ttl-removed'))).toMatchObject(expected);
});

it('skips and names the keys that are written, created or deleted after the comparison', { tags: 'slow' }, async () => {
  const { client, restore, put, values } = await setUp(() =>
    ['created', 'deleted', 'quiet', 'written'].map((key) => keyRecord(key)),
  );
  for (const key of ['deleted', 'quiet', 'written', 'added-deleted', 'added-written']) await put(key, 'bad');
  const batch = client.batch.bind(client);
  vi.spyOn(client, 'batch').mockImplementationOnce(async (ops) => {
    for (const key of ['created', 'written', 'added-written', 'late']) await client.put(key, 'newer');
    for (const key of ['deleted', 'added-deleted']) await client.delete(key);
    return batch(ops);
  });
  const conflict = ['added-deleted', 'added-written', 'created', 'deleted', 'written'];
  expect(await restore({ exact: true })).toMatchObject({ conflict, writes: 1 });
  expect(await values(...conflict, 'late')).toEqual([null, 'newer', 'newer', null, 'newer', 'newer']);
});

it('neither writes nor deletes a key that has a lease on either side, or has expired in the backup', SLOW, async () => {
  const old = newLeaseId(10_000, 'a'.repeat(32));
  const { cluster, client, restore, put, values } = await setUp(() => [
    ...['expired', 'renewed'].map((key) => keyRecord(key, 2)),
    ...['then', 'detached'].map((key) => keyRecord(key, 0, { lease: old })),
    keyRecord('now'),
    keyRecord(membersKey(old), 0, { value: Buffer.alloc(0) }),
  ]);
  const lease = await cluster.settle(client.grantLease({ ttl: '1h' }));
  for (const key of ['now', 'added']) await put(key, 'live', { lease });
  for (const key of ['detached', 'renewed']) await put(key, 'live');
  const [leased, expired] = [
    ['added', 'detached', 'now', 'then'],
    ['expired', 'renewed'],
  ];
  expect(await restore({ exact: true })).toEqual({ leased, expired, writes: 0 });
  expect(await values(...leased, ...expired)).toEqual(['live', 'live', 'live', null, null, 'live']);
});

it('leaves the checkpoints of mirrors alone', SLOW, async () => {
  const { restore, put, values } = await setUp(() => [keyRecord('.quorate/mirror/'), keyRecord('a')]);
  const checkpoints = ['.quorate/mirror/', '.quorate/mirror/a'];
  for (const key of checkpoints) await put(key, 'promoted');
  expect(await restore({ exact: true })).toEqual({ missing: ['a'], writes: 1 });
  expect(await values(...checkpoints)).toEqual(['promoted', 'promoted']);
});

it('compares binary keys, and empty and large values', SLOW, async () => {
  const [last, large] = [Buffer.alloc(1_024, 0xff), Buffer.alloc(1024 * 1024, 0xfe)];
  const { restore, put } = await setUp(() => [
    keyRecord(Buffer.of(0xff, 0), 0, { value: Buffer.alloc(0) }),
    keyRecord(last, 0, { value: large }),
  ]);
  expect(await restore({ selection: { kind: 'key', bytes: Buffer.of(0xff) } })).toEqual({ writes: 0 });
  expect(await restore({ selection: { kind: 'prefix', bytes: Buffer.of(0xff) } })).toMatchObject({ writes: 2 });
  await put(last, Buffer.from(large).fill(0xfd, large.length - 1), SAMPLE);
  expect(await restore({ selection: { kind: 'key', bytes: last } })).toEqual({
    changed: [last.toString('latin1')],
    writes: 1,
  });
  expect(await restore()).toEqual({ writes: 0 });
});

it('checks the values that it would write against the limit before it writes any', SLOW, async () => {
  const large = keyRecord('z', 0, { value: Buffer.alloc(1024 * 1024 + 1) });
  const { restore, put, values } = await setUp(() => [keyRecord('a'), large]);
  await expect(restore()).rejects.toThrow(/"z" has 1048577 bytes.*limits.value_bytes/);
  expect(await values('a')).toEqual([null]);
  await put('z', 'small');
  expect(await restore({ keepExisting: true })).toMatchObject({ writes: 1 });
});

it('names the key whose write fails', SLOW, async () => {
  const { client, restore } = await setUp(() => [keyRecord('a')]);
  const reason = new QuorateError({ code: 'no_leader', status: 503, detail: 's1 has no leader' });
  vi.spyOn(client, 'batch').mockResolvedValueOnce([{ status: 'rejected', reason }]);
  await expect(restore()).rejects.toMatchObject({ code: 'no_leader', detail: 'cannot restore "a": s1 has no leader' });
});

it('continues after an interruption, and compares a prefix in ranges if it exceeds the memory', SLOW, async () => {
  const { cluster, client, backup, restore } = await setUp(() => keyRecords(3_000));
  const batch = client.batch.bind(client);
  vi.spyOn(client, 'batch').mockImplementationOnce(batch).mockRejectedValueOnce(INTERRUPTED);
  await expect(restore()).rejects.toBe(INTERRUPTED);
  expect(await restore({ rangeBytes: 1 })).toMatchObject({ writes: 2_000 });

  const everyThird = (first: number) => Array.from({ length: 1_000 }, (_, i) => `k${first + 3 * i}`).sort();
  const [missing, changed, added] = [everyThird(0), everyThird(1), everyThird(2).map((key) => `${key}\0`)];
  await cluster.settle(batch(missing.map((key) => ({ op: 'delete', key }))));
  await cluster.settle(batch([...changed, ...added].map((key) => ({ op: 'put', key, value: 'bad' }))));
  const reads = vi.spyOn(backup, 'records');
  expect(await restore({ rangeBytes: 1, exact: true })).toEqual({ missing, changed, added, writes: 3_000 });
  expect(reads.mock.calls.length).toBeGreaterThan(2);
  expect(await restore()).toEqual({ writes: 0 });
});

it(
  'completes an interrupted restore without undoing the writes since, also in ranges that it had not reached',
  SLOW,
  async () => {
    const { cluster, client, restore, put, values } = await setUp(() => keyRecords(3_000));
    const keys = Array.from({ length: 3_000 }, (_, i) => `k${i}`).sort();
    const batch = client.batch.bind(client);
    await cluster.settle(batch(keys.slice(2).map((key) => ({ op: 'put', key, value: 'bad' }))));
    // The real journal is on a disk, for which simulated time does not wait.
    const rows = new Map<string, string>();
    const journal = {
      hasBaseline: false,
      async record(pages: AsyncIterable<[Buffer, string][]>) {
        for await (const page of pages) for (const [key, revision] of page) rows.set(String(key), revision);
        journal.hasBaseline = true;
      },
      recordCreated: async (created: Buffer[]) => void created.map((key) => rows.set(String(key), 'created')),
      hasChanged: (key: Buffer, revision: string | null) =>
        journal.hasBaseline && (rows.get(String(key)) ?? null) !== revision,
    };
    const options = { rangeBytes: 1, exact: true, journal: journal as never };
    // Only the first key of the first batch is written.
    const reason = new QuorateError({ code: 'no_leader', status: 503, detail: 's1 has no leader' });
    vi.spyOn(client, 'batch').mockImplementationOnce(
      (ops) =>
        Promise.all(
          ops.map(async (op) => (String(op.key) === keys[0] ? (await batch([op]))[0] : { status: 'rejected', reason })),
        ) as never,
    );
    await expect(restore(options)).rejects.toMatchObject({ code: 'no_leader' });

    const [created, failed, written, deleted] = [keys[0]!, keys[1]!, keys[2_998]!, keys[2_999]!];
    for (const key of [created, deleted]) await cluster.settle(client.delete(key));
    for (const key of [written, 'z']) await put(key, 'later');
    expect(await restore(options)).toMatchObject({ conflict: [created, written, deleted, 'z'], writes: 2_997 });
    expect(await values(created, failed, written, deleted, 'z')).toEqual([
      null,
      `value of ${failed}`,
      'later',
      null,
      'later',
    ]);
  },
);
