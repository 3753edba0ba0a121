/** Opening a controller state written by an older version. */

import { crc32c } from '@node-rs/crc32';
import { describe, expect, it } from 'vitest';
import { type ControllerCommand, countSlots, unionSlots } from '../../../src/shardctrl/index.js';
import { RowKind } from '../../../src/shardctrl/state/controller-rows.js';
import { MemoryController, MemoryRows, receiptOf } from '../support/memory-controller.js';

describe('rows from older versions', () => {
  /** Copies the rows, applying `age` to those of one kind. */
  function aged(rows: MemoryRows, kind: number, age: (value: Record<string, unknown>) => void): MemoryRows {
    const old = new MemoryRows();
    for (const [key, row] of rows.byHex) {
      const value = JSON.parse(row.subarray(5).toString('utf8')) as Record<string, unknown>;
      if (!key.startsWith(kind.toString(16))) {
        old.byHex.set(key, row);
        continue;
      }
      age(value);
      const json = Buffer.from(JSON.stringify(value));
      const head = Buffer.alloc(5);
      head[0] = 1;
      head.writeUInt32BE(crc32c(json), 1);
      old.byHex.set(key, Buffer.concat([head, json]));
    }
    return old;
  }
  const without =
    (...fields: string[]) =>
    (value: Record<string, unknown>): void => {
      for (const field of fields) delete value[field];
    };

  it('are read with defaults and keep replicas identical across restarts', async () => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'reshard', shards: 2 });
    const started = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[8_192, 8_199]] });
    if (started.kind !== 'batch_started') throw new Error('not started');
    controller.apply({ kind: 'publish', move: started.move, receipt: receiptOf() });
    let rows = aged(controller.rows, RowKind.Plan, without('by', 'excludedShards', 'excludedNodes', 'balance'));
    rows = aged(rows, RowKind.Move, without('forward', 'undone'));
    rows = aged(rows, RowKind.Receipt, without('startedMs', 'publishedMs'));
    rows = aged(rows, RowKind.Epoch, (value) => {
      const map = value['map'] as { shards: object[]; controller: object } | undefined;
      for (const group of [...(map?.shards ?? []), ...(map === undefined ? [] : [map.controller])]) {
        without('weight', 'avoids')(group as Record<string, unknown>);
      }
    });
    const copy = new MemoryRows();
    for (const [key, row] of rows.byHex) copy.byHex.set(key, row);
    const steady = await MemoryController.open(rows, controller.index);
    let restarting = await MemoryController.open(copy, controller.index);
    expect(steady.latest).toMatchObject({ by: 'slots', excludedShards: [], balance: [] });
    expect(steady.latest.moves[0]).toMatchObject({ moved: [[8_192, 8_199]], forward: [], undone: [] });
    expect(steady.map.shards.map(({ weight, avoids }) => [weight, avoids])).toEqual([
      [1, []],
      [1, []],
    ]);
    expect(steady.machine.throughput()).toBeNull();
    for (const command of [
      { kind: 'batch_done', move: started.move, pauseMs: 4 },
      { kind: 'plan_control', plan: 'p1', action: 'cancel' },
      { kind: 'plan_finished', plan: 'p1', warnings: [] },
      { kind: 'reshard', shards: 2, weights: [[1, 2]] },
    ] satisfies ControllerCommand[]) {
      expect(restarting.apply(command)).toEqual(steady.apply(command));
      expect(restarting.machine.stateHash()).toBe(steady.machine.stateHash());
      restarting = await restarting.reopened();
      expect(restarting.machine.stateHash()).toBe(steady.machine.stateHash());
    }
    const moved = steady.latest.moves.map(({ slots }) => slots).reduce(unionSlots, []);
    expect(countSlots(moved)).toBeGreaterThan(0);
  });
});
