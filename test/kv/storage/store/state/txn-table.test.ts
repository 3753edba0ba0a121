import { expect, it } from 'vitest';
import { lockKey } from '../../../../../src/kv/storage/store/index.ts';
import { TxnTable } from '../../../../../src/kv/storage/store/state/txn-table.ts';
import { MemoryRows } from '../support/memory-rows.ts';

it('stops before it would take or release the lock of another transaction, or replace a decision', () => {
  const [table, rows] = [new TxnTable(), new MemoryRows()];
  const id = { home: 1, index: 1 };
  const first = { id, index: 1, clockMs: 0, keys: [lockKey(Buffer.from('k'))], part: Buffer.alloc(0) };
  const second = { ...first, id: { home: 1, index: 2 } };
  table.lock(rows, first);
  expect(() => table.lock(rows, second)).toThrow('invariant');
  expect(() => table.unlock(rows, second)).toThrow('invariant');
  table.putRecord(rows, { id, anchorSlot: 0, decision: { succeeded: true, revision: 1, participants: [] } });
  expect(() => table.putRecord(rows, { id, decision: null })).toThrow('invariant');
});
