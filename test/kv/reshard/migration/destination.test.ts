import { describe, expect, it } from 'vitest';
import { pageImporter } from '../../../../src/kv/reshard/migration/destination.ts';
import { LocalShards } from '../../../../src/kv/reshard/migration/local-shards.ts';
import { decodeCommand, encodeCommand } from '../../../../src/kv/storage/store/index.ts';
import type { ReplicaHost } from '../../../../src/raft/index.ts';
import type { SlotResponse } from '../../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { idleThrottle } from '../../../support/throttle.ts';

describe('a request with a page and an install', () => {
  const encoded = [
    encodeCommand({ kind: 'page', move: 7, slots: [[0, 9]], records: [] }, 0),
    encodeCommand({ kind: 'fence', move: 7, slots: [[0, 9]], round: 1 }, 0),
  ].map((bytes) => new Uint8Array(bytes));

  /** `results` are the state machine's results, in proposal order. */
  async function responseTo(...results: (SlotResponse | 'rejected')[]) {
    const proposed: Buffer[] = [];
    const later: (() => void)[] = [];
    const replica = {
      isReadyLeader: true,
      leaderNode: 'n2',
      machine: { clockMs: 5 },
      propose: (data: Buffer, to: { applied: (result: SlotResponse, index: number) => void; rejected: () => void }) => {
        const result = results[proposed.push(data) - 1]!;
        later.push(() => (result === 'rejected' ? to.rejected() : to.applied(result, 1)));
      },
    };
    let changes = 0;
    const onSlotsChanged = () => changes++;
    const shards = new LocalShards({
      host: { get: () => replica } as unknown as ReplicaHost,
      clock: new SimClock(new SimScheduler()),
      proposalClockOf: () => ({ next: () => 6 }),
      onSlotsChanged,
    });
    const diskGuard = { acceptsWrites: () => true };
    const throttle = idleThrottle(new SimClock(new SimScheduler()));
    const response = pageImporter({ shards, diskGuard, throttle, onSlotsChanged })({ shard: 2, commands: encoded });
    // Both are proposed synchronously, so that they share a commit.
    expect(proposed.map((data) => (decodeCommand(data) as { command: { kind: string } }).command.kind)).toEqual([
      'page',
      'fence',
    ]);
    for (const settle of later) settle();
    return [await response, changes];
  }
  const totals = { keys: 1, bytes: 1, digest: '0'.repeat(32), idempotencyRecords: 0 };
  const installed: SlotResponse = { kind: 'installed', index: 4, totals };

  it('returns the result of the install', async () => {
    expect(await responseTo({ kind: 'ok' }, installed)).toEqual([{ ok: true, value: installed }, 1]);
    expect(await responseTo({ kind: 'ok' }, { kind: 'mismatch', totals })).toMatchObject([
      { value: { kind: 'mismatch' } },
      0,
    ]);
  });

  it('reports a repeated install even if its page is rejected', async () => {
    expect(await responseTo({ kind: 'stale' }, installed)).toEqual([{ ok: true, value: installed }, 1]);
  });

  it('returns the rejection of the page', async () => {
    expect(await responseTo({ kind: 'busy' }, { kind: 'stale' })).toEqual([{ ok: true, value: { kind: 'busy' } }, 0]);
  });

  it('asks for a retry if either proposal fails', async () => {
    expect(await responseTo('rejected', { kind: 'mismatch', totals })).toEqual([{ ok: false, leader: 'n2' }, 0]);
    expect(await responseTo({ kind: 'ok' }, 'rejected')).toEqual([{ ok: false, leader: 'n2' }, 0]);
  });
});
