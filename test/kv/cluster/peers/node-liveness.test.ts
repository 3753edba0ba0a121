import { describe, expect, it } from 'vitest';
import type { ClusterClock } from '../../../../src/kv/cluster/map/cluster-clock.js';
import { type Heartbeat, NodeLiveness } from '../../../../src/kv/cluster/peers/node-liveness.js';
import type { CallResult, Handler } from '../../../../src/kv/cluster/rpc/rpc.js';
import { pack } from '../../../../src/kv/cluster/rpc/typed-rpc.js';
import { SimClock, SimScheduler } from '../../../support/clock.js';
import { newClusterClock } from '../../../support/cluster-clock.js';
import { stubRpc } from '../rpc/stub-rpc.js';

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
      onHeartbeat: () => {},
    });
    return clusterClock;
  };
  return { scheduler, stats, start };
}

/** A node whose heartbeats get no response. */
function isolatedNode() {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  let take: Handler = () => {};
  const rpc = stubRpc({
    handle: (_method: number, handler: Handler) => {
      take = handler;
    },
    call: (): Promise<CallResult> => Promise.resolve({ kind: 'lost' }),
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
    onHeartbeat: () => {},
  });
  return { scheduler, clock, liveness, receive: () => take('n2', Buffer.from(pack(heartbeat('n2'))), () => {}) };
}

describe('downForMs', () => {
  it('counts from the transition to down and resets on a heartbeat', async () => {
    const { scheduler, liveness, receive } = isolatedNode();
    await scheduler.runFor(500);
    receive();
    await scheduler.runFor(9_000);
    expect([liveness.state('n2'), liveness.downForMs('n2')]).toEqual(['suspect', null]);
    await scheduler.runFor(2_000);
    expect(liveness.downForMs('n2')).toBeLessThanOrEqual(1_000);
    await scheduler.runFor(60_000);
    expect(liveness.downForMs('n2')).toBeGreaterThan(58_000);
    expect(liveness.downForMs('n2')).toBeLessThanOrEqual(61_000);
    receive();
    await scheduler.runFor(100);
    expect([liveness.state('n2'), liveness.downForMs('n2')]).toEqual(['healthy', null]);
    await scheduler.runFor(11_500);
    expect(liveness.downForMs('n2')).toBeLessThan(2_000);
  });

  it.each([1_000, 15_000])('excludes a local pause (last heartbeat %i ms earlier)', async (ms) => {
    const { scheduler, clock, liveness, receive } = isolatedNode();
    await scheduler.runFor(500);
    receive();
    await scheduler.runFor(ms);
    clock.pause();
    await scheduler.runFor(3_600_000);
    clock.resume();
    await scheduler.runFor(5_000);
    expect(liveness.state('n2')).toBe('down');
    expect(liveness.downForMs('n2')).toBeLessThan(13_000);
  });

  it('does not resume a downtime that ended just before a local pause', async () => {
    const { scheduler, clock, liveness, receive } = isolatedNode();
    await scheduler.runFor(60_500);
    expect(liveness.downForMs('n2')).toBeGreaterThan(45_000);
    receive();
    clock.pause();
    await scheduler.runFor(14_000);
    clock.resume();
    await scheduler.runFor(100);
    expect([liveness.state('n2'), liveness.downForMs('n2')]).toEqual(['down', 0]);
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
