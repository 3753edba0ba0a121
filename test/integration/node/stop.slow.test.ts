/** Tests the repair before a stop, and `ok-to-stop`. */
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { ControllerClient } from '../../../src/kv/cluster/map/controller-client.ts';
import { MessageType } from '../../../src/raft/index.ts';
import { FIRST_LEVEL } from '../../../src/shardctrl/index.ts';
import { expectAll, expectSettled, fill, left, mapOf, membersOf } from '../../support/membership.ts';
import { errorOf, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import { delayCheckpoints } from '../split/stalled-split.ts';

const LIMIT_MS = 40_000;
/** A stop that waits for no repair. Transferring leaderships without a successor takes 2 s of it. */
const QUICK_MS = 2_500;

async function filled(options: Parameters<typeof SimCluster.healthy>[0]): Promise<SimCluster> {
  const cluster = await SimCluster.healthy(options);
  await fill(cluster, 'n1');
  await cluster.scheduler.runFor(2_000);
  return cluster;
}

/** Does what SIGTERM does. Resolves to the time that it took. */
async function signal(cluster: SimCluster, id: string, limitMs = LIMIT_MS, waitsForMembers = false): Promise<number> {
  const [node, fromMs] = [cluster.node(id), cluster.scheduler.nowMs];
  await node.prepareStop(limitMs, waitsForMembers);
  await node.transferLeaderships();
  await node.close();
  cluster.kill(id);
  return cluster.scheduler.nowMs - fromMs;
}

/** Signals the nodes together, and returns the time until the last has exited. */
const stop = async (cluster: SimCluster, ...ids: string[]): Promise<number> =>
  Math.max(...(await cluster.settle(Promise.all(ids.map((id) => signal(cluster, id))))));

const check = async (cluster: SimCluster, id: string, via = 'n1') =>
  unwrap(await cluster.settle(cluster.node(via).admin.okToStop({ id }, 8_000)));

const unsafeStops = ({ warnings }: SimCluster) => warnings.filter((text) => text.includes('stopping although'));

/** Expects that no write through n1 fails during `steps`, and that all groups work afterwards. */
async function expectServes(cluster: SimCluster, steps: () => Promise<unknown>): Promise<void> {
  const failures: unknown[] = [];
  let isDone = false;
  const write = async (): Promise<void> => {
    for (let i = 0; !isDone; i++) {
      const outcome = await cluster.send('n1', put(`load-${i}`, 'v'));
      if (outcome.kind === 'failed') failures.push(outcome.error);
      await new Promise<void>((resolve) => cluster.scheduler.after(20, resolve));
    }
  };
  const writing = write();
  await steps();
  await cluster.scheduler.runFor(1_000);
  isDone = true;
  await cluster.settle(writing);
  expect([...failures, ...unsafeStops(cluster), ...cluster.errors]).toEqual([]);
  await expectAll(cluster, 'n1');
  unwrap(await cluster.settle(cluster.node('n1').admin.changeSettings({ auto_replace: true }, 8_000)));
}

describe('a node on which a majority depends', () => {
  it.each([
    ['shards', 'n4', { shards: 4 }],
    ['the controller', 'n3', { shards: 1 }],
    ['many shards', 'n4', { shards: 32 }],
    ['a cluster at the first feature level', 'n3', { shards: 4, level: FIRST_LEVEL }],
  ])('repairs %s before it stops', async (_, gone, options) => {
    const cluster = await filled({ nodes: 4, ...options });
    await expectServes(cluster, async () => {
      expect(await stop(cluster, gone)).toBeLessThan(500);
      await stop(cluster, 'n2');
    });
  });

  it('notices a member that was killed a moment ago', async () => {
    const cluster = await filled({ nodes: 4, shards: 4 });
    cluster.kill('n3');
    await stop(cluster, 'n2');
    await expectServes(cluster, async () => {});
  });

  it('does not move a replica to a spare node that lacks the space for it', async () => {
    const cluster = await filled({ nodes: 4, shards: 1 });
    // One byte is left below the write limit.
    vi.spyOn(cluster.machine('n4').disk, 'space').mockReturnValue({ totalBytes: 2 ** 40, freeBytes: 2 ** 29 + 1 });
    cluster.kill('n3');
    expect(await stop(cluster, 'n2')).toBeLessThan(LIMIT_MS / 2);
    expect(cluster.node('n4').host.groups()).toEqual([0]);
    expect(unsafeStops(cluster)).toHaveLength(1);
  });

  it('gives up its own replicas in groups of two', async () => {
    const cluster = await filled({ nodes: 3, shards: 3, replicas: 2 });
    expect((await check(cluster, 'n2')).reasons[0]?.detail).toMatch(/without n2: it has only 2 members$/);
    await expectServes(cluster, () => stop(cluster, 'n2'));
    for (const shard of [1, 2, 3]) expect(membersOf(cluster, shard)).toEqual(['n1', 'n3']);
  });

  it.each([4, 5])('stops together with another of %i nodes', async (nodes) => {
    const cluster = await filled({ nodes, shards: 5 });
    await expectServes(cluster, () => stop(cluster, 'n2', 'n3'));
  });

  it('shrinks a controller of five that has lost two members, until they return', async () => {
    const cluster = await filled({ nodes: 5, shards: 5 });
    expect(mapOf(cluster).controller.members).toHaveLength(5);
    await expectServes(cluster, async () => {
      await stop(cluster, 'n4', 'n5');
      await stop(cluster, 'n2');
    });
    for (const id of ['n2', 'n4', 'n5']) await cluster.start(id);
    await cluster.until(() => mapOf(cluster).controller.members.length === 5, 'the controller to grow again');
  });

  it('replaces a member of a controller that once had five, instead of adding a fourth', async () => {
    const cluster = await filled({ nodes: 5, shards: 2 });
    unwrap(await cluster.settle(cluster.node('n1').admin.removeNode({ id: 'n5' }, 8_000)));
    await left(cluster, 'n5');
    await cluster.until(() => membersOf(cluster, 0).length === 3, 'the controller to shrink');
    await cluster.scheduler.runFor(5_000);
    const [, ...leaving] = membersOf(cluster, 0);
    await stop(cluster, ...leaving);
    await cluster.until(() => cluster.leaderOf(0) !== null, 'a leader of the controller');
    expect(membersOf(cluster, 0).filter((id) => leaving.includes(id))).toHaveLength(1);
  });

  it('aborts a move to a node that is gone', async () => {
    const cluster = await filled({ nodes: 6, shards: 1 });
    const change = { id: 's1', add: ['n6'], remove: ['n3'] };
    cluster.network.filterRaft((frame, _, to) => (to === 'n6' ? null : frame));
    unwrap(await cluster.settle(cluster.node('n1').admin.changeMembers(change, 8_000)));
    await stop(cluster, 'n6', 'n3');
    await expectServes(cluster, async () => expect(await stop(cluster, 'n2')).toBeLessThan(10_000));
  });

  it.each([
    ['split', { shards: 8 }],
    ['merge', { shards: 2, max_rate_bytes: 1_024 }],
  ])('stops during a %s', async (_, request) => {
    const cluster = await filled({ nodes: 4, shards: 4 });
    // The splits would otherwise end before the first node has stopped.
    onTestFinished(delayCheckpoints(() => new Promise<void>((resolve) => cluster.scheduler.after(500, resolve))));
    await expectServes(cluster, async () => {
      unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ ...request, dry_run: false }, 8_000)));
      await stop(cluster, 'n4');
      expect(cluster.controller().runningPlan()).not.toBeNull();
      await stop(cluster, 'n2');
    });
    await cluster.start('n2');
    await cluster.untilPlanEnds();
    expect(mapOf(cluster).shards).toHaveLength(request.shards);
    await expectAll(cluster, 'n1');
  });

  it('stops at once, with a warning, if there is no spare node', async () => {
    const cluster = await filled({ nodes: 3, shards: 2 });
    await stop(cluster, 'n3');
    expect(await stop(cluster, 'n2')).toBeLessThan(QUICK_MS);
    expect(unsafeStops(cluster)).toEqual([expect.stringMatching(/^n2: .* needs a spare node/)]);
  });

  it('stops at its time limit, and the repair ends after its return', async () => {
    const cluster = await filled({ nodes: 4, shards: 1 });
    await stop(cluster, 'n3');
    cluster.network.filterRaft((frame, _, to) => (to === 'n4' ? null : frame));
    const tookMs = await cluster.settle(signal(cluster, 'n2', 10_000));
    expect(tookMs).toBeGreaterThan(8_000);
    expect(tookMs).toBeLessThan(10_000 + QUICK_MS);
    expect(unsafeStops(cluster)).toEqual([expect.stringContaining('did not finish within shutdown.grace_ms')]);
    cluster.network.filterRaft(null);
    await cluster.start('n2');
    await expectSettled(cluster);
    expect(membersOf(cluster, 1)).toEqual(['n1', 'n2', 'n4']);
  });

  it('keeps waiting for a repair while the controller does not respond', async () => {
    const cluster = await filled({ nodes: 4, shards: 1 });
    await stop(cluster, 'n3');
    cluster.network.filterRaft((frame, _, to) => (to === 'n4' ? null : frame));
    const stopping = signal(cluster, 'n2');
    await cluster.until(() => cluster.controller().changes().length === 2, 'both repairs to start');
    const members = vi.spyOn(ControllerClient.prototype, 'members').mockResolvedValue(null);
    onTestFinished(() => members.mockRestore());
    await cluster.scheduler.runFor(2_000);
    members.mockRestore();
    cluster.network.filterRaft(null);
    await expectServes(cluster, () => cluster.settle(stopping));
  });

  it('waits for a member that is being rebuilt', async () => {
    const cluster = await filled({ nodes: 3, shards: 1 });
    await stop(cluster, 'n3');
    cluster.wipe('n3', 'everything');
    cluster.network.filterRaft((frame, _, to) => (to === 'n3' ? null : frame));
    await cluster.start('n3');
    unwrap(await cluster.settle(cluster.node('n1').admin.replaceNode({ id: 'n3' }, 8_000)));
    await cluster.until(() => mapOf(cluster).shards[0]!.joining.length > 0, 'the rebuild to start');
    expect((await check(cluster, 'n2')).ok).toBe(false);
    // The rejected handshakes of the new incarnation are logged as errors.
    cluster.errors.length = 0;
    cluster.scheduler.after(3_000, () => cluster.network.filterRaft(null));
    await expectServes(cluster, () => stop(cluster, 'n2'));
  });

  it('tells a member that does not reach the leader from one that is catching up', async () => {
    const cluster = await filled({ nodes: 3, shards: 1 });
    const leader = cluster.leaderOf(1)!;
    const [cutOff, other] = ['n1', 'n2', 'n3'].filter((id) => id !== leader) as [string, string];
    cluster.isolate(cutOff, [leader]);
    await cluster.scheduler.runFor(4_000);
    const detail = `s1 has no majority without ${other}: ${cutOff} is not in contact with the leader`;
    expect((await check(cluster, other, other)).reasons).toContainEqual({ group: 's1', detail });
  });

  it('waits for a member that is far behind, and does not replace it', async () => {
    const cluster = await filled({ nodes: 4, shards: 1 });
    cluster.network.filterRaft((frame, _, to) =>
      to === 'n3' ? dropMessages(frame, 1, ({ type }) => type === MessageType.Append) : frame,
    );
    for (let i = 0; i < 1_100; i++) await cluster.put('n1', 'key', 'v');
    const reasons = [{ group: 's1', detail: 's1 has no majority without n2: n3 is catching up' }];
    expect(await check(cluster, 'n2', 'n4')).toEqual({ id: 'n2', ok: false, reasons });
    const { stopGuard } = cluster.node('n2');
    const dependentGroups = [stopGuard.dependentGroups];
    cluster.scheduler.after(6_000, () => {
      dependentGroups.push(stopGuard.dependentGroups);
      cluster.network.filterRaft(null);
    });
    await expectServes(cluster, async () => expect(await stop(cluster, 'n2')).toBeGreaterThan(6_000));
    expect([...dependentGroups, stopGuard.dependentGroups]).toEqual([0, 1, 0]);
    expect(membersOf(cluster, 1)).toEqual(['n1', 'n2', 'n3']);
  });
});

