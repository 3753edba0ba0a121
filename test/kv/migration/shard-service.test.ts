import { describe, expect, it } from 'vitest';
import type { LeaderCache } from '../../../src/kv/cluster/leader-cache.js';
import type { ProposalClock } from '../../../src/kv/cluster/proposal-clock.js';
import type { ShardMapCache } from '../../../src/kv/cluster/shard-map-cache.js';
import { ShardService } from '../../../src/kv/migration/shard-service.js';
import { ShardClient } from '../../../src/kv/replica/shard-client.js';
import type { CallResult } from '../../../src/kv/rpc/rpc.js';
import { pack } from '../../../src/kv/rpc/typed-rpc.js';
import { decodeCommand, encodeCommand } from '../../../src/kv/store/index.js';
import type { ReplicaHost } from '../../../src/raft/index.js';
import { ShardUnavailable, type SlotRanges, type SlotResponse, SlotState } from '../../../src/shardctrl/index.js';
import { SimClock, SimScheduler } from '../../support/clock.js';
import { stubRpc } from '../rpc/stub-rpc.js';

describe('a page and Install in one breath', () => {
  const encoded = [
    encodeCommand({ kind: 'page', move: 7, slots: [[0, 9]], records: [] }, 0),
    encodeCommand({ kind: 'bar', move: 7, slots: [[0, 9]], round: 1 }, 0),
  ].map((bytes) => new Uint8Array(bytes));

  /** Answers of the log, in the order in which they were proposed. */
  async function answerTo(...results: (SlotResponse | 'refused')[]) {
    const proposed: Buffer[] = [];
    const later: (() => void)[] = [];
    const replica = {
      isReadyLeader: true,
      leaderNode: 'n2',
      machine: { clockMs: 5 },
      propose: (data: Buffer, to: { applied: (result: SlotResponse, index: number) => void; rejected: () => void }) => {
        const result = results[proposed.push(data) - 1]!;
        later.push(() => (result === 'refused' ? to.rejected() : to.applied(result, 1)));
      },
    };
    let changes = 0;
    const service = new ShardService({
      host: { get: () => replica } as unknown as ReplicaHost,
      rpc: stubRpc(),
      clock: new SimClock(new SimScheduler()),
      stampOf: () => ({ next: () => 6 }) as unknown as ProposalClock,
      caller: {} as unknown as ShardClient,
      slotsChanged: () => changes++,
      arrived: () => undefined,
      epoch: () => 3,
      work: { requests: () => 0, busyMs: () => 0 },
      room: { acceptsWrites: () => true },
      reclaiming: () => undefined,
      failed: (error) => {
        throw error;
      },
    });
    const answer = service.page({ shard: 2, commands: encoded });
    // Both before anything is awaited: they go into one batch of the log.
    expect(proposed.map((data) => (decodeCommand(data) as { command: { kind: string } }).command.kind)).toEqual([
      'page',
      'bar',
    ]);
    for (const settle of later) settle();
    return [await answer, changes];
  }
  const sums = { keys: 1, bytes: 1, digest: '0'.repeat(32), idempotencyRecords: 0 };
  const installed: SlotResponse = { kind: 'installed', index: 4, sums };

  it('are answered as Install is', async () => {
    expect(await answerTo({ kind: 'ok' }, installed)).toEqual([{ ok: true, value: installed }, 1]);
    expect(await answerTo({ kind: 'ok' }, { kind: 'mismatch', sums })).toMatchObject([
      { value: { kind: 'mismatch' } },
      0,
    ]);
  });

  it('F56: are answered as Install is also where it was carried out before, and takes no page any more', async () => {
    expect(await answerTo({ kind: 'stale' }, installed)).toEqual([{ ok: true, value: installed }, 1]);
  });

  it('are answered as a page that is not taken', async () => {
    expect(await answerTo({ kind: 'busy' }, { kind: 'stale' })).toEqual([{ ok: true, value: { kind: 'busy' } }, 0]);
  });

  it('are asked for again where either was not carried out for certain', async () => {
    expect(await answerTo('refused', { kind: 'mismatch', sums })).toEqual([{ ok: false, leader: 'n2' }, 0]);
    expect(await answerTo({ kind: 'ok' }, 'refused')).toEqual([{ ok: false, leader: 'n2' }, 0]);
  });
});

