import { describe, expect, it } from 'vitest';
import type { LogPosition } from '../../../../../src/shardctrl/index.ts';
import { ZERO_DIGEST } from '../../../../../src/shardctrl/model/plan.ts';
import { Machine } from '../support/machine.ts';

async function receive(shard: Machine, move: number, freeze: LogPosition, ...inherited: LogPosition[]): Promise<void> {
  const step = { move, slots: [[move, move]] } as const;
  const receipt = { digest: ZERO_DIGEST, revision: 0, clockMs: 0 };
  await shard.run({ kind: 'page', ...step, records: [] });
  await shard.run({ kind: 'install', ...step, round: 1, ...receipt, handoff: { freeze, inherited } });
}

describe('handoff vector', () => {
  it('keeps the highest index of each shard, also in a snapshot', async () => {
    const shard = await Machine.create();
    await receive(shard, 1, [2, 50], [3, 7]);
    await receive(shard, 2, [3, 9], [2, 40], [4, 1]);
    const restored = await Machine.restoredFrom(shard);
    expect(Object.fromEntries(restored.machine.handoffs)).toEqual({ 2: 50, 3: 9, 4: 1 });
    expect(restored.machine.stateHash()).toBe(shard.machine.stateHash());
  });

  it('is part of the state hash', async () => {
    const [a, b] = [await Machine.create(), await Machine.create()];
    await receive(a, 1, [2, 50]);
    await receive(b, 1, [2, 51]);
    expect(a.machine.stateHash()).not.toBe(b.machine.stateHash());
  });
});
