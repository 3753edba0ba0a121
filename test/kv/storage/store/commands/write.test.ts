/** Tests put and delete with conditions and idempotency keys. */
import { beforeEach, describe, expect, it } from 'vitest';
import type { Condition } from '../../../../../src/kv/api/data/keys.ts';
import type { KvResult } from '../../../../../src/kv/storage/store/index.ts';
import { del, EVERYTHING, idempotencyOf, put, SWEPT_MS } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';

let shard: Machine;

beforeEach(async () => {
  shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
});

const lookup = (key: string) => shard.machine.lookup(Buffer.from(key));
const textOf = (key: string): string | null => {
  const found = lookup(key);
  return found.kind === 'found' ? found.record.value.toString() : null;
};

describe('put and delete', () => {
  it('persists the value and content type', async () => {
    expect(await shard.run(put('a', 'one', { contentType: 'text/x-weird; q="ü"' }))).toEqual({
      kind: 'stored',
      created: true,
      revision: 1,
      version: 1,
    });
    await shard.reopen();
    const found = lookup('a');
    expect(found).toMatchObject({
      kind: 'found',
      record: { contentType: 'text/x-weird; q="ü"', revision: 1, version: 1, expiresMs: 0 },
    });
    expect(textOf('a')).toBe('one');
    expect(shard.machine.revision).toBe(1);
  });

  it('uses one revision counter and restarts the version on create', async () => {
    const results: KvResult[] = [];
    for (const command of [put('a', '1'), put('b', '2'), put('a', '3'), del('a'), put('a', '4')]) {
      results.push(await shard.run(command));
    }
    expect(results).toEqual([
      { kind: 'stored', created: true, revision: 1, version: 1 },
      { kind: 'stored', created: true, revision: 2, version: 1 },
      { kind: 'stored', created: false, revision: 3, version: 2 },
      { kind: 'deleted', revision: 4 },
      { kind: 'stored', created: true, revision: 5, version: 1 },
    ]);
  });

  it('returns missing for an absent key without consuming a revision', async () => {
    expect(await shard.run(del('a'))).toEqual({ kind: 'missing' });
    expect(shard.machine.revision).toBe(0);
  });

  it('supports empty values and binary keys', async () => {
    await shard.run(put('a', ''));
    await shard.run(put('a\0', 'nul'));
    expect(textOf('a')).toBe('');
    expect(textOf('a\0')).toBe('nul');
  });

  it('leaves no rows of a deleted key', async () => {
    const before = await shard.countRows();
    await shard.run(put('a', '1', { ttlMs: 5_000 }));
    await shard.run(del('a'));
    expect(await shard.countRows()).toBe(before);
    expect(shard.machine.servedTotals()).toEqual({ keys: 0, bytes: 0 });
  });

  it('rejects requests for slots it does not own', async () => {
    const empty = await Machine.create();
    expect(await empty.run(put('a', '1'))).toEqual({ kind: 'not_serving', slot: 15495, state: 0, move: 0 });
    expect(empty.machine.lookup(Buffer.from('a'))).toEqual({ kind: 'not_serving', slot: 15495, state: 0, move: 0 });
  });
});

describe('conditions', () => {
  const failed = (revision: number | null): KvResult => ({ kind: 'precondition_failed', revision });
  const cases: readonly [string, Condition, KvResult['kind'], KvResult['kind'], KvResult['kind'], KvResult['kind']][] =
    [
      ['none', { kind: 'none' }, 'stored', 'stored', 'deleted', 'missing'],
      ['exists', { kind: 'exists' }, 'stored', 'precondition_failed', 'deleted', 'precondition_failed'],
      ['absent', { kind: 'absent' }, 'precondition_failed', 'stored', 'precondition_failed', 'missing'],
      [
        'the revision',
        { kind: 'revision', revision: 1 },
        'stored',
        'precondition_failed',
        'deleted',
        'precondition_failed',
      ],
      [
        'another revision',
        { kind: 'revision', revision: 7 },
        'precondition_failed',
        'precondition_failed',
        'precondition_failed',
        'precondition_failed',
      ],
    ];
  for (const [name, condition, putOld, putNew, deleteOld, deleteNew] of cases) {
    it(`evaluates ${name} on existing and absent keys`, async () => {
      await shard.run(put('there', 'x'));
      const onOld = await shard.run(put('there', 'y', { condition }));
      const onNew = await shard.run(put('new', 'y', { condition }));
      expect([onOld.kind, onNew.kind]).toEqual([putOld, putNew]);
      if (onOld.kind === 'precondition_failed') expect(onOld).toEqual(failed(1));
      if (onNew.kind === 'precondition_failed') expect(onNew).toEqual(failed(null));
      const other = await Machine.create();
      await other.run({ kind: 'init', slots: EVERYTHING });
      await other.run(put('there', 'x'));
      const gone = await other.run(del('there', { condition }));
      const nothing = await other.run(del('new', { condition }));
      expect([gone.kind, nothing.kind]).toEqual([deleteOld, deleteNew]);
    });
  }
});