describe('a node that waits for members', () => {
  const HOUR_MS = 3_600_000;
  /** A stop that first allows for an election. */
  const UNSAFE_MS = 4_000 + QUICK_MS;
  const request = (cluster: SimCluster, id: string, limitMs = HOUR_MS) => signal(cluster, id, limitMs, true);

  it.each(['its data', 'an empty disk'])('serves until a member returns with %s', async (disk) => {
    const cluster = await filled({ nodes: 3, shards: 2 });
    unwrap(await cluster.settle(cluster.node('n1').admin.changeSettings({ auto_replace: true }, 8_000)));
    await stop(cluster, 'n3');
    await expectServes(cluster, async () => {
      const stopping = request(cluster, 'n2');
      await cluster.scheduler.runFor(20_000);
      if (disk === 'an empty disk') cluster.wipe('n3', 'everything');
      await cluster.start('n3');
      expect(await cluster.settle(stopping)).toBeGreaterThan(20_000);
      // The rejected handshakes of a new incarnation are logged as errors.
      if (disk === 'an empty disk') cluster.errors.length = 0;
    });
  });

  it.each([
    ['n2', 'n3', 0],
    ['n2', 'n3', 5],
    ['n3', 'n2', 5],
  ])('takes turns if %s and %s are signalled %i ms apart', async (first, second, gapMs) => {
    const cluster = await filled({ nodes: 3, shards: 2 });
    await expectServes(cluster, async () => {
      const stopped: string[] = [];
      for (const id of [first, second]) {
        void request(cluster, id).then(() => stopped.push(id));
        await cluster.scheduler.runFor(gapMs);
      }
      await cluster.scheduler.runFor(15_000);
      expect(stopped).toHaveLength(1);
      await cluster.start(stopped[0]!);
      await cluster.until(() => stopped.length === 2, 'the second node to stop');
    });
  });

  it('does not count on a stopping member that will not wait', async () => {
    const cluster = await filled({ nodes: 3, shards: 2 });
    await cluster.settle(cluster.node('n3').prepareStop(HOUR_MS, true));
    expect(await cluster.settle(request(cluster, 'n2', 10_000))).toBeGreaterThan(8_000);
    expect(unsafeStops(cluster)).toEqual([expect.stringContaining('did not return within shutdown.grace_ms')]);
  });

  it('stops once the rest of the cluster is stopped too', async () => {
    const cluster = await filled({ nodes: 3, shards: 2 });
    await stop(cluster, 'n3');
    const stopping = request(cluster, 'n2');
    await cluster.scheduler.runFor(5_000);
    await cluster.settle(Promise.all([stopping, request(cluster, 'n1')]), UNSAFE_MS);
  });

  it('stops if the majority is already lost', async () => {
    const cluster = await filled({ nodes: 5, shards: 1 });
    for (const id of ['n1', 'n2', 'n4']) cluster.kill(id);
    await cluster.scheduler.runFor(5_000);
    expect(await cluster.settle(request(cluster, 'n3'))).toBeLessThan(UNSAFE_MS);
  });

  it('stops if no member is missing', async () => {
    const cluster = await filled({ nodes: 2, shards: 1, replicas: 2 });
    expect(await cluster.settle(request(cluster, 'n2'))).toBeLessThan(UNSAFE_MS);
  });
});