describe('a copy whose destination does not answer', () => {
  /** `needs_ms`: for a page; whoever asks for less time does not hear of it. */
  function world(needsMs = Number.POSITIVE_INFINITY) {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    const rpc = stubRpc({
      self: 'n1',
      call: (_to: string, _method: number, _body: Uint8Array, timeoutMs: number): Promise<CallResult> =>
        new Promise((resolve) => {
          const late = timeoutMs < needsMs;
          const done: CallResult = { kind: 'reply', body: pack({ ok: true, value: { kind: 'ok' } }) };
          clock.after(late ? timeoutMs : needsMs, () => resolve(late ? { kind: 'lost' } : done));
        }),
    });
    const caller = new ShardClient({
      clock,
      rpc,
      maps: { replicasOf: () => ['n2'] } as unknown as ShardMapCache,
      leaders: { candidate: () => 'n2', invalidate: () => undefined, hint: () => undefined } as unknown as LeaderCache,
    });
    const machine = {
      changeSequence: 0,
      changesAfter: () => 0,
      countIn: () => 0,
      slotsInState: () => [],
      moveOf: () => 0,
      exportRecords: async () => ({ records: [], next: null }),
    };
    const replica = {
      isReadyLeader: true,
      leaderNode: 'n1',
      term: 1,
      damage: null,
      machine,
      settled: async () => undefined,
      read: ({ ready }: { ready: () => void }) => ready(),
    };
    const service: ShardService = new ShardService({
      host: { get: () => replica, groups: () => [1] } as unknown as ReplicaHost,
      rpc,
      clock,
      stampOf: () => {
        throw new Error('nothing is proposed here');
      },
      caller,
      slotsChanged: () => undefined,
      arrived: () => undefined,
      epoch: () => 3,
      work: { requests: () => 0, busyMs: () => 0 },
      room: { acceptsWrites: () => true },
      reclaiming: () => undefined,
      failed: (error) => {
        throw error;
      },
    });
    const answers: (readonly [object, number])[] = [];
    void service
      .copy({
        from: 1,
        to: 2,
        move: 7,
        slots: [[0, 9]],
        since: null,
        maxRate: null,
        notesMax: null,
        timeout_ms: 600_000,
      })
      .then((answer) => answers.push([answer, scheduler.nowMs]));
    return { scheduler, replica, answers };
  }

  it('goes on for as long as it was given while its source leads', async () => {
    const { scheduler, answers } = world();
    await scheduler.runFor(599_000);
    expect(answers).toEqual([]);
    await scheduler.runFor(2_000);
    expect(answers).toMatchObject([[{ ok: false }, expect.any(Number)]]);
  });

  it('gives a slow one more time for each page that it sends again', async () => {
    const { scheduler, answers } = world(5_000);
    await scheduler.runFor(60_000);
    expect(answers).toMatchObject([[{ ok: true, value: { kind: 'copied' } }, expect.any(Number)]]);
  });

  it('ends soon after its source is deposed: the next leader is asked', async () => {
    const { scheduler, replica, answers } = world();
    await scheduler.runFor(10_000);
    replica.isReadyLeader = false;
    replica.leaderNode = 'n3';
    await scheduler.runFor(3_000);
    expect(answers).toMatchObject([[{ ok: false, leader: 'n3' }, expect.any(Number)]]);
  });
});

