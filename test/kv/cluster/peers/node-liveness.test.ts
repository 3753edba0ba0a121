import { describe, expect, it } from 'vitest';
import { type Heartbeat, NodeLiveness } from '../../../../src/kv/cluster/peers/node-liveness.ts';
import type { CallResult, Handler } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { pack, unpack } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { ClusterClock } from '../../../../src/kv/cluster/time/cluster-clock.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { newClusterClock } from '../../../support/cluster-clock.ts';
import { stubRpc } from '../rpc/stub-rpc.ts';

/** Two nodes with a one-way latency of `delayMs`. */
function pair(delayMs: number) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const handlers = new Map<string, Handler>();
  const stats = { requests: 0 };
  const start = (self: string, other: string): ClusterClock => {
    const rpc = stubRpc({
      self,
      handle: (_method: number, handler: Handler) => handlers.set(self, handler),
      call: (to: string, _method: number, body: Buffer): Promise<CallResult> => {
        stats.requests++;
        return new Promise((resolve) => {
          scheduler.after(delayMs, () => {
            const handler = handlers.get(to);
            if (handler === undefined) resolve({ kind: 'lost' });
            else
              handler(self, body, (reply) =>
                scheduler.after(delayMs, () => resolve({ kind: 'reply', body: reply as Buffer })),
              );
          });
        });
      },
    });
    const clusterClock = newClusterClock(clock, 2);
    const node = { id: self, http: '', peer: '', labels: {}, incarnation: self };
    new NodeLiveness({
      clock,
      clusterClock,
      rpc,
      failed: (error) => {
        throw error;
      },
    }).start({
      localStatus: () => ({
        node,
        clusterId: null,
        epoch: 0,
        controllerLeader: null,
        controllers: [],
        joins: false,
        supportedLevel: 1,
        minLevel: 1,
        initialVoters: [],
        startedMs: 0,
        nearlyFull: false,
      }),
      onUnknownNode: () => {},
      peers: () => [other],
      isPeer: () => true,
      onHeartbeat: () => {},
    });
    return clusterClock;
  };
  return { scheduler, stats, start };
}

/** A node with a scripted peer. By default, its heartbeats get no response. */
function singleNode({ getsResponses = false } = {}) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  let take: Handler = () => {};
  const rpc = stubRpc({
    handle: (_method: number, handler: Handler) => {
      take = handler;
    },
    call: (): Promise<CallResult> =>
      Promise.resolve(getsResponses ? { kind: 'reply', body: pack(heartbeat('n2')) } : { kind: 'lost' }),
  });
  const heartbeat = (id: string): Heartbeat => ({
    node: { id, http: '', peer: '', labels: {}, incarnation: id },
    clocks: newClusterClock(clock, 2).report(),
    clusterId: null,
    epoch: 0,
    controllerLeader: null,
    controllers: [],
    joins: false,
    supportedLevel: 1,
    minLevel: 1,
    initialVoters: [],
    startedMs: 0,
    nearlyFull: false,
    reaches: [],
  });
  const liveness = new NodeLiveness({
    clock,
    clusterClock: newClusterClock(clock, 2),
    rpc,
    failed: (error) => {
      throw error;
    },
  });
  liveness.start({
    localStatus: () => heartbeat('n1'),
    onUnknownNode: () => {},
    peers: () => ['n2'],
    isPeer: () => true,
    onHeartbeat: () => {},
  });
  const receive = (fields: Partial<Heartbeat> = {}) =>
    new Promise<Heartbeat>((resolve) =>
      take('n2', pack({ ...heartbeat('n2'), ...fields }), (reply) => resolve(unpack(reply as Buffer) as Heartbeat)),
    );
  return { scheduler, clock, liveness, receive };
}

describe('downForMs', () => {
  it('counts from the transition to down and resets on a heartbeat', async () => {
    const { scheduler, liveness, receive } = singleNode();
    await scheduler.runFor(500);
    void receive();
    await scheduler.runFor(9_000);
    expect([liveness.state('n2'), liveness.downForMs('n2')]).toEqual(['suspect', null]);
    await scheduler.runFor(2_000);
    expect(liveness.downForMs('n2')).toBeLessThanOrEqual(1_000);
    await scheduler.runFor(60_000);
    expect(liveness.downForMs('n2')).toBeGreaterThan(58_000);
    expect(liveness.downForMs('n2')).toBeLessThanOrEqual(61_000);
    void receive();
    await scheduler.runFor(100);
    expect([liveness.state('n2'), liveness.downForMs('n2')]).toEqual(['healthy', null]);
    await scheduler.runFor(11_500);
    expect(liveness.downForMs('n2')).toBeLessThan(2_000);
  });

  it.each([1_000, 15_000])('excludes a local pause (last heartbeat %i ms earlier)', async (ms) => {
    const { scheduler, clock, liveness, receive } = singleNode();
    await scheduler.runFor(500);
    void receive();
    await scheduler.runFor(ms);
    clock.pause();
    await scheduler.runFor(3_600_000);
    clock.resume();
    await scheduler.runFor(5_000);
    expect(liveness.state('n2')).toBe('down');
    expect(liveness.downForMs('n2')).toBeLessThan(13_000);
  });

  it('does not resume a downtime that ended just before a local pause', async () => {
    const { scheduler, clock, liveness, receive } = singleNode();
    await scheduler.runFor(60_500);
    expect(liveness.downForMs('n2')).toBeGreaterThan(45_000);
    void receive();
    clock.pause();
    await scheduler.runFor(14_000);
    clock.resume();
    await scheduler.runFor(100);
    expect([liveness.state('n2'), liveness.downForMs('n2')]).toEqual(['down', 0]);
  });
});

describe('the list of reached nodes', () => {
  it('is left out only for a peer that reports holding it', async () => {
    const { scheduler, liveness, receive } = singleNode({ getsResponses: true });
    await scheduler.runFor(100);
    for (let i = 0; i < 3; i++) expect((await receive()).reaches).toEqual(['n2']);
    // The node reports the checksum of what it was sent, which here equals its own list.
    const { heldReaches } = await receive({ reaches: ['n2'] });
    expect(await receive({ heldReaches })).toMatchObject({ reaches: [], sameReaches: true });
    expect((await receive()).reaches).toEqual(['n2']);
    liveness.markLinkBroken('n2');
    expect(await receive({ heldReaches })).toMatchObject({ reaches: [], sameReaches: false });
  });

  it('is kept until the peer sends another', async () => {
    const { liveness, receive } = singleNode();
    await receive({ reaches: ['n3'] });
    await receive({ sameReaches: true });
    expect(liveness.hasLink('n2', 'n3')).toBe(true);
    await receive();
    expect(liveness.hasLink('n2', 'n3')).toBe(false);
  });
});

describe('clock sampling', () => {
  it('samples in both directions as soon as a node starts', async () => {
    const { scheduler, start } = pair(5);
    const first = start('n1', 'n2');
    await scheduler.runFor(200);
    const second = start('n2', 'n1');
    await scheduler.runFor(50);
    expect([first.hasSample('n2'), second.hasSample('n1')]).toEqual([true, true]);
  });

  it('does not cause a heartbeat storm on a slow link', async () => {
    const { scheduler, stats, start } = pair(600);
    const clocks = [start('n1', 'n2'), start('n2', 'n1')];
    await scheduler.runFor(60_000);
    expect(clocks.map((clock) => clock.isSynced)).toEqual([false, false]);
    expect(stats.requests).toBeLessThanOrEqual(3 * 60);
  });
});