describe('planned stops', () => {
  it('move no replica in a rolling restart, even one that does not wait for readiness', async () => {
    const cluster = await filled({ nodes: 4, shards: 4 });
    const { epoch } = mapOf(cluster);
    await expectServes(cluster, async () => {
      for (const id of ['n4', 'n3', 'n2']) {
        expect(await stop(cluster, id)).toBeLessThan(QUICK_MS);
        await cluster.start(id);
      }
    });
    expect(mapOf(cluster).epoch).toBe(epoch);
  });

  it.each([0, 5, 400])('end a whole cluster quickly with signals %i ms apart', async (gapMs) => {
    const cluster = await filled({ nodes: 5, shards: 5 });
    const { epoch } = mapOf(cluster);
    const stops: Promise<number>[] = [];
    for (const id of cluster.machines.keys()) {
      stops.push(signal(cluster, id));
      await cluster.scheduler.runFor(gapMs);
    }
    await cluster.settle(Promise.all(stops), QUICK_MS);
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.untilHealthy();
    expect(mapOf(cluster).epoch).toBe(epoch);
  });

  it('end a whole cluster one node after the other', async () => {
    const cluster = await filled({ nodes: 5, shards: 5 });
    for (const id of cluster.machines.keys()) expect(await stop(cluster, id)).toBeLessThan(5_000);
  });
});