describe('idempotency keys', () => {
  it('replays the first result without a second effect, even after a restart', async () => {
    const first = await shard.run(put('a', '1', { idempotency: idempotencyOf('t', 1) }));
    await shard.run(put('a', '2'));
    await shard.reopen();
    expect(await shard.run(put('a', '1', { idempotency: idempotencyOf('t', 1) }))).toEqual(first);
    expect(textOf('a')).toBe('2');
    expect(shard.machine.revision).toBe(2);
  });

  it('replays missing, failed and deleted results', async () => {
    const condition: Condition = { kind: 'exists' };
    const results = async (): Promise<KvResult[]> => [
      await shard.run(del('a', { idempotency: idempotencyOf('miss', 1) })),
      await shard.run(put('a', '1', { condition, idempotency: idempotencyOf('fail', 1) })),
    ];
    const first = await results();
    expect(first).toEqual([{ kind: 'missing' }, { kind: 'precondition_failed', revision: null }]);
    await shard.run(put('a', 'now there'));
    expect(await results()).toEqual(first);
    const onRevision = put('a', '1', { condition: { kind: 'absent' }, idempotency: idempotencyOf('rev', 1) });
    expect(await shard.run(onRevision)).toEqual({ kind: 'precondition_failed', revision: 1 });
    await shard.run(put('a', 'newer'));
    expect(await shard.run(onRevision)).toEqual({ kind: 'precondition_failed', revision: 1 });
    const deletion = del('a', { idempotency: idempotencyOf('del', 1) });
    expect(await shard.run(deletion)).toEqual({ kind: 'deleted', revision: 3 });
    expect(await shard.run(deletion)).toEqual({ kind: 'deleted', revision: 3 });
  });

  it('returns conflict for a different request on the same key', async () => {
    await shard.run(put('a', '1', { idempotency: idempotencyOf('t', 1) }));
    expect(await shard.run(put('a', '2', { idempotency: idempotencyOf('t', 2) }))).toEqual({ kind: 'conflict' });
    expect(await shard.run(put('b', '2', { idempotency: idempotencyOf('t', 2) }))).toMatchObject({ kind: 'stored' });
    expect(textOf('a')).toBe('1');
  });

  it.each([
    [1, 600_000],
    [2, 600_000],
    [3, 665_000],
  ])('keeps a result at feature level %i for exactly %i ms of the replicated clock', async (level, lifetimeMs) => {
    if (level > 1) await shard.run({ kind: 'set_level', level });
    const write = put('a', '1', { idempotency: idempotencyOf('t', 1) });
    await shard.run(write);
    shard.nowMs += lifetimeMs - 1;
    expect(await shard.run(write)).toMatchObject({ revision: 1 });
    shard.nowMs += 1;
    expect(await shard.run(write)).toMatchObject({ revision: 2 });
    shard.nowMs += lifetimeMs - 1;
    expect(await shard.run(write)).toMatchObject({ revision: 2 });
  });

  it('removes expired records with the expire command', async () => {
    await shard.run(put('a', '1', { idempotency: idempotencyOf('t', 1) }));
    const rows = await shard.countRows();
    shard.nowMs += SWEPT_MS;
    const due = await shard.machine.nextExpireCommand(shard.nowMs, 10);
    expect(due).toEqual({ kind: 'expire', keys: [], idempotency: [{ key: Buffer.from('a'), idempotencyKey: 't' }] });
    expect(await shard.run(due!)).toEqual({ kind: 'expired', keys: 1 });
    expect(await shard.countRows()).toBe(rows - 1);
  });
});