describe('a cut-over', () => {
  const slots: SlotRanges = [[0, 9]];
  const sums = { keys: 0, bytes: 0, digest: '0'.repeat(32), idempotencyRecords: 0 };
  const receipt = { ...sums, revision: 1, clock_ms: 5, index: 3 };
  const installed: SlotResponse = { kind: 'installed', index: 4, sums };
  const since = { by: 'n1/1', note: 0 };

  interface Shards {
    readonly freeze?: SlotResponse;
    readonly state?: SlotState;
    /** The destination's, to the last changes and Install. */
    readonly answer?: () => Promise<SlotResponse>;
  }

  /** A commit takes 5 ms. */
  function world({ freeze = { kind: 'frozen', receipt }, state = SlotState.Exporting, answer }: Shards = {}) {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    const commit = <T>(what: T): Promise<T> => new Promise((resolve) => clock.after(5, () => resolve(what)));
    let freezes = 0;
    const replica = {
      isReadyLeader: true,
      leaderNode: 'n1',
      term: 1,
      damage: null,
      machine: {
        clockMs: 5,
        changeSequence: 0,
        changesAfter: () => 0,
        countIn: () => 0,
        stateOf: () => state,
        exportRecords: async () => ({ records: [], next: null }),
      },
      propose: (_command: Buffer, to: { applied: (result: SlotResponse, index: number) => void }) => {
        freezes++;
        clock.after(5, () => to.applied(freeze, 3));
      },
    };
    const arrived: object[] = [];
    const service = new ShardService({
      host: { get: () => replica, groups: () => [1] } as unknown as ReplicaHost,
      rpc: stubRpc(),
      clock,
      stampOf: () => ({ next: () => 6 }) as unknown as ProposalClock,
      caller: { page: answer ?? (() => commit(installed)) } as unknown as ShardClient,
      slotsChanged: () => undefined,
      arrived: (news) => arrived.push(news),
      epoch: () => 3,
      work: { requests: () => 0, busyMs: () => 0 },
      room: { acceptsWrites: () => true },
      reclaiming: () => undefined,
      failed: (error) => {
        throw error;
      },
    });
    const ask = () => service.cutOver({ from: 1, to: 2, move: 7, round: 1, slots, since, max_pause_ms: 50 });
    /** The answer, and how long it took. */
    const answered = async () => {
      const [askedMs, asked] = [scheduler.nowMs, ask()];
      let tookMs = 0;
      void asked.then(() => {
        tookMs = scheduler.nowMs - askedMs;
      });
      await scheduler.runFor(1_000);
      return [await asked, tookMs] as const;
    };
    return { scheduler, replica, arrived, answered, ask, freezes: () => freezes };
  }

  it('goes from Freeze to Install by itself, says how long that took, and whose the slots are', async () => {
    const { answered, arrived } = world();
    const value = { kind: 'installed', frozen: receipt, installed, pause_ms: 10 };
    expect(await answered()).toEqual([{ ok: true, value }, 10]);
    expect(arrived).toEqual([{ slots, shard: 2, epoch: 3 }]);
  });

  it('F56: is told whoever leads the source by then', async () => {
    const { answered, replica } = world({
      answer: async () => {
        replica.isReadyLeader = false;
        return installed;
      },
    });
    expect(await answered()).toMatchObject([{ ok: true, value: { kind: 'installed' } }, 5]);
  });

  it('F62: is late where the destination says nothing for as long as the pause may be, and two steps', async () => {
    const { answered, arrived } = world({ answer: () => Promise.reject(new ShardUnavailable('s2 is away')) });
    expect(await answered()).toEqual([{ ok: true, value: { kind: 'late', frozen: receipt, mark: since } }, 5]);
    expect(arrived).toEqual([]);
  });

  it('is one work, however often it is asked for, also when it is done', async () => {
    const { answered, ask, freezes } = world();
    const first = ask();
    const again = await answered();
    expect(again[0]).toEqual(await first);
    expect((await answered())[0]).toEqual(await first);
    expect(freezes()).toBe(1);
  });

  it('does not know how long slots have been frozen by an earlier leader', async () => {
    const { answered } = world({ state: SlotState.Frozen });
    expect(await answered()).toMatchObject([{ value: { kind: 'installed', pause_ms: null } }, 10]);
  });

  it.each([
    [
      'a Freeze that is not accepted',
      { freeze: { kind: 'stale' } },
      { kind: 'refused', shard: 1, answer: { kind: 'stale' } },
    ],
    [
      'an Install that is not',
      { answer: async () => ({ kind: 'aborted' }) },
      { kind: 'refused', shard: 2, answer: { kind: 'aborted' } },
    ],
    [
      'digests that differ',
      { answer: async () => ({ kind: 'mismatch', sums }) },
      { kind: 'mismatch', frozen: receipt, sums },
    ],
  ] as [string, Shards, object][])('tells of %s', async (_, shards, value) => {
    const { answered, arrived } = world(shards);
    expect((await answered())[0]).toEqual({ ok: true, value });
    expect(arrived).toEqual([]);
  });
});
