import { describe, expect, it } from 'vitest';
import { HeldWrites } from '../../../../src/kv/cluster/executor/held-writes.ts';
import { LockQueues } from '../../../../src/kv/cluster/executor/lock-queue.ts';
import type { LeaderCache } from '../../../../src/kv/cluster/map/leader-cache.ts';
import type { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import { ShardClient } from '../../../../src/kv/cluster/replica/shard-client.ts';
import type { CallResult } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { pack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { LocalShards } from '../../../../src/kv/reshard/migration/local-shards.ts';
import { OrphanedMoves } from '../../../../src/kv/reshard/migration/orphaned-moves.ts';
import { MigrationSource } from '../../../../src/kv/reshard/migration/source.ts';
import { TxnTable } from '../../../../src/kv/storage/store/state/txn-table.ts';
import type { ReplicaHost } from '../../../../src/raft/index.ts';
import { ShardUnavailable, type SlotRanges, type SlotResponse, SlotState } from '../../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { idleThrottle } from '../../../support/throttle.ts';
import { stubRpc } from '../../cluster/rpc/stub-rpc.ts';

const NOTHING = { isDone: true, next: async () => [] };

function createSource(clock: SimClock, replica: object, shardClient: ShardClient, sentHints: object[] = []) {
  const host = { get: () => replica, groups: () => [1] } as unknown as ReplicaHost;
  const maps = { epoch: 3 };
  const hints = { broadcast: (hint: object) => sentHints.push(hint) };
  const shards = new LocalShards({ clock, host, proposalClockOf: () => ({ next: () => 6 }), onSlotsChanged: () => {} });
  const throttle = idleThrottle(clock);
  const failed = (error: unknown) => expect.fail(String(error));
  const orphans = new OrphanedMoves({ clock, maps, shards, shardClient, hints, failed });
  return new MigrationSource({
    self: 'n1',
    clock,
    host,
    maps,
    shards,
    shardClient,
    throttle,
    hints,
    orphans,
    lockQueues: new LockQueues(clock),
    heldWrites: new HeldWrites(clock),
  });
}

describe('copy to a slow or unreachable destination', () => {
  /** The destination takes `pageMs` per page. Requests with a shorter timeout are lost. */
  function setup(pageMs = Number.POSITIVE_INFINITY) {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    const rpc = stubRpc({
      self: 'n1',
      call: (_to: string, _method: number, _body: Uint8Array, timeoutMs: number): Promise<CallResult> =>
        new Promise((resolve) => {
          const late = timeoutMs < pageMs;
          const done: CallResult = { kind: 'reply', body: pack({ ok: true, value: { kind: 'ok' } }) };
          clock.after(late ? timeoutMs : pageMs, () => resolve(late ? { kind: 'lost' } : done));
        }),
    });
    const shardClient = new ShardClient({
      clock,
      rpc,
      maps: { replicasOf: () => ['n2'] } as unknown as ShardMapCache,
      leaders: { candidate: () => 'n2', invalidate: () => undefined, hint: () => undefined } as unknown as LeaderCache,
    });
    const machine = {
      txns: new TxnTable(),
      changeSequence: 0,
      changesAfter: () => 0,
      changedBytesAfter: () => 0,
      countIn: () => 0,
      slotsInState: () => [],
      moveOf: () => 0,
      exportRecords: () => NOTHING,
      slotTotals: () => ({ bytes: 0 }),
    };
    const replica = {
      isReadyLeader: true,
      leaderNode: 'n1',
      term: 1,
      failure: null,
      machine,
      settled: async () => undefined,
      read: ({ ready }: { ready: () => void }) => ready(),
    };
    const source = createSource(clock, replica, shardClient);
    const responses: (readonly [object, number])[] = [];
    void source
      .copy({
        from: 1,
        to: 2,
        move: 7,
        slots: [[0, 9]],
        since: null,
        maxRate: null,
        cursor: null,
        throttled: true,
        writeDelayMs: 0,
        timeoutMs: 600_000,
      })
      .then((response) => responses.push([response, scheduler.nowMs]));
    return { scheduler, replica, responses };
  }

  it('retries until its deadline', async () => {
    const { scheduler, responses } = setup();
    await scheduler.runFor(599_000);
    expect(responses).toEqual([]);
    await scheduler.runFor(2_000);
    expect(responses).toMatchObject([[{ ok: false }, expect.any(Number)]]);
  });

  it('increases the timeout with each retry', async () => {
    const { scheduler, responses } = setup(5_000);
    await scheduler.runFor(60_000);
    expect(responses).toMatchObject([[{ ok: true, value: { kind: 'copied' } }, expect.any(Number)]]);
  });

  it('redirects soon after the source loses leadership', async () => {
    const { scheduler, replica, responses } = setup();
    await scheduler.runFor(10_000);
    replica.isReadyLeader = false;
    replica.leaderNode = 'n3';
    await scheduler.runFor(3_000);
    expect(responses).toMatchObject([[{ ok: false, leader: 'n3' }, expect.any(Number)]]);
  });
});

describe('cutover', () => {
  const slots: SlotRanges = [[0, 9]];
  const totals = { keys: 0, bytes: 0, digest: '0'.repeat(32), idempotencyRecords: 0 };
  const receipt = { ...totals, revision: 1, clockMs: 5, index: 3 };
  const installed: SlotResponse = { kind: 'installed', index: 4, totals };
  const since = { issuer: 'n1/1', sequence: 0 };

  interface Shards {
    readonly freeze?: SlotResponse;
    readonly state?: SlotState;
    /** The destination's response to the install. */
    readonly response?: () => Promise<SlotResponse>;
  }

  /** A commit takes 5 ms. */
  function setup({ freeze = { kind: 'frozen', receipt }, state = SlotState.Exporting, response }: Shards = {}) {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    const commit = <T>(what: T): Promise<T> => new Promise((resolve) => clock.after(5, () => resolve(what)));
    let freezes = 0;
    const replica = {
      isReadyLeader: true,
      leaderNode: 'n1',
      term: 1,
      failure: null,
      machine: {
        handoffs: new Map(),
        readOnly: { epoch: 0, prefixes: [] },
        txns: new TxnTable(),
        clockMs: 5,
        changeSequence: 0,
        changesAfter: () => 0,
        changedBytesAfter: () => 0,
        countIn: () => 0,
        stateOf: () => state,
        exportChanges: () => NOTHING,
      },
      propose: (_command: Buffer, to: { applied: (result: SlotResponse, index: number) => void }) => {
        freezes++;
        clock.after(5, () => to.applied(freeze, 3));
      },
    };
    const hints: object[] = [];
    const shardClient = { page: response ?? (() => commit(installed)) } as unknown as ShardClient;
    const source = createSource(clock, replica, shardClient, hints);
    const cutOver = () => source.cutOver({ from: 1, to: 2, move: 7, round: 1, slots, since, maxPauseMs: 50 });
    const timedCutover = async () => {
      const [startedMs, response] = [scheduler.nowMs, cutOver()];
      let tookMs = 0;
      void response.then(() => {
        tookMs = scheduler.nowMs - startedMs;
      });
      await scheduler.runFor(1_000);
      return [await response, tookMs] as const;
    };
    return { scheduler, replica, hints, timedCutover, cutOver, freezes: () => freezes };
  }

  it('freezes, installs, reports the pause and broadcasts the new owner', async () => {
    const { timedCutover, hints } = setup();
    const value = { kind: 'installed', frozen: receipt, installed, pauseMs: 10 };
    expect(await timedCutover()).toEqual([{ ok: true, value }, 10]);
    expect(hints).toEqual([{ slots, shard: 2, epoch: 3 }]);
  });

  it('reports an install even after losing leadership', async () => {
    const { timedCutover, replica } = setup({
      response: async () => {
        replica.isReadyLeader = false;
        return installed;
      },
    });
    expect(await timedCutover()).toMatchObject([{ ok: true, value: { kind: 'installed' } }, 5]);
  });

  it('is late if the destination does not respond in time', async () => {
    const { timedCutover, hints } = setup({
      response: () => Promise.reject(new ShardUnavailable('s2 is unreachable')),
    });
    expect(await timedCutover()).toEqual([
      { ok: true, value: { kind: 'late', frozen: receipt, changeCursor: since } },
      5,
    ]);
    expect(hints).toEqual([]);
  });

  it('runs once for repeated requests', async () => {
    const { timedCutover, cutOver, freezes } = setup();
    const first = cutOver();
    const again = await timedCutover();
    expect(again[0]).toEqual(await first);
    expect((await timedCutover())[0]).toEqual(await first);
    expect(freezes()).toBe(1);
  });

  it('reports no pause for slots frozen by a previous leader', async () => {
    const { timedCutover } = setup({ state: SlotState.Frozen });
    expect(await timedCutover()).toMatchObject([{ value: { kind: 'installed', pauseMs: null } }, 10]);
  });

  it.each([
    ['a rejected freeze', { freeze: { kind: 'stale' } }, { kind: 'rejected', shard: 1, reason: { kind: 'stale' } }],
    [
      'a rejected install',
      { response: async () => ({ kind: 'aborted' }) },
      { kind: 'rejected', shard: 2, reason: { kind: 'aborted' } },
    ],
    [
      'a digest mismatch',
      { response: async () => ({ kind: 'mismatch', totals }) },
      { kind: 'mismatch', frozen: receipt, totals },
    ],
  ] as [string, Shards, object][])('reports %s', async (_, shards, value) => {
    const { timedCutover, hints } = setup(shards);
    expect((await timedCutover())[0]).toEqual({ ok: true, value });
    expect(hints).toEqual([]);
  });
});
