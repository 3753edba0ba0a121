/** A new source leader adopts the frozen moves of its predecessor. */
import { expect, it } from 'vitest';
import type { ShardClient } from '../../../../src/kv/cluster/replica/shard-client.ts';
import { OrphanedMoves } from '../../../../src/kv/reshard/migration/orphaned-moves.ts';
import { decodeCommand, type KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { ShardUnavailable, type SlotCommand, type SlotResponse, SlotState } from '../../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

const totals = { keys: 0, bytes: 0, digest: '0'.repeat(32), idempotencyRecords: 0 };

/** Move 7 has frozen slot 1 for s2, and move 8 has frozen slot 2 for s3. */
function setup(s2: SlotResponse | null, commitMs = 0) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const states = new Map([1, 2].map((slot) => [slot, SlotState.Frozen as SlotState]));
  const commandOf = (data: Buffer): SlotCommand => (decodeCommand(data) as { command: SlotCommand }).command;
  const machine = {
    stateOf: (slot: number) => states.get(slot),
    moveOf: (slot: number) => slot + 6,
    pendingSplits: () => [],
    freezeRoundOf: () => 1,
    slotsInState: (state: SlotState) =>
      [...states].filter(([, other]) => other === state).map(([slot]) => [slot, slot]),
  };
  const shardClient = {
    destinationsOf: () => [2, 3],
    page: async (shard: number, [data]: readonly Buffer[], timeoutMs: number): Promise<SlotResponse> => {
      if (timeoutMs < commitMs) throw new ShardUnavailable('not in time');
      if (commandOf(data!).move !== shard + 5) return { kind: 'stale' };
      if (shard === 3) return { kind: 'ok' };
      if (s2 === null) throw new ShardUnavailable('s2 is unreachable');
      return s2;
    },
  };
  const moves = new OrphanedMoves({
    clock,
    maps: { epoch: 3 },
    shardClient: shardClient as unknown as ShardClient,
    shards: {
      leaderMachine: () => machine as unknown as KvStateMachine,
      slotCommand: async (_shard, { slots }) => {
        states.set(slots[0]![0], SlotState.Exporting);
        return { ok: true, value: { kind: 'ok' } };
      },
    },
    hints: { broadcast: () => undefined },
    failed: (error) => {
      throw error;
    },
  });
  /** Stands in for `ShardMaintenance`. */
  const maintain = async (): Promise<void> => {
    for (;;) {
      await moves.adopt(1);
      await new Promise<void>((resolve) => clock.after(100, resolve));
    }
  };
  return { scheduler, states, maintain };
}

it.each([
  ['has installed', { kind: 'installed', index: 4, totals } as SlotResponse],
  ['does not answer', null],
])('thaws one move while the destination of another %s', async (_, s2) => {
  const { scheduler, states, maintain } = setup(s2);
  void maintain();
  await scheduler.runFor(20_000);
  expect([...states.values()]).toEqual([SlotState.Frozen, SlotState.Exporting]);
});

it('thaws slots when the destination takes seconds to commit', async () => {
  const { scheduler, states, maintain } = setup({ kind: 'ok' }, 3_000);
  void maintain();
  await scheduler.runFor(20_000);
  expect([...states.values()]).toEqual([SlotState.Exporting, SlotState.Exporting]);
});
