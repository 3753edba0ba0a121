/** Checksums and digest of controller rows. */

import { describe, expect, it } from 'vitest';
import { ControllerStateMachine } from '../../../src/shardctrl/index.ts';
import { DigestedRows, RowKind, rowKey } from '../../../src/shardctrl/state/controller-rows.ts';
import { MemoryRows } from '../support/memory-controller.ts';

const KEY = rowKey(RowKind.Plan, 7);

describe('checkRow', () => {
  const intact = (): Buffer => {
    const rows = new MemoryRows();
    new DigestedRows(rows).put(KEY, { status: 'running' });
    return rows.get(KEY)!;
  };

  it('accepts an intact row', () => {
    expect(new ControllerStateMachine().checkRow(KEY, intact())).toBeNull();
  });

  it('detects every bit flip and truncation', () => {
    const machine = new ControllerStateMachine();
    for (let bit = 0; bit < intact().length * 8; bit++) {
      const row = intact();
      row[bit >> 3]! ^= 1 << (bit & 7);
      expect(machine.checkRow(KEY, row)).toMatch(/corrupt|format/);
    }
    for (let length = 0; length < intact().length; length++) {
      expect(machine.checkRow(KEY, intact().subarray(0, length))).toMatch(/corrupt|format/);
    }
  });
});

describe('DigestedRows', () => {
  it('has a digest that depends only on the current rows', () => {
    const [one, other] = [new DigestedRows(new MemoryRows()), new DigestedRows(new MemoryRows())];
    one.put(KEY, { status: 'running' });
    one.put(KEY, { status: 'done' });
    one.put(rowKey(RowKind.Batch, 1), {});
    one.delete(rowKey(RowKind.Batch, 1));
    other.put(KEY, { status: 'done' });
    expect(one.digest()).toBe(other.digest());
    expect(one.get(KEY)).toEqual({ status: 'done' });
  });

  it.each(['put', 'delete', 'get'] as const)('detects corruption on %s', (how) => {
    const rows = new MemoryRows();
    const digested = new DigestedRows(rows);
    digested.put(KEY, { status: 'running' });
    const row = rows.get(KEY)!;
    row[row.length - 4]! ^= 4;
    const act = { put: () => digested.put(KEY, {}), delete: () => digested.delete(KEY), get: () => digested.get(KEY) };
    expect(act[how]).toThrow(expect.objectContaining({ code: 'REPLICA_CORRUPT' }));
  });
});
