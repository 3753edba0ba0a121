/** All steps of a membership request share one deadline. */
import { describe, expect, it } from 'vitest';
import type { ControllerClient, ControllerOutcome } from '../../../../src/kv/cluster/map/controller-client.ts';
import type { MembersResponse } from '../../../../src/kv/cluster/map/controller-methods.ts';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import type { NodeLiveness } from '../../../../src/kv/cluster/peers/node-liveness.ts';
import type { AdminContext } from '../../../../src/kv/server/admin/admin-context.ts';
import { memberHandlers } from '../../../../src/kv/server/admin/members/member-handlers.ts';
import { index, term } from '../../../../src/raft/index.ts';
import {
  type MemberStepResponse,
  type Membership,
  SETTINGS_DEFAULT,
  ShardUnavailable,
} from '../../../../src/shardctrl/index.ts';
import { mapOf } from '../../../shardctrl/support/map-of.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { errorOf } from '../../../support/sim-cluster.ts';

/** Successive calls take the times in `takesMs`; a call with a shorter timeout gets no response. */
function setup(takesMs: readonly number[]) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const times = [...takesMs];
  const calls: string[] = [];
  const map = mapOf(['n1', 'n2', 'n3', 'n4'], [['n1', 'n2', 'n3']]);
  const after = <T>(what: string, timeoutMs: number, value: T): Promise<T | null> => {
    calls.push(`${what} ${timeoutMs}`);
    const timeMs = times.shift() ?? 0;
    return new Promise((resolve) =>
      clock.after(Math.min(timeMs, timeoutMs), () => resolve(timeMs > timeoutMs ? null : value)),
    );
  };
  const voters = ['n1', 'n2', 'n3'].map((node, i) => ({ node, id: i + 1 }));
  const membership: Membership = {
    conf: { voters, outgoing: [], learners: [], learnersNext: [], autoLeave: false },
    confIndex: index(1),
    settled: true,
    leader: 1,
    term: term(1),
    learners: [],
    silent: [],
  };
  const orUnavailable = async <T>(response: Promise<T | null>): Promise<T> => {
    const value = await response;
    if (value === null) throw new ShardUnavailable('no answer');
    return value;
  };
  const members: MembersResponse = { map, changes: [], settings: SETTINGS_DEFAULT };
  const started: ControllerOutcome = {
    kind: 'result',
    result: { kind: 'change_started', change: 7, epoch: 2 },
    report: null,
  };
  const maps = new ShardMapCache();
  maps.offer(map, [], []);
  const admin = memberHandlers({
    controllerNodes: () => ['n1'],
    self: 'n1',
    clock,
    maps,
    shards: {
      membership: (_group, timeoutMs) => orUnavailable(after('membership', timeoutMs, membership)),
      memberStep: (_group, _seenAt, _step, timeoutMs) =>
        orUnavailable(after<MemberStepResponse>('step', timeoutMs, { kind: 'begun' })),
    },
    controller: {
      members: (timeoutMs: number) => after('members', timeoutMs, members),
      propose: async (_command: unknown, timeoutMs: number) =>
        (await after<ControllerOutcome>('propose', timeoutMs, started)) ?? { kind: 'unknown' },
    } as unknown as ControllerClient,
    liveness: {
      state: () => 'healthy',
      isReachable: () => true,
      describeUnhealthy: () => '',
    } as unknown as NodeLiveness,
  } as Partial<Omit<AdminContext, 'shards'>> & { shards: Partial<AdminContext['shards']> } as AdminContext);
  /** Returns the result and the time at which it arrived. */
  const run = async <T>(response: Promise<T>): Promise<{ readonly value: T; readonly atMs: number }> => {
    let done: { readonly value: T; readonly atMs: number } | null = null;
    void response.then((value) => {
      done = { value, atMs: scheduler.nowMs };
    });
    await scheduler.runWhile(() => done === null, 60_000);
    return done!;
  };
  return { admin, calls, run };
}

const CHANGE = { add: ['n4'], remove: ['n3'] };

describe('a multi-step request', () => {
  it('gives each step the remaining time', async () => {
    const { admin, calls, run } = setup([300, 200, 250, 10]);
    const { value, atMs } = await run(admin.changeMembers({ id: 's1', ...CHANGE }, 1_000));
    expect(value.ok).toBe(true);
    expect(calls).toEqual(['members 1000', 'membership 700', 'propose 500', 'members 250']);
    expect(atMs).toBe(760);
  });

  it('succeeds if only the final status read times out', async () => {
    const { admin, run } = setup([300, 300, 300, 5_000]);
    const { value, atMs } = await run(admin.changeMembers({ id: 's1', ...CHANGE }, 1_000));
    expect(value).toMatchObject({ ok: true, value: { joining: ['n4'], leaving: ['n3'] } });
    expect(atMs).toBe(1_000);
  });

  it('proposes nothing after the deadline', async () => {
    const { admin, calls, run } = setup([600, 400]);
    const { value, atMs } = await run(admin.changeMembers({ id: 's1', ...CHANGE }, 1_000));
    expect(errorOf(value)).toMatchObject({ code: 'unavailable', detail: expect.stringContaining('nothing changed') });
    expect(calls).toEqual(['members 1000', 'membership 400']);
    expect(atMs).toBe(1_000);
  });

  it('has an unknown outcome if the proposal times out', async () => {
    const { admin, run } = setup([100, 100, 5_000]);
    const { value, atMs } = await run(admin.changeMembers({ id: 's1', ...CHANGE }, 1_000));
    expect(errorOf(value).code).toBe('outcome_unknown');
    expect(atMs).toBe(1_000);
  });

  it('ends on time if a leadership transfer stalls', async () => {
    const { admin, run } = setup([100, 100]);
    const { value, atMs } = await run(admin.transferLeader({ id: 's1', to: 'n2' }, 1_500));
    expect(errorOf(value)).toMatchObject({ code: 'outcome_unknown', detail: expect.stringContaining('n2') });
    expect(atMs).toBeLessThanOrEqual(1_500);
  });
});