it('gives the same answer to ok-to-stop on every node', async () => {
  const cluster = await filled({ nodes: 4, shards: 1 });
  expect(await check(cluster, 'n2')).toEqual({ id: 'n2', ok: true, reasons: [] });
  cluster.kill('n3');
  for (const via of ['n1', 'n2', 'n4']) {
    expect((await check(cluster, 'n2', via)).reasons).toEqual([
      { group: 'controller', detail: 'the controller has no majority without n2: n3 is unreachable' },
      { group: 's1', detail: 's1 has no majority without n2: n3 is unreachable' },
    ]);
    for (const id of ['n3', 'n4']) expect((await check(cluster, id, via)).ok).toBe(true);
  }
  expect(errorOf(await cluster.settle(cluster.node('n1').admin.okToStop({ id: 'n9' }, 8_000))).code).toBe('not_found');
});

describe('a leader whose followers have no link to each other', () => {
  /** n1 leads all groups afterwards, because a node that lacks a link passes its leaderships on. */
  async function withBrokenLink(nodes: number): Promise<SimCluster> {
    const cluster = await filled({ nodes, shards: 1 });
    cluster.network.partition('n2', 'n3');
    await cluster.scheduler.runFor(15_000);
    return cluster;
  }

  it('is not ok to stop, and waits for the link', async () => {
    const cluster = await withBrokenLink(3);
    const reason = { group: 's1', detail: 's1 has no majority without n1: n2 has no link to n3' };
    for (const via of ['n1', 'n2', 'n3']) expect((await check(cluster, 'n1', via)).reasons).toContainEqual(reason);
    expect((await check(cluster, 'n2')).ok).toBe(true);
    cluster.scheduler.after(10_000, () => cluster.heal());
    expect(await stop(cluster, 'n1')).toBeGreaterThan(10_000);
    expect(unsafeStops(cluster)).toEqual([]);
  });

  it('moves its replicas to a spare node before it stops', async () => {
    const cluster = await withBrokenLink(4);
    await stop(cluster, 'n1');
    expect(unsafeStops(cluster)).toEqual([]);
    await expectAll(cluster, 'n2');
    unwrap(await cluster.settle(cluster.node('n3').admin.changeSettings({ auto_replace: true }, 8_000)));
  });
});
