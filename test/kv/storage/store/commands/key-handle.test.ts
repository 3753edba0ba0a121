/** Tests the key access that commands use and the change events it emits. */
import { beforeEach, describe, expect, it } from 'vitest';
import { KeyHandle } from '../../../../../src/kv/storage/store/commands/key-handle.ts';
import { decodeEvents } from '../../../../../src/kv/storage/store/index.ts';
import { StoreState } from '../../../../../src/kv/storage/store/state/store-state.ts';
import { del, idempotencyOf, put } from '../support/commands.ts';
import { A } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { MemoryRows } from '../support/memory-rows.ts';
import { moveSlots } from '../support/moves.ts';

const slot = A[0]![0];
const key = Buffer.from('a');
let shard: Machine;

const changes = (of = shard) =>
  decodeEvents(of.machine.history.read(0, 2 ** 20).events).filter((event) => 'key' in event);
const events = (): string[] =>
  changes().map((event) => `${event.kind} ${(event.kind === 'put' ? event.record : event).revision}`);

beforeEach(async () => {
  shard = await Machine.create();
  await shard.run({ kind: 'init', slots: A });
});

it('reads its own changes', () => {
  const handle = new KeyHandle(new StoreState(shard.engine, new MemoryRows()), slot, key);
  for (const value of ['1', '2']) handle.put(Buffer.from(value), 'text/plain', 0);
  expect(handle.read()).toMatchObject({ value: Buffer.from('2'), revision: 2, version: 2 });
  expect([handle.delete(), handle.read(), handle.delete()]).toEqual([3, null, null]);
});

describe('change history', () => {
  it('receives puts with their record, and deletes', async () => {
    await shard.run(put('a', 'v', { contentType: 'text/plain' }));
    await shard.run(del('a'));
    const record = { value: Buffer.from('v'), contentType: 'text/plain', revision: 1, version: 1, expiresMs: 0 };
    expect(changes()).toEqual([
      { kind: 'put', index: 2, key, record, valueOmitted: false },
      { kind: 'delete', index: 3, key, revision: 2 },
    ]);
  });

  it.each([
    ['an expire command', { kind: 'expire', keys: [{ key, revision: 1 }], idempotency: [] }, 'expire 2'],
    ['a delete', del('a'), 'expire 2'],
    ['a failed put', put('a', 'v', { condition: { kind: 'exists' } }), 'expire 2'],
    ['a put', put('a', 'v'), 'put 2'],
  ] as const)('receives one event when %s meets an expired key', async (_, command, event) => {
    await shard.run(put('a', 'v', { ttlMs: 1 }));
    shard.nowMs++;
    await shard.run(command);
    expect(events()).toEqual(['put 1', event]);
  });

  it('receives nothing for replays, rejected writes or migration', async () => {
    const write = put('a', 'v', { idempotency: idempotencyOf('t', 1) });
    const rejected = [put('a', 'v', { condition: { kind: 'absent' } }), del('{a}missing'), put('b', 'unowned')];
    for (const command of [write, write, ...rejected]) await shard.run(command);
    const destination = await Machine.create();
    await moveSlots(shard, destination, 1, A);
    expect(changes(destination)).toEqual([]);
    expect(events()).toEqual(['put 1']);
  });
});
