/** RPC framing, delivery guarantees, typed methods and error replies. */
import { GCProfiler, type HeapSpaceStatistics } from 'node:v8';
import { describe, expect, it } from 'vitest';
import * as z from 'zod';
import { installRpcRelay } from '../../../../src/kv/cluster/peers/rpc-relay.ts';
import { type CallResult, type Reply, Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { defineMethod, Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { Channel, NodeId, PeerEvent, Transport } from '../../../../src/raft/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { collectGarbage } from '../../../support/collect-garbage.ts';

const UP: PeerEvent = { kind: 'up', incarnation: 'i' };

/** A node whose outgoing connections the test controls. */
class Peer {
  readonly rpc: Rpc;
  readonly results: string[] = [];
  readonly errors: unknown[] = [];
  readonly #up = new Set(['a', 'b', 'c']);
  areLanesFull = false;
  lastSent = Buffer.alloc(0);
  receive!: (from: NodeId, frame: Buffer) => void;
  #listener!: (peer: NodeId, event: PeerEvent) => void;

  constructor(self: NodeId, clock: SimClock, seed: number, deliver: (to: NodeId, frame: Buffer) => void) {
    const transport: Partial<Transport> = {
      self,
      send: (to: NodeId, _channel: Channel, frame: Uint8Array, lane?: number) => {
        if (!this.#up.has(to) || (this.areLanesFull && lane !== undefined)) return false;
        this.lastSent = Buffer.from(frame);
        deliver(to, this.lastSent);
        return true;
      },
      onFrame: (_channel, handler) => {
        this.receive = handler;
      },
      onPeer: (listener) => {
        this.#listener = listener;
      },
    };
    this.rpc = new Rpc(transport as Transport, clock, new SeededRandom(seed), (error) => this.errors.push(error));
  }

  event(peer: NodeId, event: PeerEvent): void {
    if (event.kind === 'up') this.#up.add(peer);
    else this.#up.delete(peer);
    this.#listener(peer, event);
  }

  /** Makes a raw call whose result goes to `results`. Returns the request frame. */
  call(to = 'b', method: number = Method.Get, then = () => {}): Buffer {
    this.rpc.call(to, method as Method, Buffer.from('ping'), 300, (result) => {
      this.results.push(summarize(result));
      then();
    });
    return this.lastSent;
  }
}

function summarize(result: CallResult): string {
  if (result.kind === 'reply') return String(result.body);
  return result.kind === 'error' ? `error: ${result.message}` : result.kind;
}

function setup(seed = 1) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const peer = (self: NodeId): Peer =>
    new Peer(self, clock, seed, (to, frame) => clock.soon(() => peers[to as 'a'].receive(self, frame)));
  const peers = { a: peer('a'), b: peer('b'), c: peer('c') };
  const settle = async <T>(promise: Promise<T>): Promise<T> => {
    await scheduler.runFor(1_000);
    return promise;
  };
  return { ...peers, clock, scheduler, settle };
}

function replyTo(request: Buffer, kind = 1): Buffer {
  const frame = Buffer.concat([request.subarray(0, 11), Buffer.from('pong')]);
  frame[1] = kind;
  return frame;
}

const echo = (from: NodeId, body: Buffer, reply: Reply): void => reply(Buffer.from(`${body} from ${from}`));
const fail = (): never => {
  throw new Error('boom');
};

describe('a raw call', () => {
  it('completes once despite duplicate replies', () => {
    const { a } = setup();
    const request = a.call();
    for (let i = 0; i < 3; i++) a.receive('b', replyTo(request));
    a.event('b', { kind: 'lost' });
    expect(a.results).toEqual(['pong']);
  });

  it.each([Method.Controller, Method.AccessChanged])('of method %i passes lanes that are full', async (method) => {
    const { a, b, scheduler } = setup();
    b.rpc.handle(method, echo);
    a.areLanesFull = true;
    a.call('b', Method.Get);
    a.call('b', method);
    await scheduler.runFor(100);
    expect(a.results).toEqual(['unsent', 'ping from a']);
  });

  it('is reported as unsent, asynchronously, if there is no connection', async () => {
    const { a, scheduler } = setup();
    a.event('b', { kind: 'lost' });
    a.call();
    expect(a.results).toEqual([]);
    await scheduler.runFor(5_000);
    expect(a.results).toEqual(['unsent']);
  });

  it.each(['lost', 'gone'] as const)('is lost if its own connection is %s', (kind) => {
    const { a } = setup();
    const [toB, toC] = [a.call('b'), a.call('c')];
    a.event('b', { kind });
    expect(a.results).toEqual(['lost']);
    a.receive('b', replyTo(toB));
    a.receive('c', replyTo(toC));
    expect(a.results).toEqual(['lost', 'pong']);
  });

  it('is not failed together with the call that it retries', () => {
    const { a } = setup();
    a.call('b', Method.Get, () => {
      a.event('b', UP);
      a.call();
    });
    a.event('b', { kind: 'lost' });
    expect(a.results).toEqual(['lost']);
    a.receive('b', replyTo(a.lastSent));
    expect(a.results).toEqual(['lost', 'pong']);
  });

  it('is lost at its deadline', async () => {
    const { a, scheduler } = setup();
    a.call();
    await scheduler.runFor(299);
    expect(a.results).toEqual([]);
    await scheduler.runFor(100);
    expect(a.results).toEqual(['lost']);
    expect(scheduler.idle).toBe(true);
  });

  it('ignores frames of another session, peer, version or kind, and truncated ones', () => {
    const { a } = setup();
    const request = a.call();
    a.receive('b', replyTo(setup(2).a.call()));
    a.receive('c', replyTo(request));
    a.receive('b', replyTo(request).fill(2, 0, 1));
    a.receive('b', replyTo(request, 3));
    a.receive('b', replyTo(request).subarray(0, 10));
    expect(a.results).toEqual([]);
    a.receive('b', replyTo(request));
    expect(a.results).toEqual(['pong']);
  });

  it('is lost on close, and unsent afterwards', async () => {
    const { a, scheduler } = setup();
    const request = a.call();
    a.rpc.close();
    a.call();
    await scheduler.runFor(1);
    expect(a.results).toEqual(['lost', 'unsent']);
    expect(a.lastSent).toBe(request);
  });

  it.each([
    ['delivered', 'lost', ['ping from a', 'ping from a']],
    ['discarded', 'gone', []],
  ] as const)('has its queued reply %s after the return connection was %s', async (_, kind, expected) => {
    const { a, b, scheduler } = setup();
    b.rpc.handle(Method.Get, echo);
    b.event('a', { kind: 'lost' });
    a.call();
    a.call();
    await scheduler.runFor(1);
    expect(a.results).toEqual([]);
    b.event('a', { kind });
    b.event('a', UP);
    await scheduler.runFor(1);
    expect(a.results).toEqual(expected);
  });

  it('waits for its handler to be registered', async () => {
    const { a, b, scheduler } = setup();
    a.call();
    await scheduler.runFor(1);
    expect(a.results).toEqual([]);
    b.rpc.handle(Method.Get, echo);
    await scheduler.runFor(1);
    expect(a.results).toEqual(['ping from a']);
  });

  it.each([
    [99, 'unknown method 99'],
    [Method.Get, 'handler failed: boom'],
  ])('to method %i gets the error "%s" in an error frame', async (method, message) => {
    const { a, b, scheduler } = setup();
    b.rpc.handle(Method.Get, fail);
    a.call('b', method);
    await scheduler.runFor(1);
    expect(a.results).toEqual([`error: ${message}`]);
    expect([...b.lastSent.subarray(0, 3)]).toEqual([1, 2, method]);
  });
});

describe('a call that is resent through a relay', () => {
  /** The link between a and c is broken. The test delivers a's direct request by hand. */
  async function stuckCall() {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    let isCut = false;
    const runs: Reply[] = [];
    const start = (self: NodeId, seed: number): Peer => {
      const peer = new Peer(self, clock, seed, (to, frame) => {
        if (!isCut || self === 'b' || to === 'b') clock.soon(() => peers[to as 'a'].receive(self, frame));
      });
      peer.rpc.handle(Method.Write, (_from, _body, reply) => runs.push(reply));
      return peer;
    };
    const peers = { a: start('a', 1), b: start('b', 2), c: start('c', 3) };
    const { a, b } = peers;
    a.event('c', UP);
    const heartbeat = a.call('c', Method.Hello);
    peers.c.call('a', Method.Hello);
    await scheduler.runFor(1_000);
    a.results.length = 0;
    isCut = true;
    const request = a.call('c', Method.Write);
    a.rpc.setRelay(
      (...call) => b.rpc.callDirect(...call),
      () => {},
    );
    const steps = {
      deliver: () => peers.c.receive('a', request),
      resend: () => a.rpc.resendCallsTo('c'),
      finish: () => runs[0]!(Buffer.from('done')),
      disconnect: () => a.event('c', { kind: 'lost' }),
      restart: () => {
        peers.c = start('c', 4);
        peers.c.receive('a', heartbeat);
      },
      forget: () => {
        peers.c.rpc.handle(Method.Txn, (_from, _body, reply) => reply(Buffer.alloc(5 * 1024 * 1024)));
        for (const id of [100, 101]) peers.c.receive('a', Buffer.from(request).fill(Method.Txn, 2, 3).fill(id, 7, 8));
      },
    };
    return { scheduler, steps, runs, results: a.results };
  }

  it.each([
    ['resend finish deliver', 'done'],
    ['resend deliver finish', 'done'],
    ['deliver resend finish', 'done'],
    ['deliver finish resend', 'done'],
    ['resend disconnect finish', 'done'],
    ['resend finish forget deliver', 'done'],
    ['deliver finish forget resend', 'lost'],
    ['deliver finish restart resend', 'lost'],
  ])('runs once in the order: %s', async (order, result) => {
    const { scheduler, steps, runs, results } = await stuckCall();
    for (const step of order.split(' ')) {
      steps[step as keyof typeof steps]();
      await scheduler.runFor(1);
    }
    await scheduler.runFor(1_000);
    expect([runs.length, results]).toEqual([1, [result]]);
  });
});

describe('a typed request', () => {
  const double = defineMethod(Method.Load, z.object({ op: z.literal('double'), n: z.number() }), z.number());
  const caller = defineMethod(Method.Load, z.object({ op: z.literal('caller') }), z.string());

  describe.each([
    ['this node', 'a'],
    ['a peer', 'b'],
    ['a relayed peer', 'c'],
  ] as const)('to %s', (_, to) => {
    function setupWithRelay() {
      const nodes = setup();
      const liveness = {
        relaysTo: (node: NodeId) => (node === 'c' ? ['b'] : []),
        peersReaching: () => [],
        markLinkBroken: () => {},
      };
      for (const { rpc } of [nodes.a, nodes.b])
        installRpcRelay({
          clock: nodes.clock,
          rpc,
          liveness,
          host: { maxMessageAgeMs: () => 0, groups: () => [], get: () => undefined },
        });
      const request = () => nodes.settle(nodes.a.rpc.request(to, double, { op: 'double', n: 2 }, 300));
      return { server: nodes[to], request };
    }

    it('reaches its own handler among those that share a number', async () => {
      const { server, request } = setupWithRelay();
      server.rpc.serve(caller, (_request, from) => from);
      server.rpc.serve(double, ({ n }) => 2 * n);
      expect(await request()).toEqual({ kind: 'reply', value: 4 });
    });

    it.each([fail, async () => fail()])('reports a handler exception on both sides (%#)', async (handler) => {
      const { server, request } = setupWithRelay();
      server.rpc.serve(double, handler);
      expect(await request()).toEqual({ kind: 'error', message: 'handler failed: boom' });
      expect(server.errors).toEqual([new Error('boom')]);
    });

    it('is lost if the handler never responds', async () => {
      const { server, request } = setupWithRelay();
      server.rpc.serve(double, () => new Promise(() => {}));
      expect(await request()).toEqual({ kind: 'lost' });
    });
  });

  it('fails if the request or the response is invalid', async () => {
    const { a, b, settle } = setup();
    b.rpc.serve(caller, () => 1 as never);
    const results = [
      a.rpc.request('b', double, { op: 'double', n: 2 }, 300),
      a.rpc.request('b', caller, { op: 'caller' }, 300),
    ];
    expect(await settle(Promise.all(results))).toEqual([
      { kind: 'error', message: 'invalid request' },
      { kind: 'error', message: 'invalid response' },
    ]);
  });
});

/** Returns the bytes that minor GCs promote during `work`, starting from a heap in which everything is old. */
function promotedBy(work: () => void): number {
  collectGarbage();
  collectGarbage();
  const old = (spaces: HeapSpaceStatistics[]): number =>
    spaces.find(({ spaceName }) => spaceName === 'old_space')!.spaceUsedSize;
  const profiler = new GCProfiler();
  profiler.start();
  work();
  const minor = profiler.stop().statistics.filter(({ gcType }) => gcType === 'Scavenge');
  expect(minor.length).toBeGreaterThan(1);
  return minor.reduce(
    (sum, { beforeGC, afterGC }) =>
      sum + Math.max(0, old(afterGC.heapSpaceStatistics) - old(beforeGC.heapSpaceStatistics)),
    0,
  );
}

it('does not retain completed calls until a major GC', { tags: 'slow' }, () => {
  const CALLS = 20_000;
  const REQUEST_BYTES = 16_384;
  const pending: Buffer[] = [];
  const a = new Peer('a', new SimClock(new SimScheduler()), 1, (_to, frame) => pending.push(frame));
  const promotedBytes = promotedBy(() => {
    for (let i = 0; i < CALLS; i++) {
      const request = Buffer.alloc(REQUEST_BYTES).toString('latin1');
      a.rpc.call('b', Method.Hello, Buffer.of(), 1_000, () => request);
      if (pending.length === 8) for (const frame of pending.splice(0)) a.receive('b', replyTo(frame));
    }
  });
  expect(promotedBytes / (CALLS * REQUEST_BYTES)).toBeLessThan(0.1);
});
